// How calls.c passes a call of the program to calls.go.

#ifndef AHA_CALLS_H
#define AHA_CALLS_H

#include <semaphore.h>

#include "aiondb_ha.h"

typedef enum {
	CALL_OPEN,
	CALL_CLOSE,
	CALL_ACKNOWLEDGING,
	CALL_DATABASE_FAILED,
	CALL_PROPOSE,
	CALL_PROPOSE_IF,
	CALL_READ,
	CALL_STATUS,
	CALL_EVENTS,
	CALL_SWITCHOVER,
	CALL_WAIT_FOR_FAILURE,
	CALL_AIONDB_ENTER
} request_function;

// request is one call. It is on the stack of the caller, which waits until answer_request.
typedef struct request {
	request_function function;

	// The arguments. Each function uses some of them.
	const aha_config *config;
	aha_node node, *opened;
	int64_t timeout_ns;
	uint64_t number; // an epoch, a revision, the number of an event, or a node
	const char *text;
	size_t size;
	int kind, stale;
	int parent_death_signal; // of the calling thread
	aha_buffer *out;

	int code; // the result
	void (*errand)(void); // see run_on_caller
	sem_t wake_caller, errand_done;
	struct request *next;
} request;

#pragma GCC visibility push(hidden)

// take_requests waits for requests, and returns all that have arrived as a list.
request *take_requests(void);

// run_on_caller runs a C function on the thread that waits for a request, and returns after it.
void run_on_caller(request *r, void (*errand)(void));

// answer_request lets the call return code. The request is invalid afterwards.
void answer_request(request *r, int code);

#pragma GCC visibility pop

#endif
