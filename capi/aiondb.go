//go:build linux && cgo

package main

/*
#include <pthread.h>
#include <signal.h>
#include "aiondb_ha.h"

static inline sigset_t stop_signals(void) {
	sigset_t set;
	sigemptyset(&set);
	sigaddset(&set, SIGTERM);
	sigaddset(&set, SIGINT);
	return set;
}

// The server's threads inherit this mask. It replaces the one that an exec from a thread of Go has left.
static inline void block_stop_signals(void) {
	sigset_t set = stop_signals();
	pthread_sigmask(SIG_SETMASK, &set, NULL);
}

static inline void await_stop_signal(void) {
	sigset_t set = stop_signals();
	int signal;
	while (sigwait(&set, &signal) != 0) {}
}
*/
import "C"

import "github.com/aiondb/aiondb-ha/internal/linked"

//export aha_aiondb_enter
func aha_aiondb_enter() {
	linked.Enter(version, func() func() {
		C.block_stop_signals()
		return func() { C.await_stop_signal() }
	})
}
