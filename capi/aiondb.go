//go:build linux && cgo

package main

/*
#include <pthread.h>
#include <signal.h>
#include <sys/prctl.h>
#include "calls.h"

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

static inline void take_stop_signals(request *r) { run_on_caller(r, block_stop_signals); }

static inline void await_stop_signal(void) {
	sigset_t set = stop_signals();
	int signal;
	while (sigwait(&set, &signal) != 0) {}
}

static sem_t reloads;

static void post_reload(int number) {
	(void)number;
	sem_post(&reloads);
}

static inline void handle_reloads(void) {
	sem_init(&reloads, 0, 0);
	sigaction(SIGHUP, &(struct sigaction){.sa_handler = post_reload, .sa_flags = SA_RESTART}, NULL);
}

static inline void await_reload(void) {
	while (sem_wait(&reloads) != 0) {}
}

static inline void set_parent_death_signal(int number) { prctl(PR_SET_PDEATHSIG, (unsigned long)number); }
*/
import "C"

import (
	"os"
	"runtime"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/daemon"
	"github.com/aiondb/aiondb-ha/internal/linked"
)

func aha_aiondb_enter(r *C.request) {
	daemon.NotifyReload, daemon.RunCommand = notifyReload, runUnblocked
	// Before it takes the signals, Enter may exec, which keeps only the parent-death signal of this thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	C.set_parent_death_signal(r.parent_death_signal)
	defer C.set_parent_death_signal(0)
	linked.Enter(version, func() func() {
		C.set_parent_death_signal(0) // or the process would get the signal twice
		C.take_stop_signals(r)
		return func() { C.await_stop_signal() }
	})
}

// notifyReload implements daemon.NotifyReload. The process ends with the node, so there is nothing to stop.
func notifyReload(reload chan<- os.Signal) (stop func()) {
	C.handle_reloads()
	go func() {
		for {
			C.await_reload()
			select {
			case reload <- syscall.SIGHUP:
			default:
			}
		}
	}()
	return func() {}
}
