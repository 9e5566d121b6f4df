/* Tests of the library as a C program uses it. `make test-c` runs them with sanitizers.
 *
 *     test DIR PORT     uses PORT to PORT + 2 on 127.0.0.1 */
#include <dirent.h>
#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "aiondb_ha.h"

enum { NODES = 3, SIGNALS = 10000, SWITCHOVERS = 3, PATIENCE_S = 60 };

#define CHECK(condition)                                                                  \
	do {                                                                              \
		if (!(condition)) {                                                       \
			fprintf(stderr, "%s:%d: %s\n", __FILE__, __LINE__, #condition);   \
			abort();                                                          \
		}                                                                         \
	} while (0)

struct database {
	aha_lease lease;
	uint64_t floor, primary; /* accessed atomically */
	int stopped, resumed;    /* calls of stop_writes and resume_writes */
};

static int position(void *ctx, aha_call *call, uint64_t *timeline, uint64_t *lsn)
{
	(void)ctx;
	CHECK(call->timeout_ns > 0 && call->reason_size > 0);
	*timeline = *lsn = 0;
	return AHA_OK;
}

static int fence(void *ctx, aha_call *call, uint64_t epoch)
{
	struct database *db = ctx;
	(void)call;
	__atomic_store_n(&db->floor, epoch, __ATOMIC_SEQ_CST);
	return AHA_OK;
}

static int promote(void *ctx, aha_call *call, const aha_promotion *p)
{
	struct database *db = ctx;
	CHECK(call->timeout_ns == -1 && __atomic_load_n(call->canceled, __ATOMIC_ACQUIRE) <= 1);
	CHECK(p->lineage_size > 0 && p->lineage[p->lineage_size - 1].epoch == p->epoch);
	CHECK(p->lineage[p->lineage_size - 1].end == UINT64_MAX);
	CHECK(p->quorum_nodes_size == NODES && p->quorum_copies == 2 && p->quorum_nodes[2] == 3);
	__atomic_store_n(&db->primary, p->epoch, __ATOMIC_SEQ_CST);
	CHECK(aha_acknowledging(p->node, p->epoch) == AHA_OK);
	return AHA_OK;
}

static int demote(void *ctx, aha_call *call, const aha_demotion *d)
{
	struct database *db = ctx;
	(void)call;
	CHECK(d->address[0] == 0 || strncmp(d->address, "127.0.0.1:", 10) == 0);
	__atomic_store_n(&db->primary, 0, __ATOMIC_SEQ_CST);
	return AHA_OK;
}

static int stop_writes(void *ctx, aha_call *call)
{
	(void)call;
	__atomic_add_fetch(&((struct database *)ctx)->stopped, 1, __ATOMIC_SEQ_CST);
	return AHA_OK;
}

static void resume_writes(void *ctx) { __atomic_add_fetch(&((struct database *)ctx)->resumed, 1, __ATOMIC_SEQ_CST); }

static int64_t write_in_flight(void *ctx)
{
	(void)ctx;
	return 0;
}

static void check_log(void *ctx, int level, const char *text, size_t size)
{
	(void)ctx;
	CHECK(level >= 1 && level <= 5 && strlen(text) == size && size > 0 && text[size - 1] != '\n');
}

static aha_config config_for(struct database *db, const char *settings)
{
	aha_config c = {sizeof c, settings, strlen(settings), db, &db->lease, position, fence, promote, demote,
	                stop_writes, resume_writes, write_in_flight, check_log};
	return c;
}

/* rejected expects that aha_open fails and that its text contains part. */
static void rejected(const aha_config *config, const char *part)
{
	aha_node node = 7;
	aha_buffer error = {0};
	CHECK(aha_open(config, &node, &error) == AHA_INVALID && node == 0);
	if (!strstr(error.data, part)) {
		fprintf(stderr, "%s\nlacks: %s\n", error.data, part);
		abort();
	}
	aha_free(&error);
	CHECK(error.data == NULL && error.size == 0);
	aha_free(&error);
	CHECK(aha_open(config, &node, NULL) == AHA_INVALID);
}

static void test_arguments(void)
{
	struct database db = {0};
	const char *settings = "AIONDB_HA_NODE_ID=9\n\nAIONDB_HA_CLUSTER_NODES=127.0.0.1:1,127.0.0.1:2\n"
	                       "AIONDB_HA_DATA_DIR=/nonexistent\nAIONDB_HA_AUTH_TOKEN=short\n";
	struct {
		aha_config known;
		void *added_later;
	} newer = {config_for(&db, settings), NULL};
	aha_config config = newer.known;

	rejected(NULL, "NULL");
	rejected(&config, "AIONDB_HA_NODE_ID: ");
	rejected(&config, "AIONDB_HA_AUTH_TOKEN: ");
	config.size = 0;
	rejected(&config, "sizeof(aha_config)");
	config.size = offsetof(aha_config, write_in_flight); /* an older program */
	rejected(&config, "AIONDB_HA_NODE_ID: ");
	newer.known.size = sizeof newer; /* a newer program */
	rejected(&newer.known, "AIONDB_HA_NODE_ID: ");
	newer.added_later = &db;
	rejected(&newer.known, "older than the program");
	config = config_for(&db, "AIONDB_HA_NODE_ID=1\nsecret");
	rejected(&config, "line 2");
	config = config_for(&db, "AIONDB_HA_ENABLED=false");
	rejected(&config, "AIONDB_HA_ENABLED");
	config = config_for(&db, "AIONDB_HA_NODE_ID=1\nAIONDB_HA_CLUSTER_NODES=127.0.0.1:1\nAIONDB_HA_DATA_DIR=/nonexistent\n"
	                         "AIONDB_HA_AUTH_TOKEN=0123456789abcdef0123456789abcdef\n");
	config.promote = NULL;
	rejected(&config, "promote");
	config.promote = promote;
	config.resume_writes = NULL;
	rejected(&config, "resume_writes");
	config.resume_writes = resume_writes;
	config.lease = (aha_lease *)((char *)&db.lease + 1);
	rejected(&config, "lease");

	CHECK(aha_interface() == AHA_INTERFACE);
	CHECK(aha_close(0, NULL) == AHA_CLOSED && aha_status(99, NULL) == AHA_CLOSED);
	CHECK(aha_acknowledging(99, 1) == AHA_CLOSED && aha_database_failed(99, 1, NULL) == AHA_CLOSED);
	CHECK(aha_propose(99, 0, NULL, 0, NULL) == AHA_CLOSED && aha_read(99, 0, AHA_KEYS, 0, NULL, 0, NULL) == AHA_CLOSED);
	CHECK(aha_events(99, 0, 0, NULL) == AHA_CLOSED && aha_switchover(99, 0, 0, NULL) == AHA_CLOSED);
	aha_free(NULL);
}

static struct database databases[NODES];
static aha_node nodes[NODES];
static int port;
static const char *dir;

static void *open_node(void *arg)
{
	int i = (int)(intptr_t)arg;
	char settings[1024];
	aha_buffer error = {0};
	snprintf(settings, sizeof settings,
	         "AIONDB_HA_NODE_ID=%d\nAIONDB_HA_CLUSTER_NODES=127.0.0.1:%d,127.0.0.1:%d,127.0.0.1:%d\n"
	         "AIONDB_HA_DATA_DIR=%s/%d\nAIONDB_HA_AUTH_TOKEN=0123456789abcdef0123456789abcdef\n",
	         i + 1, port, port + 1, port + 2, dir, i + 1);
	aha_config config = config_for(&databases[i], settings);
	if (aha_open(&config, &nodes[i], &error) != AHA_OK) {
		fprintf(stderr, "%s\n", error.data);
		abort();
	}
	return NULL;
}

/* primary waits until a node may act as primary, and returns it. */
static int primary(void)
{
	for (int ms = 0; ms < PATIENCE_S * 1000; ms++) {
		for (int i = 0; i < NODES; i++) {
			uint64_t epoch = __atomic_load_n(&databases[i].primary, __ATOMIC_SEQ_CST);
			if (epoch && aha_lease_check(&databases[i].lease, epoch) == AHA_OK)
				return i;
		}
		usleep(1000);
	}
	CHECK(!"there is a primary");
	return -1;
}

static int handled;

static void handler(int number)
{
	(void)number;
	__atomic_add_fetch(&handled, 1, __ATOMIC_SEQ_CST);
}

/* Signals to the process, and to each of its threads. */
static void *send_signals(void *arg)
{
	(void)arg;
	for (int i = 0; i < SIGNALS; i++) {
		kill(getpid(), SIGUSR1);
		if (i % 100 == 0)
			usleep(1000);
	}
	return NULL;
}

/* own_threads counts the threads that do not block SIGUSR1. */
static int own_threads(void)
{
	int own = 0, all = 0;
	DIR *tasks = opendir("/proc/self/task");
	for (struct dirent *task; (task = readdir(tasks));) {
		char path[300], line[300];
		unsigned long long blocked;
		snprintf(path, sizeof path, "/proc/self/task/%s/status", task->d_name);
		FILE *file = task->d_name[0] == '.' ? NULL : fopen(path, "r");
		if (!file)
			continue;
		while (fgets(line, sizeof line, file))
			if (sscanf(line, "SigBlk: %llx", &blocked) == 1) {
				all++;
				own += !(blocked >> (SIGUSR1 - 1) & 1);
			}
		fclose(file);
	}
	closedir(tasks);
	CHECK(all > 3);
	return own;
}

/* Three nodes switch over while the process gets signals. The handler has no stack of its own, which would
 * end the process if it ran on a thread of Go. */
static void test_signals_during_switchovers(void)
{
	pthread_t threads[NODES], sender;
	struct sigaction action = {.sa_handler = handler, .sa_flags = SA_RESTART};
	CHECK(sigaction(SIGUSR1, &action, NULL) == 0);
	for (int i = 0; i < NODES; i++)
		CHECK(pthread_create(&threads[i], NULL, open_node, (void *)(intptr_t)i) == 0);
	for (int i = 0; i < NODES; i++)
		pthread_join(threads[i], NULL);
	primary();
	CHECK(own_threads() == 1);
	CHECK(pthread_create(&sender, NULL, send_signals, NULL) == 0);
	for (int done = 0, tries = 0; done < SWITCHOVERS; tries++) {
		aha_buffer error = {0};
		int from = primary(), to = (from + 1) % NODES;
		int code = aha_switchover(nodes[from], 0, (uint64_t)to + 1, &error);
		if (code == AHA_OK) {
			done++;
			CHECK(__atomic_load_n(&databases[from].stopped, __ATOMIC_SEQ_CST) > 0);
		} else if (tries > 100) {
			fprintf(stderr, "switchover: %d %s\n", code, error.data);
			abort();
		} else {
			/* The target may not have caught up yet. Signals must not shorten the pause between tries. */
			for (struct timespec left = {0, 100000000}; nanosleep(&left, &left) != 0;) {}
		}
		aha_free(&error);
	}
	pthread_join(sender, NULL);
	CHECK(__atomic_load_n(&handled, __ATOMIC_SEQ_CST) > 0);
	for (int i = 0; i < NODES; i++) {
		aha_buffer error = {0};
		CHECK(aha_close(nodes[i], &error) == AHA_OK && error.size == 0);
		CHECK(databases[i].lease.epoch == 0 && databases[i].primary == 0);
		CHECK(aha_close(nodes[i], NULL) == AHA_CLOSED);
	}
	printf("%d switchovers during %d signals\n", SWITCHOVERS, SIGNALS);
}

/* A node fails, because its lease file is truncated. The program learns why, and opens the node again. */
static void test_failure(void)
{
	static struct database db;
	char lease[512], settings[1536];
	aha_node node;
	aha_buffer error = {0};
	snprintf(lease, sizeof lease, "%s/lease", dir);
	snprintf(settings, sizeof settings,
	         "AIONDB_HA_NODE_ID=1\nAIONDB_HA_CLUSTER_NODES=127.0.0.1:%d,127.0.0.1:%d\nAIONDB_HA_DATA_DIR=%s/failing\n"
	         "AIONDB_HA_AUTH_TOKEN=0123456789abcdef0123456789abcdef\nAIONDB_HA_LEASE_FILE=%s\n", port, port + 1, dir, lease);
	aha_config config = config_for(&db, settings);
	CHECK(aha_open(&config, &node, NULL) == AHA_OK);
	CHECK(aha_wait_for_failure(node, 0, &error) == AHA_OK && error.size == 0);
	CHECK(truncate(lease, 0) == 0);
	CHECK(aha_wait_for_failure(node, PATIENCE_S * 1000000000LL, &error) == AHA_FAILED && strstr(error.data, lease));
	aha_free(&error);
	CHECK(aha_read(node, 0, AHA_KEYS, 0, NULL, 0, &error) == AHA_CLOSED && strstr(error.data, lease));
	aha_free(&error);
	CHECK(aha_events(node, UINT64_MAX - 1, 1, NULL) == AHA_CLOSED);
	CHECK(aha_close(node, NULL) == AHA_FAILED && aha_wait_for_failure(node, 0, NULL) == AHA_CLOSED);
	CHECK(aha_open(&config, &node, NULL) == AHA_OK && aha_close(node, NULL) == AHA_OK);
}

int main(int argc, char **argv)
{
	if (argc != 3)
		return 2;
	dir = argv[1];
	port = atoi(argv[2]);
	test_arguments();
	test_signals_during_switchovers();
	test_failure();
	return 0;
}
