//go:build linux && cgo

package main

/*
#cgo LDFLAGS: -Wl,--wrap=pthread_create
#include "calls.h"
*/
import "C"

// The library cannot be unloaded, so nothing ends this goroutine.
func init() { go serveRequests() }

// serveRequests waits for calls of the program, and leaves the following ones to a new goroutine. It runs one call
// itself, because its thread is already awake.
func serveRequests() {
	r := C.take_requests()
	go serveRequests()
	for r.next != nil {
		next := r.next // r is invalid after its answer
		go serveRequest(r)
		r = next
	}
	serveRequest(r)
}

func serveRequest(r *C.request) { C.answer_request(r, dispatch(r)) }

// dispatch calls the Go function that has the name of the C function.
func dispatch(r *C.request) C.int {
	switch r.function {
	case C.CALL_OPEN:
		return aha_open(r.config, r.opened, r.out)
	case C.CALL_CLOSE:
		return aha_close(r.node, r.out)
	case C.CALL_ACKNOWLEDGING:
		return aha_acknowledging(r.node, r.number)
	case C.CALL_DATABASE_FAILED:
		return aha_database_failed(r.node, r.number, r.text)
	case C.CALL_PROPOSE:
		return aha_propose(r.node, r.timeout_ns, r.text, r.size, r.out)
	case C.CALL_PROPOSE_IF:
		return aha_propose_if(r.node, r.timeout_ns, r.text, r.size, r.number, r.out)
	case C.CALL_READ:
		return aha_read(r.node, r.timeout_ns, r.kind, r.stale, r.text, r.size, r.out)
	case C.CALL_STATUS:
		return aha_status(r.node, r.out)
	case C.CALL_EVENTS:
		return aha_events(r.node, r.number, r.timeout_ns, r.out)
	case C.CALL_SWITCHOVER:
		return aha_switchover(r.node, r.timeout_ns, r.number, r.out)
	case C.CALL_WAIT_FOR_FAILURE:
		return aha_wait_for_failure(r.node, r.timeout_ns, r.out)
	case C.CALL_AIONDB_ENTER:
		aha_aiondb_enter(r)
		return C.AHA_OK
	}
	return fail(r.out, invalid("the library has no function %d", r.function))
}
