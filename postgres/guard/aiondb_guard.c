//go:build ignore

/*
 * aiondb_guard keeps a PostgreSQL server from answering clients when its node is not primary.
 *
 * Synchronous replication already keeps a former primary from acknowledging commits, because no
 * quorum follows it. Five cases remain, and this module covers them:
 *
 *  - Reads. A former primary whose node is stopped would answer them with old data.
 *  - A client or an operator cancels a commit that waits for its quorum. PostgreSQL then reports
 *    success, with a warning.
 *  - A session sets synchronous_commit to a value that does not wait for the quorum.
 *  - PostgreSQL shows commits that no quorum has: all that it finds at a start or promotion, and
 *    one whose wait was cancelled. A failover could take back what a client has read of them.
 *  - A former primary that runs as a replica shows the commits that it never got confirmed.
 *
 * The node writes its lease to a file that the server maps into memory; package fencing/leasefile
 * documents each byte. Timeline IDs are the epochs of the cluster, so the server knows its epoch.
 *
 * The module also tells aiondb-ha proxy the state of a session; see session.h.
 *
 * One build serves all minor versions of a major version. PostgreSQL keeps its public structures
 * within one, and check_server verifies the private ones that the module reads.
 */
#include "postgres.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "access/xact.h"
#include "access/xlog.h"
#include "access/xloginsert.h"
#include "catalog/catalog.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_class.h"
#include "catalog/pg_control.h"
#include "catalog/pg_proc.h"
#include "executor/executor.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "optimizer/optimizer.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/lwlock.h"
#include "storage/shmem.h"
#include "tcop/dest.h"
#include "tcop/tcopprot.h"
#include "tcop/utility.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"
#include "utils/lsyscache.h"
#include "utils/wait_event.h"

PG_MODULE_MAGIC;

void		_PG_init(void);

/* The words of the lease file. */
enum
{
	WORD_MAGIC = 0,
	WORD_VERSION,
	WORD_BOOT,
	WORD_NAMESPACE = 4,
	WORD_HEAD,
	WORD_SEQUENCE = 8,
	WORD_PLACES = 16
};

/* The words of each of the two places for a lease. */
enum
{
	WORD_GENERATION = 0,
	WORD_EPOCH,
	WORD_DEADLINE,
	WORD_BODY,
	PLACE_WORDS = 8
};

typedef struct Lease
{
	uint64		head[WORD_HEAD + 1];
	uint64		sequence;
	uint64		body[WORD_BODY + 1];
} Lease;

#define LEASE_MAGIC		"AIONLEAS"
#define LEASE_VERSION	2
#define LEASE_SIZE		4096
#define MAX_READS		1000	/* each one meets another renewal, so the first or second succeeds */
#define NS_PER_S		INT64CONST(1000000000)
#define RENEWAL_NS		NS_PER_S	/* for so long after its end, a lease may still be renewed */
#define RENEWAL_POLL_US	2000
#define MAX_POLL_MS		100		/* between two looks at a quorum that is late */

/* Exposure is how far the WAL has commits that sessions see without a wait for the quorum. */
typedef struct Exposure
{
	pg_atomic_uint64 at_start;	/* 0: no session has asked yet */
	pg_atomic_uint64 cancelled;
} Exposure;

static char *lease_file = NULL;
static char *unconfirmed_file = NULL;
static bool for_node = false;
static bool read_anyway = false;
static char *confirmed_text = NULL; /* never read: show_confirmed computes the value */
static const uint64 *page = NULL;
static uint64 boot[2];
static uint64 time_namespace;
static bool commit_waits = false;	/* PostgreSQL waits for the quorum in the current commit */
static Exposure *exposure = NULL;	/* in shared memory */
static XLogRecPtr known_confirmed = InvalidXLogRecPtr;	/* the last result of confirmed() in await_exposed */
static shmem_startup_hook_type previous_shmem_startup = NULL;
static object_access_hook_type previous_access = NULL;
static ExecutorRun_hook_type previous_executor_run = NULL;
static ExecutorEnd_hook_type previous_executor_end = NULL;
static ProcessUtility_hook_type previous_utility = NULL;

/*
 * read_host reads which boot and which time namespace this process belongs to. A deadline of
 * another one has no meaning here.
 */
static bool
read_host(void)
{
	char		text[64] = {0};
	unsigned char *id = (unsigned char *) boot;
	int			digits = 0;
	struct stat st;
	ssize_t		size;
	int			fd = open("/proc/sys/kernel/random/boot_id", O_RDONLY | O_CLOEXEC);

	if (fd < 0)
		return false;
	size = read(fd, text, sizeof(text) - 1);
	close(fd);
	if (size <= 0)
		return false;
	memset(boot, 0, sizeof(boot));
	for (const char *c = text; *c != '\0' && digits < 32; c++)
	{
		int			value;

		if (*c >= '0' && *c <= '9')
			value = *c - '0';
		else if (*c >= 'a' && *c <= 'f')
			value = *c - 'a' + 10;
		else
			continue;
		id[digits / 2] = id[digits / 2] << 4 | value;
		digits++;
	}
	time_namespace = stat("/proc/self/ns/time", &st) == 0 ? st.st_ino : 0;
	return digits == 32;
}

/* map_lease maps the lease file. It returns NULL, or why that is not possible. */
static const char *
map_lease(void)
{
	struct stat st;
	void	   *mapped;
	int			fd = open(lease_file, O_RDONLY | O_CLOEXEC);

	if (fd < 0)
		return "the lease file cannot be opened";
	if (fstat(fd, &st) != 0 || st.st_size < LEASE_SIZE)
	{
		close(fd);
		return "the lease file is too short";
	}
	mapped = mmap(NULL, LEASE_SIZE, PROT_READ, MAP_SHARED, fd, 0);
	close(fd);
	if (mapped == MAP_FAILED)
		return "the lease file cannot be mapped";
	if (!read_host())
	{
		munmap(mapped, LEASE_SIZE);
		return "the ID of this boot cannot be read";
	}
	page = mapped;
	return NULL;
}

/* read_lease copies the current lease. */
static bool
read_lease(Lease *lease)
{
	for (int i = 0; i < MAX_READS; i++)
	{
		const uint64 *place;

		lease->sequence = __atomic_load_n(&page[WORD_SEQUENCE], __ATOMIC_ACQUIRE);
		place = &page[WORD_PLACES + lease->sequence % 2 * PLACE_WORDS];
		for (int n = 0; n <= WORD_HEAD; n++)
			lease->head[n] = __atomic_load_n(&page[n], __ATOMIC_ACQUIRE);
		for (int n = 0; n <= WORD_BODY; n++)
			lease->body[n] = __atomic_load_n(&place[n], __ATOMIC_ACQUIRE);
		if (__atomic_load_n(&page[WORD_SEQUENCE], __ATOMIC_ACQUIRE) == lease->sequence)
			return true;
	}
	return false;
}

/*
 * check_lease returns NULL if this server may answer as primary of its timeline now, or why not.
 * renewable says whether the only cause is a lease that has just expired.
 */
static const char *
check_lease(bool *renewable)
{
	Lease		lease;
	const uint64 *head = lease.head;
	const uint64 *body = lease.body;
	struct timespec now;
	int64		late;

	*renewable = false;
	if (page == NULL)
	{
		const char *why = map_lease();

		if (why != NULL)
			return why;
	}
	if (!read_lease(&lease))
		return "the lease file changes all the time";
	if (memcmp(&head[WORD_MAGIC], LEASE_MAGIC, sizeof(uint64)) != 0 || head[WORD_VERSION] != LEASE_VERSION ||
		head[WORD_HEAD] != (head[0] ^ head[1] ^ head[2] ^ head[3] ^ head[4]) ||
		body[WORD_BODY] != (body[WORD_GENERATION] ^ body[WORD_EPOCH] ^ body[WORD_DEADLINE] ^ lease.sequence ^
							head[WORD_MAGIC]))
		return "the lease file is damaged, or the node has another version";
	if (head[WORD_BOOT] != boot[0] || head[WORD_BOOT + 1] != boot[1] || head[WORD_NAMESPACE] != time_namespace)
		return "the lease is from another boot or time namespace";
	if (body[WORD_EPOCH] == 0)
		return "its node has no lease";
	if (body[WORD_EPOCH] != GetWALInsertionTimeLine())
		return "the lease is not for this timeline";
	if (clock_gettime(CLOCK_BOOTTIME, &now) != 0)
		return "the clock cannot be read";
	late = (int64) now.tv_sec * NS_PER_S + now.tv_nsec - (int64) body[WORD_DEADLINE];
	if (late < 0)
		return NULL;
	*renewable = late < RENEWAL_NS;
	return "the lease of its node has expired";
}

/*
 * not_primary is check_lease, but waits for the renewal of a lease that has just expired. A busy
 * machine can delay that without a failover. A valid lease later proves as much as one now: no
 * other node has been primary in between. The wait ends when the node gives up its epoch. Nothing
 * interrupts it, because a commit must not lose its answer to that.
 */
static const char *
not_primary(void)
{
	bool		renewable;
	const char *why;

	while ((why = check_lease(&renewable)) != NULL && renewable)
	{
		pgstat_report_wait_start(PG_WAIT_EXTENSION);
		pg_usleep(RENEWAL_POLL_US);
		pgstat_report_wait_end();
	}
	return why;
}

/*
 * serves_client reports whether this process answers a client as a primary. The node's own
 * connections are excluded.
 */
static bool
serves_client(void)
{
	return MyBackendType == B_BACKEND && !for_node && !RecoveryInProgress();
}

/*
 * answer_nothing ends the connection without an answer, because the transaction is committed and
 * its outcome must stay unknown to the client. PostgreSQL does the same if it shuts down while a
 * commit waits for its quorum.
 */
static void
answer_nothing(const char *why)
{
	ereport(LOG, (errmsg("aiondb_guard: the outcome of a commit is not reported: %s", why)));
	whereToSendOutput = DestNone;
	ProcDiePending = true;
	InterruptPending = true;
}

/* refuse raises the error of a server that must not answer. */
static void
refuse(const char *why)
{
	ereport(ERROR,
			(errcode(ERRCODE_READ_ONLY_SQL_TRANSACTION),
			 errmsg("this server is not primary: %s", why),
			 errhint("Connect to the primary. To read or dump this server anyway, as a superuser, connect with "
					 "PGOPTIONS='-c aiondb_guard.read_anyway=on'. Its data may be old, and may have commits that are lost.")));
}

/* require_lease raises an error if a client must not get an answer from this server now. */
static void
require_lease(void)
{
	const char *why;

	if (serves_client() && (why = not_primary()) != NULL)
		refuse(why);
}

/*
 * withholds reports whether this is a former primary that may have commits that the cluster loses.
 * Its node creates a file before such a server starts, and removes it when that is over.
 */
static bool
withholds(void)
{
	static bool released = false;

	if (released || for_node || read_anyway || (MyBackendType != B_BACKEND && MyBackendType != B_WAL_SENDER))
		return false;
	released = unconfirmed_file[0] == '\0' || !RecoveryInProgress() ||
		(access(unconfirmed_file, F_OK) != 0 && errno == ENOENT);
	return !released;
}

/* require_released raises an error if this server withholds its data. */
static void
require_released(void)
{
	if (withholds())
		refuse("it is a former primary that may have unconfirmed commits, and it follows no other yet");
}

/* require_readable raises an error if a client must not read from this server now. */
static void
require_readable(void)
{
	require_released();
	if (!read_anyway)
		require_lease();
}

/* confirmed returns how far enough nodes have the WAL. */
static XLogRecPtr
confirmed(void)
{
	XLogRecPtr	lsn;

	if (SyncRepStandbyNames == NULL || SyncRepStandbyNames[0] == '\0')
		return PG_UINT64_MAX;	/* the only node */
	LWLockAcquire(SyncRepLock, LW_SHARED);
	lsn = WalSndCtl->lsn[SYNC_REP_WAIT_FLUSH];
	LWLockRelease(SyncRepLock);
	return lsn;
}

/* show_confirmed returns the value of aiondb_guard.confirmed. Unlike a WAL sender, it outlasts the replicas. */
static const char *
show_confirmed(void)
{
	XLogRecPtr	lsn = IsTransactionState() && !RecoveryInProgress() ? confirmed() : InvalidXLogRecPtr;

	return psprintf("%X/%X", LSN_FORMAT_ARGS(lsn));
}

/* all_settings returns the settings of the server, and stores their number. */
static struct config_generic **
all_settings(int *count)
{
#if PG_VERSION_NUM >= 160000
	return get_guc_variables(count);
#else
	*count = GetNumConfigOptions();
	return get_guc_variables();
#endif
}

/* find_setting returns a setting if its type and flags are where this module expects them, or NULL. */
static void *
find_setting(const char *name, enum config_type type)
{
	int			count;
	struct config_generic **settings = all_settings(&count);

	for (int i = 0; i < count; i++)
		if (strcmp(settings[i]->name, name) == 0 && settings[i]->vartype == type &&
			settings[i]->flags == GetConfigOptionFlags(name, false))
			return settings[i];
	return NULL;
}

/* settings_fit reports whether a known setting of each type reads as it must. It follows no pointer to a value. */
static bool
settings_fit(void)
{
	struct config_bool *flag = find_setting("transaction_read_only", PGC_BOOL);
	struct config_int *number = find_setting("work_mem", PGC_INT);
	struct config_real *real = find_setting("random_page_cost", PGC_REAL);
	struct config_enum *choice = find_setting("synchronous_commit", PGC_ENUM);
	struct config_string *text = find_setting("synchronous_standby_names", PGC_STRING);
	struct config_generic *overridden = find_setting("data_directory", PGC_STRING);

	return flag != NULL && flag->variable == &XactReadOnly &&
		number != NULL && number->variable == &work_mem &&
		real != NULL && real->variable == &random_page_cost &&
		choice != NULL && choice->variable == &synchronous_commit &&
		text != NULL && text->variable == &SyncRepStandbyNames &&
		overridden != NULL && overridden->source == PGC_S_OVERRIDE;
}

/* head_size returns the size of the server's WalSndCtlData without the senders, which this module does not read. */
static Size
head_size(void)
{
	int			senders = max_wal_senders;
	Size		size;

	max_wal_senders = 0;
	size = WalSndShmemSize();
	max_wal_senders = senders;
	return size;
}

/* queues_fit reports whether the queues before WalSndCtl->lsn are in their place. An empty one points to itself. */
static bool
queues_fit(void)
{
	for (int i = 0; i < NUM_SYNC_REP_WAIT_MODE; i++)
	{
		void	   *queue = &WalSndCtl->SyncRepQueue[i];
		void	   *links[] = {queue, queue};

		if (memcmp(queue, links, sizeof(links)) != 0)
			return false;
	}
	return true;
}

/*
 * status_fits reports whether the byte after WalSndCtl->lsn is in its place. The server sets that
 * byte in a blank copy of the structure, as if it had just got synchronous standbys.
 */
static bool
status_fits(void)
{
	WalSndCtlData *shared = WalSndCtl;
	char	   *names = SyncRepStandbyNames;
	char	   *blank = palloc0(sizeof(WalSndCtlData) + 1);	/* lsn may be its last field */
	bool		fits;

	WalSndCtl = (WalSndCtlData *) blank;
	SyncRepStandbyNames = "any";
	SyncRepUpdateSyncStandbysDefined();
	SyncRepStandbyNames = names;
	WalSndCtl = shared;
	fits = blank[offsetof(WalSndCtlData, lsn) + sizeof(shared->lsn)] != 0;
	pfree(blank);
	return fits;
}

/* require_fit ends the start of a server whose structure is not the one that this module was built with. */
static void
require_fit(bool fits, const char *what)
{
	if (!fits)
		ereport(FATAL,
				(errmsg("aiondb_guard was built with PostgreSQL %d.%d, and this server differs in %s",
						PG_VERSION_NUM / 10000, PG_VERSION_NUM % 10000, what),
				 errhint("Run aiondb-ha postgres install-guard.")));
}

/*
 * check_server verifies the private structures that this module reads. With a wrong place of
 * WalSndCtl->lsn, it would silently confirm commits that no quorum has. Nothing but its neighbors
 * shows that place. The shared memory must be new, and no other process may run yet.
 */
static void
check_server(void)
{
	require_fit(strcmp(GetLWLockIdentifier(PG_WAIT_LWLOCK, SyncRepLock->tranche), "SyncRep") == 0, "SyncRepLock");
	require_fit(head_size() == offsetof(WalSndCtlData, walsnds), "the size of WalSndCtlData");
	require_fit(queues_fit(), "the queues of WalSndCtlData");
	require_fit(status_fits(), "the positions of WalSndCtlData");
	require_fit(settings_fit(), "the structures of its settings");
}

/* on_shmem_startup checks the server, and takes the few bytes of the exposure from PostgreSQL's reserve. */
static void
on_shmem_startup(void)
{
	bool		found;

	if (previous_shmem_startup != NULL)
		previous_shmem_startup();
	exposure = ShmemInitStruct("aiondb_guard", sizeof(Exposure), &found);
	if (!found)
	{
		check_server();
		pg_atomic_init_u64(&exposure->at_start, InvalidXLogRecPtr);
		pg_atomic_init_u64(&exposure->cancelled, InvalidXLogRecPtr);
	}
}

/*
 * exposed returns the position that a quorum must have before a client reads. The first call on a
 * server writes an empty record for it. That record is on this timeline, without which an election
 * can still drop the earlier ones. It also makes a replica report that has everything else.
 */
static XLogRecPtr
exposed(void)
{
	if (pg_atomic_read_u64(&exposure->at_start) == InvalidXLogRecPtr)
	{
		char		nothing = 0;
		uint64		unset = InvalidXLogRecPtr;
		XLogRecPtr	end;

		XLogBeginInsert();
		XLogRegisterData(&nothing, sizeof(nothing));
		end = XLogInsert(RM_XLOG_ID, XLOG_NOOP);
		XLogFlush(end);
		(void) pg_atomic_compare_exchange_u64(&exposure->at_start, &unset, end);
	}
	return Max(pg_atomic_read_u64(&exposure->at_start), pg_atomic_read_u64(&exposure->cancelled));
}

/* expose notes that sessions see a commit that no quorum has. It is flushed. */
static void
expose(void)
{
	XLogRecPtr	end = GetFlushRecPtr(NULL);
	uint64		last = pg_atomic_read_u64(&exposure->cancelled);

	while (last < end && !pg_atomic_compare_exchange_u64(&exposure->cancelled, &last, end))
		;
}

/*
 * await_exposed waits until a quorum has every commit that this session can see. A timeout, a
 * request to cancel and the loss of the lease end the wait with an error.
 */
static void
await_exposed(void)
{
	XLogRecPtr	wanted;
	long		waited_ms = 0;

	if (!serves_client() || read_anyway || (wanted = exposed()) <= known_confirmed)
		return;
	while ((known_confirmed = confirmed()) < wanted)
	{
		long		pause_ms = Min(1 + waited_ms / 16, MAX_POLL_MS);

		require_lease();
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, pause_ms, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
		waited_ms += pause_ms;
	}
}

/*
 * uses_tables reports whether a query uses a table of its database. The others need no quorum, so
 * that pg_stat_replication can tell an operator why there is none.
 */
static bool
uses_tables(const QueryDesc *query)
{
	ListCell   *cell;

	foreach(cell, query->plannedstmt->rtable)
	{
		const RangeTblEntry *entry = lfirst(cell);

		if (entry->rtekind == RTE_RELATION && entry->relkind != RELKIND_VIEW && !IsSharedRelation(entry->relid))
			return true;
	}
	return false;
}

/* require_current raises an error unless the result of a query is current and will last. */
static void
require_current(const QueryDesc *query)
{
	if (uses_tables(query))
		await_exposed();
	if (query->plannedstmt->relationOids != NIL)	/* also shared catalogs, and constants of the type regclass */
		require_released();
	if (!read_anyway)
		require_lease();
}

/*
 * prepare_confirmed reports whether enough nodes have the record of a PREPARE TRANSACTION. Only
 * its start is still known. Replicas confirm up to the end of a record or of a page, and in the
 * second case, all that is flushed has to arrive.
 */
static bool
prepare_confirmed(void)
{
	XLogRecPtr	lsn = confirmed();

	if (lsn <= ProcLastRecPtr)
		return false;
	if (lsn % XLOG_BLCKSZ != 0)
		return true;
	lsn = GetFlushRecPtr(NULL);
	SyncRepWaitForLSN(lsn, false);
	return confirmed() >= lsn;
}

/* before_commit makes a commit of a client wait for the quorum, or fail without a lease. */
static void
before_commit(void)
{
	require_lease();
	if (serves_client() && synchronous_commit < SYNCHRONOUS_COMMIT_REMOTE_FLUSH)
		(void) set_config_option("synchronous_commit", "on", PGC_USERSET, PGC_S_SESSION,
								 GUC_ACTION_LOCAL, true, 0, false);
}

/* after_commit runs when PostgreSQL has waited for the quorum, and has not answered yet. */
static void
after_commit(bool has_quorum)
{
	const char *why;

	if (synchronous_commit >= SYNCHRONOUS_COMMIT_REMOTE_FLUSH && !has_quorum)
	{
		if (serves_client())
			expose();
		answer_nothing("the wait for the quorum was cancelled");
	}
	else if (serves_client() && (why = not_primary()) != NULL)
		answer_nothing(why);
}

static void
on_transaction(XactEvent event, void *arg)
{
	if (MyBackendType != B_BACKEND || RecoveryInProgress() || !TransactionIdIsValid(GetTopTransactionIdIfAny()))
	{
		commit_waits = false;	/* NOTIFY gets its transaction ID only after PRE_COMMIT */
		return;
	}
	switch (event)
	{
		case XACT_EVENT_PRE_COMMIT:
		case XACT_EVENT_PRE_PREPARE:
			/* A transaction without WAL before its commit has nothing that a replica could keep. */
			commit_waits = XactLastRecEnd != InvalidXLogRecPtr;
			before_commit();
			break;
		case XACT_EVENT_COMMIT:
			after_commit(!commit_waits || confirmed() >= XactLastCommitEnd);
			break;
		case XACT_EVENT_PREPARE:
			after_commit(prepare_confirmed());
			break;
		default:
			break;
	}
}

/*
 * on_executor_run checks the lease before any row is sent. The snapshot was taken earlier, so it is
 * current. A portal of the extended protocol ends only long after its answer.
 */
#if PG_VERSION_NUM >= 180000
static void
on_executor_run(QueryDesc *query, ScanDirection direction, uint64 count)
{
	require_current(query);
	previous_executor_run(query, direction, count);
}
#else
static void
on_executor_run(QueryDesc *query, ScanDirection direction, uint64 count, bool once)
{
	require_current(query);
	previous_executor_run(query, direction, count, once);
}
#endif

/* on_executor_end checks again, because a query that has waited for a lock sees later commits. */
static void
on_executor_end(QueryDesc *query)
{
	previous_executor_end(query);
	if (IsTransactionState())
		require_current(query);
}

#include "session.h"

/* uses_data reports whether the outcome of a statement without the executor depends on commits. */
static bool
uses_data(Node *statement)
{
	return IsA(statement, CopyStmt) ||
		(GetCommandLogLevel(statement) == LOGSTMT_DDL && !IsA(statement, AlterSystemStmt));
}

/* on_utility covers the statements that read without the executor, or commit without a callback. */
static void
on_utility(PlannedStmt *plan, const char *text, bool read_only_tree, ProcessUtilityContext context,
		   ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
		   QueryCompletion *completion)
{
	Node	   *statement = plan->utilityStmt;
	bool		second_phase = false;

	if (IsA(statement, TransactionStmt) && serves_client())
	{
		TransactionStmtKind kind = ((TransactionStmt *) statement)->kind;

		second_phase = kind == TRANS_STMT_COMMIT_PREPARED || kind == TRANS_STMT_ROLLBACK_PREPARED;
	}
	if (second_phase || uses_data(statement))
		await_exposed();
	if (second_phase)
		before_commit();
	else if (IsA(statement, CopyStmt) || IsA(statement, FetchStmt))
		require_readable();
	session_note_utility(statement);
	previous_utility(plan, text, read_only_tree, context, parameters, environment, receiver, completion);
	if (second_phase)
		after_commit(confirmed() >= XactLastRecEnd);
}

/*
 * shows_no_commit reports whether the result of a function is the same without the last commits.
 * Drivers call the listed ones to choose among their hosts.
 */
static bool
shows_no_commit(Oid function)
{
	switch (function)
	{
		case F_PG_IS_IN_RECOVERY:
		case F_PG_LAST_WAL_RECEIVE_LSN:
		case F_PG_LAST_WAL_REPLAY_LSN:
		case F_CURRENT_SETTING_TEXT:
		case F_CURRENT_SETTING_TEXT_BOOL:
		case F_SET_CONFIG:
		case F_VERSION:
			return true;
		default:
			return function < FirstNormalObjectId && func_volatile(function) == PROVOLATILE_IMMUTABLE;
	}
}

/* on_function covers the functions that read without a table. */
static void
on_function(Oid function)
{
	if (withholds() && !shows_no_commit(function))
		require_released();
	if (function == F_PG_XACT_STATUS || function == F_TXID_STATUS)
		await_exposed();
	session_note_function(function);
}

static void
on_access(ObjectAccessType type, Oid catalog, Oid object, int part, void *argument)
{
	if (type == OAT_FUNCTION_EXECUTE)
		on_function(object);
	if (previous_access != NULL)
		previous_access(type, catalog, object, part, argument);
}

void
_PG_init(void)
{
	if (!process_shared_preload_libraries_in_progress)
		ereport(ERROR, (errmsg("aiondb_guard must be loaded with shared_preload_libraries")));
	DefineCustomStringVariable("aiondb_guard.lease_file", "File with the lease of this server's node.", NULL,
							   &lease_file, "", PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomStringVariable("aiondb_guard.unconfirmed_file", "Exists while a former primary must not be read.",
							   NULL, &unconfirmed_file, "", PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomBoolVariable("aiondb_guard.read_anyway", "Reads data that may be old, or have commits that are lost.",
							 NULL, &read_anyway, false, PGC_SUSET, 0, NULL, NULL, NULL);
	DefineCustomStringVariable("aiondb_guard.confirmed", "How far a write quorum has the WAL of this primary.", NULL,
							   &confirmed_text, "", PGC_INTERNAL,
							   GUC_NO_SHOW_ALL | GUC_NO_RESET_ALL | GUC_NOT_IN_SAMPLE | GUC_DISALLOW_IN_FILE,
							   NULL, NULL, show_confirmed);
	DefineCustomBoolVariable("aiondb_guard.for_node", "This connection belongs to the server's node.", NULL,
							 &for_node, false, PGC_SU_BACKEND, 0, NULL, NULL, NULL);
	session_init();
	if (lease_file[0] == '\0')
		ereport(ERROR, (errmsg("aiondb_guard.lease_file is not set")));
	RegisterXactCallback(on_transaction, NULL);
	previous_executor_run = ExecutorRun_hook ? ExecutorRun_hook : standard_ExecutorRun;
	previous_executor_end = ExecutorEnd_hook ? ExecutorEnd_hook : standard_ExecutorEnd;
	previous_utility = ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	previous_shmem_startup = shmem_startup_hook;
	shmem_startup_hook = on_shmem_startup;
	previous_access = object_access_hook;
	object_access_hook = on_access;
	ExecutorRun_hook = on_executor_run;
	ExecutorEnd_hook = on_executor_end;
	ProcessUtility_hook = on_utility;
}
