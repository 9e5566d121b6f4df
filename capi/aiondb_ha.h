/*
 * aiondb-ha for programs that are not written in Go: a node of the cluster in
 * this process. docs/library/linking.md shows how a database server uses it.
 *
 *      your database (WAL, SQL, clients)
 *           ^  fence  promote  demote          | position
 *           |                                  v
 *      +----------------------  libaiondb_ha.so  ------------------------+
 *      | who is primary, the lease, the replicated state of the cluster  |
 *      +-----------------------------------------------------------------+
 *
 * The database implements the callbacks of aha_config and calls aha_open. Before
 * every acknowledgement it calls aha_lease_check, which only reads memory.
 *
 * A program written for one release keeps working with later ones. The library
 * must be at least as new as the header.
 *
 * Threads. All functions may be called from any thread, also at the same time.
 * Callbacks run on threads that the library creates, and most of them may run at the
 * same time; see aha_config. Functions do their work on such threads too, while the
 * caller waits. They are not cancellation points.
 *
 * Signals. The program may install handlers at any time, and they need no SA_ONSTACK.
 * Loading the library and calling it leave the signal mask and the alternate stack of
 * the thread unchanged; the exception is aha_aiondb_enter. A signal for a thread that
 * waits in a call is delivered at once, on that thread's stack, and the call continues.
 * A handler must not call the library, and must not leave a call with longjmp.
 *
 * The library's threads block all signals but SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGTRAP
 * and SIGSYS. Threads and processes that a callback starts inherit that mask. A callback
 * may change the mask; the library resets it afterwards. Handlers for these six signals
 * need SA_ONSTACK if they are installed after the library is loaded. The library handles
 * SIGSEGV, SIGBUS and SIGFPE, and passes faults of the program and of callbacks to the
 * earlier handler. It also reserves SIGSTKFLT: do not install a handler for it.
 *
 * Memory. Arguments of functions belong to the program, and arguments of callbacks
 * belong to the library. The other side does not use them after the call; the
 * exceptions are ctx and lease in aha_config. Answers in an aha_buffer belong to the
 * program, which calls aha_free.
 *
 * Processes. Call fork only if the child calls exec at once: the library does not
 * run in a child. The library cannot be unloaded; dlclose does nothing. It needs
 * glibc, because Go does not support loading shared libraries with musl.
 */
#ifndef AIONDB_HA_H
#define AIONDB_HA_H

#include <stddef.h>
#include <stdint.h>
#include <time.h>

#ifdef __cplusplus
extern "C" {
#endif

/* Version of this interface. */
#define AHA_INTERFACE 0

/* What functions and callbacks return. New codes may be added; treat an unknown one
 * like AHA_FAILED. "Nothing done" means that the request has no effect, now or later. */
enum {
	AHA_OK = 0,
	AHA_FAILED = 1,           /* for another reason, which the text explains */
	AHA_INVALID = 2,          /* an argument or a setting is wrong; nothing done */
	AHA_NOT_PRIMARY = 3,      /* this node is not primary, or not of this epoch; nothing done */
	AHA_LEASE_EXPIRED = 4,    /* this node is primary, but may not act as such now; ask again soon */
	AHA_NO_QUORUM = 5,        /* too few voters answer; nothing done */
	AHA_NOT_LEADER = 6,       /* no Raft leader answers; nothing done */
	AHA_OUTCOME_UNKNOWN = 7,  /* the request may have been carried out, or may be later: read before repeating */
	AHA_REFUSED = 8,          /* the replicated state does not allow it; nothing done */
	AHA_WRONG_REVISION = 9,   /* the key has another revision than expected; nothing done */
	AHA_TIMEOUT = 10,         /* a read or a switchover did not finish in time */
	AHA_CLOSED = 11,          /* the node is closed or has failed, or the handle is not one of aha_open */
	AHA_STARTING = 12         /* only from the callbacks position and promote: the database is starting */
};

/* A node that aha_open has started. 0 is never one. Handles are not reused. */
typedef uint64_t aha_node;

/* Text from the library, followed by a zero byte that size does not count. After
 * AHA_OK it is the answer in JSON, otherwise the reason of the failure as a sentence. */
typedef struct {
	char *data;
	size_t size;
} aha_buffer;

/*
 * The lease. The library writes it and the database reads it, without a call into
 * the library. The caller provides the memory, aligned as the type demands and
 * preferably in a cache line of its own, and keeps it until aha_close returns. Use
 * aha_lease_check. Other languages follow its steps with atomic loads.
 */
typedef struct {
	uint64_t epoch;    /* of which this node may act as primary; 0: of none */
	uint64_t deadline; /* until when, in ns of CLOCK_BOOTTIME */
} aha_lease;

/* aha_lease_left stores how long this node may act as primary of epoch, in ns, and
 * returns AHA_OK; or it returns AHA_NOT_PRIMARY or AHA_LEASE_EXPIRED. An answer that
 * reaches a client later than that may be out of date: send the time along, and let the
 * client treat a later answer as an unknown outcome. The client measures from before it
 * sent the request. The only voter of a cluster has centuries. */
static inline int aha_lease_left(const aha_lease *lease, uint64_t epoch, int64_t *left_ns)
{
	struct timespec now;
	uint64_t deadline, ns;

	if (epoch == 0 || __atomic_load_n(&lease->epoch, __ATOMIC_ACQUIRE) != epoch)
		return AHA_NOT_PRIMARY;
	deadline = __atomic_load_n(&lease->deadline, __ATOMIC_ACQUIRE);
	/* If this epoch is still shown, the deadline belongs to it: no epoch returns. */
	if (__atomic_load_n(&lease->epoch, __ATOMIC_ACQUIRE) != epoch)
		return AHA_NOT_PRIMARY;
	if (clock_gettime(7 /* CLOCK_BOOTTIME */, &now) != 0)
		return AHA_LEASE_EXPIRED;
	ns = (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
	if (ns >= deadline)
		return AHA_LEASE_EXPIRED;
	*left_ns = (int64_t)(deadline - ns);
	return AHA_OK;
}

/* aha_lease_check returns AHA_OK if this node may act as primary of epoch at this
 * moment, otherwise AHA_NOT_PRIMARY or AHA_LEASE_EXPIRED. Call it with the epoch of the
 * promotion, right before every acknowledgement and before every answer to a read that
 * must be current. It takes some 25 ns and never blocks. */
static inline int aha_lease_check(const aha_lease *lease, uint64_t epoch)
{
	int64_t left_ns;
	return aha_lease_left(lease, epoch, &left_ns);
}

/* One part of a timeline: the records of epoch end at LSN end. The last one has no end
 * yet: UINT64_MAX. */
typedef struct {
	uint64_t epoch;
	uint64_t end;
} aha_segment;

/* The circumstances of a callback. */
typedef struct {
	/* How much time the callback has, -1 if there is no limit. */
	int64_t timeout_ns;
	/* Becomes 1 when nobody waits for the result any more. Return soon then. Read it with
	 * __atomic_load_n, and only until the callback returns. */
	const uint32_t *canceled;
	/* Where a callback that fails may write the reason, with a zero byte at its end. */
	char *reason;
	size_t reason_size;
} aha_call;

/* The argument of promote. Later versions may add fields at the end. */
typedef struct {
	aha_node node;  /* for aha_acknowledging and aha_database_failed, even before aha_open returns */
	uint64_t epoch; /* for aha_lease_check */
	/* The new timeline. Its last segment belongs to epoch and starts where the WAL ends. */
	const aha_segment *lineage;
	size_t lineage_size;
	/* A write may be acknowledged when quorum_copies of the quorum_nodes have flushed it, this
	 * node included. That does not change within an epoch. */
	const uint64_t *quorum_nodes;
	size_t quorum_nodes_size;
	size_t quorum_copies;
} aha_promotion;

/* The argument of demote. Later versions may add fields at the end. */
typedef struct {
	uint64_t epoch;      /* the highest that this node has promised, or that has a primary */
	uint64_t primary;    /* the node to follow; 0: not known yet */
	const char *address; /* of the primary's database, its AIONDB_HA_DATA_ADDR; "" if not known */
	/* The timeline of the primary. A WAL that differs from it must be truncated to the common
	 * part before it is continued. */
	const aha_segment *lineage;
	size_t lineage_size;
	/* 1: a write quorum has the first record of that timeline, and everything acknowledged before.
	 * Until then, a database that can only follow by copying its data anew should keep the old
	 * data and its position. Others can ignore this. */
	int established;
} aha_demotion;

/*
 * The argument of aha_open. Set all of it to zero, then size, then the rest:
 *
 *     aha_config config = {.size = sizeof config, ...};
 *
 * A program may run with a library that knows more fields; they have their defaults. It
 * may run with one that knows fewer if the fields that are missing there are zero.
 *
 * Callbacks return AHA_OK or another code. They may block until call->timeout_ns has
 * passed. They must not unwind, call longjmp, or call aha_close. They may begin before
 * aha_open has returned, and end before aha_close returns. promote and demote never run at
 * the same time; everything else may run at any time.
 */
typedef struct {
	size_t size; /* sizeof(aha_config) */

	/* Settings, one NAME=VALUE a line: the AIONDB_HA_ variables of `aiondb-ha serve`. The
	 * environment is not read. AIONDB_HA_DATA_ADDR is the address of the database for the
	 * replicas; the library does not listen there. The HTTP API is served only if
	 * AIONDB_HA_API_ADDR is set. */
	const char *settings;
	size_t settings_size;

	void *ctx;        /* the first argument of every callback */
	aha_lease *lease; /* required, except for a witness; see aha_lease */

	/* position stores the epoch of the last record in the WAL, 0 if there is none, and the LSN
	 * up to which the WAL is flushed. It must never report more than is durable, and the last
	 * record must be complete. Called about 20 times a second, even during promote. A primary
	 * that fails to answer for a second gives up the primacy. */
	int (*position)(void *ctx, aha_call *call, uint64_t *timeline, uint64_t *lsn);

	/* fence makes the database reject WAL streams and promotions of epochs below epoch. When it
	 * returns AHA_OK no record of a lower epoch is accepted, being written or being truncated,
	 * not even in the background, and a primary of a lower epoch acknowledges nothing more. A
	 * call with a lower epoch must not lower the fence. It should take milliseconds. */
	int (*fence)(void *ctx, aha_call *call, uint64_t epoch);

	/* promote makes the database primary. When it returns AHA_OK the database accepts writes, and
	 * acknowledges them while aha_lease_check allows it. It may take as long as it needs. It must
	 * fail if a higher epoch is fenced, or if the WAL does not end where the last segment of the
	 * lineage starts. After a failure the database is not primary, and demote follows. */
	int (*promote)(void *ctx, aha_call *call, const aha_promotion *promotion);

	/* demote makes the database a replica that accepts no writes and follows demotion->primary.
	 * Called at the start, after the end of a primacy, and when anything in demotion changes. A
	 * repeated call with the same argument must change nothing. After a failure it is repeated. If it
	 * truncates the WAL, then only while no epoch above demotion->epoch is fenced, and fence waits
	 * until it has finished or given up. */
	int (*demote)(void *ctx, aha_call *call, const aha_demotion *demotion);

	/* Optional, both or none: stop_writes holds back new writes and returns when all earlier ones
	 * are flushed. resume_writes undoes that. A planned switchover then fails no write. */
	int (*stop_writes)(void *ctx, aha_call *call);
	void (*resume_writes)(void *ctx);

	/* Optional: for how long the oldest write in progress has been waiting for the disk, in ns; 0
	 * if there is none. A primary whose disk hangs then gives up the primacy. Called often; it must
	 * not block. */
	int64_t (*write_in_flight)(void *ctx);

	/* Optional: receives the log. level is 1 for trace, 2 debug, 3 info, 4 warning, 5 error. text
	 * is one line without an end of line, and ends with a zero byte. It must not block. */
	void (*log)(void *ctx, int level, const char *text, size_t size);
} aha_config;

/* aha_open starts a node and stores its handle. It blocks until the node has started, which can
 * take seconds. It does not wait for other nodes; a new cluster begins when all its nodes run. A
 * failure leaves nothing running, and error, unless it is NULL, explains it. AHA_INVALID: change
 * the settings that error lists. */
int aha_open(const aha_config *config, aha_node *node, aha_buffer *error);

/* aha_close hands the primacy over if this node has it, calls demote, leaves the cluster and
 * releases port, files and memory. It blocks until that is done, which can take seconds. After
 * it no callback runs and the lease is not written. The node is closed even after a failure.
 * Calls in progress in other threads return AHA_CLOSED. */
int aha_close(aha_node node, aha_buffer *error);

/* aha_wait_for_failure waits until the node has failed, for at most wait_ns; 0 only asks. It returns
 * AHA_OK if the node still runs, and AHA_CLOSED after aha_close. With AHA_FAILED, error says what has
 * failed and what to do.
 *
 * A node fails if it cannot keep its state, for example because its file system has become read-only.
 * It ends the lease, votes no more, calls demote, and releases the HA port and its files. Requests then
 * return AHA_CLOSED with the reason, and aha_status has it as "halted". Call aha_close, which returns
 * AHA_FAILED, and aha_open after the repair. A full disk is no failure. */
int aha_wait_for_failure(aha_node node, int64_t wait_ns, aha_buffer *error);

/* aha_acknowledging reports that a quorum has flushed the first record of epoch, and with it
 * everything before. Without this call the voters of the cluster cannot be changed. It does
 * not block, and may be repeated. Any epoch but the current one is ignored. */
int aha_acknowledging(aha_node node, uint64_t epoch);

/* aha_database_failed reports that the database that was promoted in epoch has stopped working.
 * The node gives up the primacy at once. reason, which may be NULL, is for the log. It does not
 * block. */
int aha_database_failed(aha_node node, uint64_t epoch, const char *reason);

/*
 * The replicated state: members, shards, settings and keys, the same on all nodes. The functions
 * below block for at most timeout_ns; 0 or less means 10 s. Their answer is JSON with the fields
 * of the HTTP API. answer may be NULL.
 */

/* aha_propose commits a command and returns when it has taken effect, on any node. command is
 * JSON as in raft_log.jsonl, one of
 *
 *     {"AddNode":{"node_id":4,"address":"10.0.0.4:5432"}}   {"RemoveNode":{"node_id":4}}
 *     {"AssignShard":{"table_id":7,"shard_id":0,"node_id":2}}
 *     {"TransferShard":{"table_id":7,"shard_id":0,"from_node":2,"to_node":3}}
 *     {"UpdateConfig":{"key":"color","value":"blue"}}
 *     {"KvWrite":{"key":[107],"value":[118]}}               value null: delete the key
 *
 * The answer has "index", the Raft index, and "changed". */
int aha_propose(aha_node node, int64_t timeout_ns, const char *command, size_t size, aha_buffer *answer);

/* aha_propose_if is aha_propose for a KvWrite that takes place only if the key has that revision,
 * 0 if it must not exist. Otherwise it returns AHA_WRONG_REVISION. If the answer says "changed",
 * its index is the new revision. */
int aha_propose_if(aha_node node, int64_t timeout_ns, const char *command, size_t size, uint64_t revision,
                   aha_buffer *answer);

/* What aha_read reads. */
enum {
	AHA_MEMBERS = 1,  /* "members": node_id, address */
	AHA_SHARDS = 2,   /* "shards": table_id, shard_id, node_id */
	AHA_SETTINGS = 3, /* "settings": key, value */
	AHA_KEYS = 4      /* "entries" whose keys start with prefix, sorted, at most 10,000: key, value, revision */
};

/* aha_read reads one kind of the replicated state. The answer reflects every command that was
 * committed before the call, and needs the leader for that. With stale = 1 it is what this node
 * has. prefix applies to AHA_KEYS only. Keys and values that are not UTF-8 have the names
 * key_base64 and value_base64. "more" means that there are more keys. */
int aha_read(aha_node node, int64_t timeout_ns, int kind, int stale, const char *prefix, size_t prefix_size,
             aha_buffer *answer);

/* aha_status answers with what this node knows about itself and the cluster: the fields of GET
 * /v1/status, and "nodes" as in GET /v1/nodes. It does not ask other nodes and does not block. */
int aha_status(aha_node node, aha_buffer *answer);

/* aha_events answers with "events": what happened on this node after the event with the number
 * after, and why, oldest first. Start with 0 and continue with the last "seq". If there is nothing
 * new it waits for at most wait_ns, then answers with an empty list. The newest 4096 events are
 * kept. After the last event of a node that has failed, it returns AHA_CLOSED. */
int aha_events(aha_node node, uint64_t after, int64_t wait_ns, aha_buffer *answer);

/* aha_switchover makes the node to primary, or the best replica if to is 0. It may be called on any
 * node. It returns AHA_OK when the old primary knows that the new one is primary. */
int aha_switchover(aha_node node, int64_t timeout_ns, uint64_t to, aha_buffer *error);

/* aha_aiondb_enter is all that AionDB's own server needs; see docs/aiondb/link.md. Call it first in main, before
 * any thread starts, and call no other function. It reads the arguments and the environment of the process.
 *
 * With AIONDB_HA_ENABLED=true it blocks while the node is a standby. At the promotion it sets the server's
 * variables and returns. When another node takes over, the program starts again in the same process. SIGTERM
 * and SIGINT hand over and end the process. With HA off it returns at once, unless the data directory belongs
 * to a cluster. After an error it prints the reason and ends the process.
 *
 * With HA on, it sets the signal mask of the calling thread to SIGTERM and SIGINT, for the server's threads to
 * inherit, and the node handles SIGHUP. Other signals reach the thread while it waits. */
void aha_aiondb_enter(void);

/* aha_free frees the text of a buffer and empties it. An empty buffer and NULL are allowed. */
void aha_free(aha_buffer *buffer);

/* aha_interface returns the AHA_INTERFACE of the library. Compare it with that of the header. */
int aha_interface(void);

#ifdef __cplusplus
}
#endif

#endif
