//go:build linux && cgo

// A signal handler without SA_ONSTACK runs on the current stack. A goroutine's stack has no room for it, so the
// handler overwrites the memory below. The program may install a handler at any time. Two rules prevent the
// corruption:
//
//   - Go code runs only on the library's threads. calls.c ensures that.
//   - The library's threads block every signal that does not report a fault. This file ensures that. Do not
//     call signal.Notify in the library: it starts a thread that unblocks some.
//
// testdata/signals.c checks both.

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

#include "signals.h"

// The kernel ends the process if a thread blocks one of these and then causes it.
static const int faults[] = {SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGTRAP, SIGSYS};

static sigset_t library_mask;
static struct sigaction before_load[NSIG];

// prepare has a priority, so it runs before the Go runtime starts.
__attribute__((constructor(101))) static void prepare(void) {
	sigfillset(&library_mask); // leaves out the signals of the C library
	for (size_t i = 0; i < sizeof faults / sizeof *faults; i++) sigdelset(&library_mask, faults[i]);
	for (int number = 1; number < NSIG; number++) sigaction(number, NULL, &before_load[number]);
}

// restore_actions undoes what the Go runtime has done to signals that its threads never receive. The runtime
// replaces the actions of SIGURG and SIGPIPE, and adds SA_ONSTACK to other handlers. Without SIGURG, it preempts a
// goroutine only at a function call.
static void restore_actions(void) {
	for (int number = 1; number < NSIG; number++) {
		const struct sigaction *before = &before_load[number];
		struct sigaction now;
		if (sigismember(&library_mask, number) != 1 || sigaction(number, NULL, &now) != 0) continue;
		bool flagged = now.sa_handler == before->sa_handler && (now.sa_flags & ~before->sa_flags & SA_ONSTACK);
		if (flagged || number == SIGURG || number == SIGPIPE) sigaction(number, before, NULL);
	}
}

void reset_signal_mask(void) { pthread_sigmask(SIG_SETMASK, &library_mask, NULL); }

// Inheriting the mask is not enough. The runtime starts each thread by unblocking SIGCHLD, SIGPROF, SIGURG, SIGRTMIN
// and SIGSTKFLT, and has no hook after that. So the thread first sends itself one of them, the trigger. The trigger
// stays pending until the runtime unblocks it, and is delivered before any signal for the whole process. Its handler
// then changes the mask to which the thread returns.

// The model initial-exec lets a handler read the variable without an allocation.
static __thread volatile sig_atomic_t awaits_trigger __attribute__((tls_model("initial-exec")));

static void on_trigger(int trigger, siginfo_t *info, void *context) {
	(void)trigger, (void)info;
	if (!awaits_trigger) return;
	awaits_trigger = false;
	// The kernel's mask is shorter than a sigset_t, so an assignment would write past its end.
	for (int number = 1; number < NSIG; number++)
		if (sigismember(&library_mask, number) == 1) sigaddset(&((ucontext_t *)context)->uc_sigmask, number);
}

// claim makes on_trigger the handler of a signal. It returns false if the program has a handler for the signal.
static bool claim(int number) {
	struct sigaction now, ours = {.sa_sigaction = on_trigger, .sa_flags = SA_SIGINFO | SA_ONSTACK | SA_RESTART};
	sigaction(number, NULL, &now);
	if (now.sa_handler != SIG_DFL && now.sa_handler != SIG_IGN) return now.sa_sigaction == on_trigger;
	sigfillset(&ours.sa_mask);
	return sigaction(number, &ours, NULL) == 0;
}

// traced reports whether a debugger is attached to the process.
static bool traced(void) {
	FILE *status = fopen("/proc/self/status", "re");
	if (!status) return false;
	int tracer = 0;
	char line[256];
	while (fgets(line, sizeof line, status) && sscanf(line, "TracerPid: %d", &tracer) != 1) {}
	fclose(status);
	return tracer != 0;
}

// choose_trigger returns the trigger, or 0 if there is none. Linux never sends SIGSTKFLT, so programs have no use
// for it. But gdb stops at that signal and cannot pass it on.
static int choose_trigger(void) {
	if (traced() && claim(SIGURG)) return SIGURG;
	return claim(SIGSTKFLT) ? SIGSTKFLT : 0;
}

struct thread_start {
	void *(*run)(void *);
	void *arg;
};

static void *start_thread(void *allocated) {
	struct thread_start start = *(struct thread_start *)allocated;
	free(allocated);
	int trigger = choose_trigger();
	if (trigger) {
		awaits_trigger = true;
		pthread_kill(pthread_self(), trigger);
	}
	return start.run(start.arg);
}

int __real_pthread_create(pthread_t *, const pthread_attr_t *, void *(*)(void *), void *);

// __wrap_pthread_create starts every thread of the Go runtime, because calls.go links with --wrap. The first call
// comes while the library is loaded, right after the runtime has installed its handlers.
__attribute__((visibility("hidden"))) int __wrap_pthread_create(pthread_t *thread, const pthread_attr_t *attributes,
                                                                void *(*run)(void *), void *arg) {
	static pthread_once_t restored = PTHREAD_ONCE_INIT;
	pthread_once(&restored, restore_actions);

	struct thread_start *start = malloc(sizeof *start);
	if (!start) return EAGAIN;
	*start = (struct thread_start){run, arg};
	sigset_t own;
	pthread_sigmask(SIG_SETMASK, &library_mask, &own); // for the new thread to inherit
	int error = __real_pthread_create(thread, attributes, start_thread, start);
	pthread_sigmask(SIG_SETMASK, &own, NULL);
	if (error) free(start);
	return error;
}
