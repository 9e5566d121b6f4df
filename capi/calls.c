//go:build linux && cgo

// The functions of aiondb_ha.h. Each passes its arguments to a thread of the library and waits in C, so Go code never
// runs on a thread of the program. signals.c explains the danger. Do not export a Go function with //export.
//
// Blocking signals during a call would not do: a call may wait for hours, and Go changes the mask and the alternate
// stack of every thread that enters it.

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/prctl.h>

#include "calls.h"

// The list has no lock, because a caller may stay in a signal handler for any time.
static request *arrived;
static sem_t arrivals;

__attribute__((constructor(101))) static void prepare(void) { sem_init(&arrivals, 0, 0); }

static void await(sem_t *semaphore) {
	while (sem_wait(semaphore) != 0) {} // a signal handler has run
}

// call passes a request to the library and returns its code.
static int call(request *r) {
	int own_errno = errno, cancel_state;
	pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &cancel_state); // the library writes to this thread's stack
	sem_init(&r->wake_caller, 0, 0);
	sem_init(&r->errand_done, 0, 0);

	r->next = __atomic_load_n(&arrived, __ATOMIC_RELAXED);
	while (!__atomic_compare_exchange_n(&arrived, &r->next, r, 1, __ATOMIC_RELEASE, __ATOMIC_RELAXED)) {}
	sem_post(&arrivals);
	for (await(&r->wake_caller); r->errand; await(&r->wake_caller)) {
		r->errand();
		sem_post(&r->errand_done);
	}

	sem_destroy(&r->wake_caller);
	sem_destroy(&r->errand_done);
	pthread_setcancelstate(cancel_state, NULL);
	errno = own_errno;
	return r->code;
}

request *take_requests(void) {
	request *list = NULL;
	while (!list) { // an earlier list may have included the request that was announced
		await(&arrivals);
		list = __atomic_exchange_n(&arrived, NULL, __ATOMIC_ACQUIRE);
	}
	return list;
}

void run_on_caller(request *r, void (*errand)(void)) {
	r->errand = errand;
	sem_post(&r->wake_caller);
	await(&r->errand_done);
	r->errand = NULL;
}

void answer_request(request *r, int code) {
	r->code = code;
	sem_post(&r->wake_caller);
}

int aha_interface(void) { return AHA_INTERFACE; }

void aha_free(aha_buffer *buffer) {
	if (!buffer) return;
	free(buffer->data);
	*buffer = (aha_buffer){0};
}

int aha_open(const aha_config *config, aha_node *node, aha_buffer *error) {
	return call(&(request){CALL_OPEN, .config = config, .opened = node, .out = error});
}

int aha_close(aha_node node, aha_buffer *error) { return call(&(request){CALL_CLOSE, .node = node, .out = error}); }

int aha_acknowledging(aha_node node, uint64_t epoch) {
	return call(&(request){CALL_ACKNOWLEDGING, .node = node, .number = epoch});
}

int aha_database_failed(aha_node node, uint64_t epoch, const char *reason) {
	return call(&(request){CALL_DATABASE_FAILED, .node = node, .number = epoch, .text = reason});
}

int aha_propose(aha_node node, int64_t timeout_ns, const char *command, size_t size, aha_buffer *answer) {
	return call(&(request){CALL_PROPOSE, .node = node, .timeout_ns = timeout_ns, .text = command, .size = size,
	                       .out = answer});
}

int aha_propose_if(aha_node node, int64_t timeout_ns, const char *command, size_t size, uint64_t revision,
                   aha_buffer *answer) {
	return call(&(request){CALL_PROPOSE_IF, .node = node, .timeout_ns = timeout_ns, .text = command, .size = size,
	                       .number = revision, .out = answer});
}

int aha_read(aha_node node, int64_t timeout_ns, int kind, int stale, const char *prefix, size_t prefix_size,
             aha_buffer *answer) {
	return call(&(request){CALL_READ, .node = node, .timeout_ns = timeout_ns, .kind = kind, .stale = stale,
	                       .text = prefix, .size = prefix_size, .out = answer});
}

int aha_status(aha_node node, aha_buffer *answer) { return call(&(request){CALL_STATUS, .node = node, .out = answer}); }

int aha_events(aha_node node, uint64_t after, int64_t wait_ns, aha_buffer *answer) {
	return call(&(request){CALL_EVENTS, .node = node, .number = after, .timeout_ns = wait_ns, .out = answer});
}

int aha_switchover(aha_node node, int64_t timeout_ns, uint64_t to, aha_buffer *error) {
	return call(&(request){CALL_SWITCHOVER, .node = node, .timeout_ns = timeout_ns, .number = to, .out = error});
}

int aha_wait_for_failure(aha_node node, int64_t wait_ns, aha_buffer *error) {
	return call(&(request){CALL_WAIT_FOR_FAILURE, .node = node, .timeout_ns = wait_ns, .out = error});
}

void aha_aiondb_enter(void) {
	request r = {.function = CALL_AIONDB_ENTER};
	prctl(PR_GET_PDEATHSIG, &r.parent_death_signal);
	call(&r);
}
