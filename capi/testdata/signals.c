/* Tests of what the library does to the signals of a program. `make test-c` runs them.
 *
 *     signals LIBRARY DIR PORT     uses PORT to PORT + 2 on 127.0.0.1
 *
 * Each test has a process of its own, and loads the library as the Rust crate does. They run without sanitizers,
 * which install their own handlers and alternate stacks. */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "aiondb_ha.h"

enum { SIGNALS = 2000, ROUNDS = 50, CALLERS = 8, PATIENCE_S = 60 };

static int report = STDERR_FILENO; /* where failures go */

#define CHECK(condition)                                                                \
	do {                                                                            \
		if (!(condition)) {                                                     \
			dprintf(report, "%s:%d: %s\n", __FILE__, __LINE__, #condition); \
			_exit(1);                                                       \
		}                                                                       \
	} while (0)

static const char *library_path;
static char dir[512];
static int port;
static void *library;

#define LIB(function) ((__typeof__(&function))dlsym(library, #function))

static void load(void) { CHECK(library = dlopen(library_path, RTLD_NOW)); }

static void await(sem_t *semaphore)
{
	while (sem_wait(semaphore) != 0) {}
}

/* The signals that the tests send. Go treats all but the first specially. */
#define AIMED {SIGUSR1, SIGCHLD, SIGPROF, SIGURG, SIGPIPE, SIGRTMIN}
enum { AIMED_COUNT = 6 };

static __thread uintptr_t stack_start, stack_end; /* both 0 on a thread of the library */
static sem_t handled;

static void note_stack(void)
{
	pthread_attr_t attributes;
	void *start;
	size_t size;
	CHECK(pthread_getattr_np(pthread_self(), &attributes) == 0);
	CHECK(pthread_attr_getstack(&attributes, &start, &size) == 0);
	pthread_attr_destroy(&attributes);
	stack_start = (uintptr_t)start;
	stack_end = stack_start + size;
}

static void handler(int number)
{
	bool handler_is_on_a_stack_of_the_program = (uintptr_t)&number >= stack_start && (uintptr_t)&number < stack_end;
	CHECK(handler_is_on_a_stack_of_the_program);
	sem_post(&handled);
}

/* install_handlers asks for neither SA_ONSTACK nor SA_RESTART. */
static void install_handlers(void)
{
	int aimed[] = AIMED;
	for (int i = 0; i < AIMED_COUNT; i++)
		CHECK(sigaction(aimed[i], &(struct sigaction){.sa_handler = handler}, NULL) == 0);
}

/* interrupt sends a signal to a thread, and waits for the handler. */
static void interrupt(pthread_t thread, int turn)
{
	int aimed[] = AIMED;
	CHECK(pthread_kill(thread, aimed[turn % AIMED_COUNT]) == 0);
	await(&handled);
}

static aha_node node;
static sem_t promoted;
static void (*_Atomic in_promote)(const aha_promotion *), (*_Atomic in_demote)(void), (*_Atomic in_log)(void);

static int position(void *ctx, aha_call *call, uint64_t *timeline, uint64_t *lsn)
{
	(void)ctx, (void)call;
	*timeline = *lsn = 0;
	return AHA_OK;
}

static int fence(void *ctx, aha_call *call, uint64_t epoch)
{
	(void)ctx, (void)call, (void)epoch;
	return AHA_OK;
}

static int promote(void *ctx, aha_call *call, const aha_promotion *p)
{
	(void)ctx, (void)call;
	if (in_promote)
		in_promote(p);
	sem_post(&promoted);
	return AHA_OK;
}

static int demote(void *ctx, aha_call *call, const aha_demotion *d)
{
	(void)ctx, (void)call, (void)d;
	if (in_demote)
		in_demote();
	return AHA_OK;
}

static void log_line(void *ctx, int level, const char *text, size_t size)
{
	(void)ctx, (void)level, (void)text, (void)size;
	if (in_log)
		in_log();
}

/* open_primary opens the only node of a cluster, and waits for its promotion. */
static void open_primary(void)
{
	static aha_lease lease;
	char settings[1024];
	snprintf(settings, sizeof settings,
	         "AIONDB_HA_NODE_ID=1\nAIONDB_HA_CLUSTER_NODES=127.0.0.1:%d\nAIONDB_HA_DATA_DIR=%s\n"
	         "AIONDB_HA_AUTH_TOKEN=0123456789abcdef0123456789abcdef\n", port, dir);
	aha_config config = {sizeof config, settings, strlen(settings), NULL, &lease, position, fence, promote, demote,
	                     .log = log_line};
	CHECK(LIB(aha_open)(&config, &node, NULL) == AHA_OK);
	await(&promoted);
}

static void call_every_function(void)
{
	static const char put[] = "{\"KvWrite\":{\"key\":[107],\"value\":[118]}}";
	aha_buffer answer;
	CHECK(LIB(aha_interface)() == AHA_INTERFACE);
	CHECK(LIB(aha_open)(NULL, NULL, NULL) == AHA_INVALID && LIB(aha_close)(0, NULL) == AHA_CLOSED);
	CHECK(LIB(aha_acknowledging)(node, 0) == AHA_OK && LIB(aha_database_failed)(node, 0, "") == AHA_OK);
	CHECK(LIB(aha_propose)(node, 0, put, 1, NULL) == AHA_INVALID);
	CHECK(LIB(aha_propose_if)(node, 0, put, 1, 0, NULL) == AHA_INVALID);
	CHECK(LIB(aha_read)(node, 0, AHA_KEYS, 1, NULL, 0, NULL) == AHA_OK);
	CHECK(LIB(aha_events)(node, 0, 0, NULL) == AHA_OK && LIB(aha_switchover)(0, 0, 0, NULL) == AHA_CLOSED);
	CHECK(LIB(aha_status)(node, &answer) == AHA_OK && answer.data[0] == '{');
	LIB(aha_free)(&answer);
	LIB(aha_aiondb_enter)(); /* HA is off */
}

static atomic_int rounds;
static atomic_bool enough;
static sem_t started;

static void *keep_calling(void *arg)
{
	note_stack();
	sem_post(&started);
	for (; !enough; rounds++)
		call_every_function();
	return arg;
}

/* Signals hit threads that do nothing but call the library. */
static void test_signals_during_calls(void)
{
	pthread_t callers[CALLERS];
	load();
	open_primary();
	install_handlers();
	for (int i = 0; i < CALLERS; i++) {
		CHECK(pthread_create(&callers[i], NULL, keep_calling, NULL) == 0);
		await(&started);
	}
	for (int i = 0; i < SIGNALS || rounds < ROUNDS * CALLERS; i++)
		interrupt(callers[i % CALLERS], i / CALLERS);
	enough = true;
	for (int i = 0; i < CALLERS; i++)
		pthread_join(callers[i], NULL);
}

static pthread_t main_thread;
static atomic_bool interrupted;

static void interrupt_main_thread(void)
{
	for (int i = 0; i < AIMED_COUNT; i++)
		interrupt(main_thread, i);
	interrupted = true;
}

/* aha_close waits for demote, which waits for handlers on the thread in aha_close. */
static void test_handlers_run_while_a_call_blocks(void)
{
	install_handlers();
	load();
	open_primary();
	in_demote = interrupt_main_thread;
	CHECK(LIB(aha_close)(node, NULL) == AHA_OK && interrupted);
}

static void *close_and_end(void *arg)
{
	await(&started);
	CHECK(LIB(aha_close)(node, NULL) == AHA_OK);
	enough = true;
	pthread_testcancel();
	return arg;
}

static pthread_t closer;

static void cancel_closer(void) { pthread_cancel(closer); }

static void test_cancellation_waits_for_the_call(void)
{
	void *result;
	load();
	open_primary();
	CHECK(pthread_create(&closer, NULL, close_and_end, NULL) == 0);
	in_demote = cancel_closer;
	sem_post(&started);
	CHECK(pthread_join(closer, &result) == 0 && result == PTHREAD_CANCELED && enough);
}

/* blocked_by returns the mask of a thread, with bit N - 1 for signal N. A thread that has ended blocks all. */
static uint64_t blocked_by(int thread)
{
	char line[300];
	unsigned long long blocked = ~0ull;
	snprintf(line, sizeof line, "/proc/self/task/%d/status", thread);
	FILE *file = fopen(line, "r");
	while (file && fgets(line, sizeof line, file) && sscanf(line, "SigBlk: %llx", &blocked) != 1) {}
	if (file)
		fclose(file);
	return blocked;
}

static uint64_t bit(int number) { return 1ull << (number - 1); }

static sigset_t aimed_set(void)
{
	int aimed[] = AIMED;
	sigset_t set;
	sigemptyset(&set);
	for (int i = 0; i < AIMED_COUNT; i++)
		sigaddset(&set, aimed[i]);
	return set;
}

static void test_mask_stack_and_actions_stay(void)
{
	int aimed[] = AIMED;
	sigset_t set = aimed_set();
	stack_t stack;
	install_handlers();
	pthread_sigmask(SIG_SETMASK, &set, NULL);
	uint64_t mask = blocked_by(gettid());
	load();
	CHECK(blocked_by(gettid()) == mask);
	open_primary();
	call_every_function();
	CHECK(blocked_by(gettid()) == mask);
	CHECK(sigaltstack(NULL, &stack) == 0 && stack.ss_flags == SS_DISABLE);
	for (int i = 0; i < AIMED_COUNT; i++) {
		struct sigaction action;
		CHECK(sigaction(aimed[i], NULL, &action) == 0);
		CHECK(action.sa_handler == handler && !(action.sa_flags & (SA_ONSTACK | SA_RESTART)));
	}
}

static void check_thread_of_library(void)
{
	int aimed[] = AIMED;
	CHECK(stack_end == 0);
	for (int i = 0; i < AIMED_COUNT; i++)
		CHECK(blocked_by(gettid()) & bit(aimed[i]));
}

/* aim_at_other_threads sends signals to the threads of the library, on which the handler fails. */
static void aim_at_other_threads(void)
{
	int aimed[] = AIMED, threads = 0;
	DIR *tasks = opendir("/proc/self/task");
	for (struct dirent *task; (task = readdir(tasks));) {
		int thread = atoi(task->d_name);
		if (thread == 0 || thread == gettid() || thread == getpid())
			continue;
		threads++;
		for (int i = 0; i < AIMED_COUNT; i++)
			tgkill(getpid(), thread, aimed[i]);
	}
	closedir(tasks);
	CHECK(threads > 2);
}

/* Signals for the process stay pending while the program blocks them. */
static void test_threads_of_the_library_take_no_signal(void)
{
	int aimed[] = AIMED;
	sigset_t set = aimed_set();
	load();
	install_handlers();
	in_log = in_demote = check_thread_of_library;
	open_primary();
	aim_at_other_threads();
	pthread_sigmask(SIG_BLOCK, &set, NULL);
	for (int i = 0; i < AIMED_COUNT; i++)
		CHECK(kill(getpid(), aimed[i]) == 0);
	CHECK(LIB(aha_close)(node, NULL) == AHA_OK);
	for (int i = 0; i < AIMED_COUNT; i++)
		CHECK(sigtimedwait(&set, NULL, &(struct timespec){0}) > 0);
}

static atomic_int promoting_thread;

static void *keep_interrupting(void *thread)
{
	for (int i = 0; i < SIGNALS; i++)
		interrupt(*(pthread_t *)thread, i);
	enough = true;
	return NULL;
}

static void unblock_and_call(const aha_promotion *p)
{
	pthread_t self = pthread_self(), sender;
	sigset_t set = aimed_set();
	note_stack();
	pthread_sigmask(SIG_UNBLOCK, &set, NULL);
	CHECK(pthread_create(&sender, NULL, keep_interrupting, &self) == 0);
	while (!enough)
		CHECK(LIB(aha_acknowledging)(p->node, p->epoch) == AHA_OK);
	pthread_join(sender, NULL);
	promoting_thread = gettid();
}

/* A callback may unblock signals and call the library. Its thread blocks them again afterwards. */
static void test_callback_that_unblocks(void)
{
	int aimed[] = AIMED;
	load();
	install_handlers();
	in_promote = unblock_and_call;
	open_primary();
	CHECK(LIB(aha_close)(node, NULL) == AHA_OK);
	for (int i = 0; i < AIMED_COUNT; i++)
		CHECK(blocked_by(promoting_thread) & bit(aimed[i]));
}

static volatile char *guarded;
static atomic_int faults;

static void open_guarded(int number, siginfo_t *info, void *context)
{
	(void)number, (void)context;
	CHECK(info->si_addr == guarded && mprotect(info->si_addr, 1, PROT_WRITE) == 0);
	faults++;
}

static void cause_fault(const aha_promotion *p)
{
	(void)p;
	guarded = mmap(NULL, 1, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
	*guarded = 1;
}

static void test_faults_reach_the_handler(void)
{
	struct sigaction action = {.sa_sigaction = open_guarded, .sa_flags = SA_SIGINFO};
	CHECK(sigaction(SIGSEGV, &action, NULL) == 0);
	load();
	in_promote = cause_fault;
	open_primary();
	cause_fault(NULL);
	CHECK(faults == 2);
}

static void test_fault_without_a_handler(void)
{
	setrlimit(RLIMIT_CORE, &(struct rlimit){0});
	load();
	open_primary();
	cause_fault(NULL);
}

static void terminate_and_hang(void)
{
	kill(getpid(), SIGTERM);
	await(&started);
}

static void test_default_action_while_a_call_blocks(void)
{
	load();
	open_primary();
	in_demote = terminate_and_hang;
	LIB(aha_close)(node, NULL);
}

/* The role command reports through a pipe which signals it blocks. */
static const char role_command[] = "#!/bin/sh\n"
                                   "[ $1 != stopped ] || exit 0\n"
                                   "while read -r name value; do\n"
                                   "	[ $name != SigBlk: ] || echo $value >\"$SIGNALS_DIR/told\"\n"
                                   "done </proc/self/status\n";

/* await_line waits until the node prints a line that contains text. */
static void await_line(const char *text)
{
	static FILE *output;
	char line[4096];
	if (!output)
		CHECK(output = fopen("output", "r"));
	do
		CHECK(fgets(line, sizeof line, output));
	while (!strstr(line, text));
}

static void *watch_standby(void *arg)
{
	unsigned long long blocked_by_role_command;
	FILE *told = fopen("told", "r");
	CHECK(told && fscanf(told, "%llx", &blocked_by_role_command) == 1 && blocked_by_role_command == 0);
	CHECK(blocked_by(getpid()) == (bit(SIGTERM) | bit(SIGINT)));
	interrupt_main_thread();
	await_line("ready");
	aim_at_other_threads();
	kill(getpid(), SIGHUP);
	await_line("reload");
	kill(getpid(), SIGTERM);
	return arg;
}

/* standby is the main function of a server whose peers never start. aha_aiondb_enter runs it a second time. */
static int standby(int argc)
{
	pthread_t watcher;
	int parent_death_signal;
	CHECK(prctl(PR_GET_PDEATHSIG, &parent_death_signal) == 0 && parent_death_signal == SIGKILL);
	load();
	install_handlers();
	if (argc > 1) {
		sigset_t all, own;
		sigfillset(&all);
		pthread_sigmask(SIG_SETMASK, &all, &own);
		CHECK(pthread_create(&watcher, NULL, watch_standby, NULL) == 0);
		pthread_sigmask(SIG_SETMASK, &own, NULL);
	}
	LIB(aha_aiondb_enter)();
	return 1;
}

static void set_number(const char *name, int value)
{
	char text[20];
	snprintf(text, sizeof text, "%d", value);
	setenv(name, text, 1);
}

static void test_aiondb_standby(void)
{
	char nodes[100];
	CHECK(mkdir(dir, 0700) == 0 && chdir(dir) == 0 && mkfifo("told", 0600) == 0);
	int script = open("role", O_WRONLY | O_CREAT, 0700);
	CHECK(write(script, role_command, strlen(role_command)) > 0 && close(script) == 0);
	CHECK(mkfifo("output", 0600) == 0);
	int output = open("output", O_RDWR);
	CHECK((report = dup(STDERR_FILENO)) >= 0 && dup2(output, STDOUT_FILENO) >= 0 && dup2(output, STDERR_FILENO) >= 0);
	set_number("SIGNALS_REPORT", report);
	snprintf(nodes, sizeof nodes, "127.0.0.1:%d,127.0.0.1:%d,127.0.0.1:%d", port, port + 1, port + 2);
	set_number("SIGNALS_STANDBY", getpid());
	setenv("SIGNALS_LIBRARY", library_path, 1);
	setenv("SIGNALS_DIR", dir, 1);
	setenv("AIONDB_HA_ENABLED", "true", 1);
	setenv("AIONDB_HA_NODE_ID", "1", 1);
	setenv("AIONDB_HA_CLUSTER_NODES", nodes, 1);
	setenv("AIONDB_HA_AUTH_TOKEN", "0123456789abcdef0123456789abcdef", 1);
	setenv("AIONDB_HA_API_ADDR", "127.0.0.1:0", 1);
	setenv("AIONDB_HA_ROLE_COMMAND", "./role", 1);
	setenv("AIONDB_PGWIRE_LISTEN_ADDR", "127.0.0.1:0", 1);
	setenv("AIONDB_ALLOW_UNENCRYPTED_STORAGE", "true", 1);
	execl("/proc/self/exe", "signals", NULL);
	CHECK(!"exec has failed");
}

static const struct {
	const char *name;
	void (*run)(void);
	int ends_by; /* a signal; 0: exit status 0 */
} tests[] = {
	{"signals during calls", test_signals_during_calls, 0},
	{"handlers run while a call blocks", test_handlers_run_while_a_call_blocks, 0},
	{"default action while a call blocks", test_default_action_while_a_call_blocks, SIGTERM},
	{"cancellation waits for the call", test_cancellation_waits_for_the_call, 0},
	{"mask, stack and actions stay", test_mask_stack_and_actions_stay, 0},
	{"threads of the library take no signal", test_threads_of_the_library_take_no_signal, 0},
	{"callback that unblocks", test_callback_that_unblocks, 0},
	{"faults reach the handler", test_faults_reach_the_handler, 0},
	{"fault without a handler", test_fault_without_a_handler, SIGSEGV},
	{"standby of AionDB", test_aiondb_standby, 0},
};

/* wait_at_most returns the status of a child, which it kills after PATIENCE_S. */
static int wait_at_most(pid_t child, const sigset_t *child_signal)
{
	int status;
	while (waitpid(child, &status, WNOHANG) == 0)
		if (sigtimedwait(child_signal, NULL, &(struct timespec){.tv_sec = PATIENCE_S}) < 0)
			kill(child, SIGKILL);
	return status;
}

int main(int argc, char **argv)
{
	int failed = 0, count = sizeof tests / sizeof *tests;
	sigset_t child_signal;
	main_thread = pthread_self();
	note_stack();
	sem_init(&handled, 0, 0);
	sem_init(&promoted, 0, 0);
	sem_init(&started, 0, 0);
	if (getenv("SIGNALS_STANDBY")) { /* a node that starts this program as its server gets a failure */
		library_path = getenv("SIGNALS_LIBRARY");
		report = atoi(getenv("SIGNALS_REPORT"));
		return atoi(getenv("SIGNALS_STANDBY")) == getpid() ? standby(argc) : 1;
	}
	if (argc != 4)
		return 2;
	CHECK((library_path = realpath(argv[1], NULL)) && mkdir(argv[2], 0700) == 0);
	port = atoi(argv[3]);
	sigemptyset(&child_signal);
	sigaddset(&child_signal, SIGCHLD);
	sigprocmask(SIG_SETMASK, &child_signal, NULL);
	for (int i = 0; i < count; i++) {
		snprintf(dir, sizeof dir, "%s/%d", realpath(argv[2], NULL), i);
		pid_t child = fork();
		CHECK(child >= 0);
		if (child == 0) {
			prctl(PR_SET_PDEATHSIG, SIGKILL);
			sigprocmask(SIG_UNBLOCK, &child_signal, NULL);
			tests[i].run();
			_exit(0);
		}
		int status = wait_at_most(child, &child_signal);
		if (tests[i].ends_by ? !WIFSIGNALED(status) || WTERMSIG(status) != tests[i].ends_by : status != 0) {
			fprintf(stderr, "FAILED: %s (wait status %#x)\n", tests[i].name, status);
			failed++;
		}
	}
	printf("%d of %d tests of signals passed\n", count - failed, count);
	return failed != 0;
}
