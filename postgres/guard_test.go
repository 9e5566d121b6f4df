package postgres

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fencing/leasefile"
	"github.com/aiondb/aiondb-ha/internal/clock"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/protocol"
)

// buildGuard builds the module of the directory guard in dir, as its Makefile does for operators.
// AIONDB_TEST_GUARD_BIN names another minor version, with whose headers it is built. Headers in dir come first.
func buildGuard(t *testing.T, bin, dir string) string {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("aiondb_guard works only on Linux")
	}
	config := filepath.Join(cmp.Or(os.Getenv("AIONDB_TEST_GUARD_BIN"), bin), "pg_config")
	headers, err := exec.Command(config, "--includedir-server").Output()
	if err == nil {
		_, err = os.Stat(filepath.Join(strings.TrimSpace(string(headers)), "postgres.h"))
	}
	if err != nil {
		t.Skipf("the headers of the PostgreSQL server are not installed, for example postgresql-server-dev-15: %v", err)
	}
	for _, name := range []string{"Makefile", "aiondb_guard.c", "session.h"} {
		text, err := os.ReadFile(cmp.Or(os.Getenv("MUTANT_OF_"+name), filepath.Join("guard", name)))
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), text, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	build := exec.Command("make", "-C", dir, "PG_CONFIG="+config, "COPT=-Werror")
	if cc, _ := exec.Command(config, "--cc").Output(); strings.Contains(string(cc), "conda") {
		// These builds name a compiler and a header that only their build machine has.
		os.WriteFile(filepath.Join(dir, "xlocale.h"), nil, 0o600)
		build.Args = append(build.Args, "CC=cc", "CFLAGS=-O2 -fPIC -Wall -Werror")
	}
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the guard: %v\n%s", err, out)
	}
	built, _ := filepath.Glob(filepath.Join(dir, process.GuardName+"*.so")) // the pattern is valid
	if len(built) != 1 {
		t.Fatalf("the Makefile has built %q", built)
	}
	return built[0]
}

const guardedEpoch = 3

// guarded is a cluster whose primary, node 1, has the guard.
type guarded struct {
	*cluster
	lease *leasefile.Writer
	valid time.Duration // a deadline that no test reaches
}

// newGuarded returns a primary with the empty table t, and no replica.
func newGuarded(t *testing.T) guarded {
	c := emptyCluster(t)
	guard, file := buildGuard(t, c.bin, c.dir), filepath.Join(c.dir, "lease")
	lease, _, err := leasefile.Create(file, time.Minute)
	check(t, err)
	t.Cleanup(func() { _ = lease.Close() })
	db := c.open(1, func(cfg *Config) { cfg.Guard, cfg.LeaseFile = guard, file })
	c.nodes = append(c.nodes, db)
	check(t, db.role.Lock(c.within()))
	func() {
		defer db.role.Unlock() // after a failure, Close needs the lock
		check(t, db.store.Create(c.within()))
		c.configure(1, "max_prepared_transactions = 5")
	}()

	g := guarded{c, lease, clock.Boot() + time.Hour}
	lease.Publish(guardedEpoch, g.valid)
	c.guard = fencing.NewGuard(clock.Boot)
	check(t, c.guard.Open(guardedEpoch))
	c.promote(guardedEpoch, 1)
	c.must(1, "SET synchronous_commit = local; CREATE TABLE t (id int PRIMARY KEY)")
	return g
}

// addReplica starts node 2, which completes the quorum.
func (g guarded) addReplica() {
	g.nodes = append(g.nodes, g.open(2, nil))
	g.demote(2, guardedEpoch, 1)
	g.untilAnswer(1, "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'", "1")
}

// loseQuorum keeps new WAL from the replica.
func (g guarded) loseQuorum() (resume func()) { return g.suspend(1, "backend_type = 'walsender'") }

// ask runs a query in a new session of a client that does not want to wait for replicas.
func (g guarded) ask(query string, settings ...string) error {
	db := g.nodes[0]
	conn, err := pgwire.Connect(g.within(), db.SocketDir(), db.server.Port, AdminRole, "postgres",
		append(settings, "synchronous_commit", "local")...)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	_, err = conn.Query(g.within(), query)
	return err
}

// waiting starts a query, and returns when it has a wait event.
func (g guarded) waiting(query, event string) <-chan error {
	g.t.Helper()
	answer := make(chan error, 1)
	go func() { answer <- g.ask(query) }()
	g.untilWait(query, event, answer)
	return answer
}

func (g guarded) untilWait(query, event string, answer <-chan error) {
	g.t.Helper()
	g.until(query+" to wait for "+event, func() error {
		if len(answer) > 0 {
			g.t.Fatalf("%s has not waited for %s: %v", query, event, <-answer)
		}
		if len(g.must(1, "SELECT FROM pg_stat_activity WHERE wait_event = '"+event+"' AND query = $$"+query+"$$")) == 0 {
			return errors.New("no session waits")
		}
		return nil
	})
}

// cancel ends the wait of a commit. Its client must not be told that it has succeeded.
func (g guarded) cancel(query string, answer <-chan error) {
	g.t.Helper()
	g.must(1, "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query = $$"+query+"$$")
	if err := <-answer; err == nil || errors.Is(err, context.DeadlineExceeded) || pgwire.Code(err) != "" {
		g.t.Errorf("%s, whose wait was cancelled: %v; want a closed connection", query, err)
	}
}

// TestGuard checks that a server answers clients only while the lease of its node is valid, and
// reports a commit only when a quorum has it.
func TestGuard(t *testing.T) {
	const epoch = guardedEpoch
	c := newGuarded(t)
	node, valid, query := c.lease, c.valid, c.ask
	c.addReplica()
	check(t, query("SELECT * FROM t"))
	resume := c.loseQuorum()
	if err := query("SELECT * FROM t"); err != nil {
		t.Errorf("a read during the lease: %v", err)
	}
	c.must(1, "SET synchronous_commit = local; CREATE UNLOGGED TABLE scratch (id int)")
	for _, name := range []string{"one", "two"} {
		c.must(1, "SET synchronous_commit = local; BEGIN; INSERT INTO t VALUES (hashtext('"+name+"')); "+
			"PREPARE TRANSACTION '"+name+"'")
	}
	for _, q := range []string{"NOTIFY news", "INSERT INTO scratch VALUES (1)", "SELECT pg_current_xact_id()"} {
		// The first look at the catalog after a checkpoint writes WAL for hint bits, and PostgreSQL then waits. So a
		// first run sets them, which it can do only when the last asynchronous commit is flushed.
		c.must(1, "CHECKPOINT")
		c.must(1, "SET synchronous_commit = local; "+q)
		c.must(1, "CHECKPOINT") // like that of the promotion, which may come at any time
		if err := query(q); err != nil {
			t.Errorf("%s, for which PostgreSQL waits for no replica: %v", q, err)
		}
	}
	for name, publish := range map[string]func(){
		"an expired lease":         func() { node.Publish(epoch, clock.Boot()) },
		"no lease":                 func() { node.Publish(0, 0) },
		"a lease of another epoch": func() { node.Publish(epoch+1, valid) },
	} {
		publish()
		for _, q := range []string{"SELECT * FROM t", "INSERT INTO t VALUES (1)", "CREATE TABLE u ()",
			"COPY t TO STDOUT", "BEGIN; DECLARE k CURSOR FOR SELECT * FROM t; FETCH ALL k", "COMMIT PREPARED 'one'"} {
			if err := query(q); !isCode(err, pgwire.ReadOnly) {
				t.Fatalf("%s: %s: %v", name, q, err)
			}
		}
	}
	node.Publish(epoch, valid)

	// These commits wait for their quorum in spite of the setting.
	for _, q := range []string{"INSERT INTO t VALUES (2)", "COMMIT PREPARED 'one'", "ROLLBACK PREPARED 'two'",
		"BEGIN; INSERT INTO t VALUES (4); PREPARE TRANSACTION 'three'"} {
		c.cancel(q, c.waiting(q, "SyncRep"))
		resume()
		check(t, query("SELECT * FROM t"))
		resume = c.loseQuorum()
	}

	// A lease that is renewed late costs a pause: before a read, and between the quorum and the answer of a commit.
	renew := func(what string, answer <-chan error, stopExpiring func()) {
		stopExpiring()
		node.Publish(epoch, valid)
		if err := <-answer; err != nil {
			t.Errorf("%s, with a lease that is renewed late: %v", what, err)
		}
	}
	stop := keepExpired(t, node, epoch)
	renew("a read", c.waiting("SELECT * FROM t", "Extension"), stop)

	const commit = "INSERT INTO t VALUES (5)"
	answer := c.waiting(commit, "SyncRep")
	stop = keepExpired(t, node, epoch)
	resume()
	c.untilWait(commit, "Extension", answer)
	renew("a commit", answer, stop)
}

// A failover can drop a commit that no quorum has, so no client may learn of it.
func TestGuardHidesCommitsWithoutQuorum(t *testing.T) {
	c := newGuarded(t)
	hiddenUntil := func(quorum func(), more ...<-chan error) {
		t.Helper()
		for _, q := range []string{"SELECT * FROM t", "COPY t TO STDOUT",
			"CREATE TABLE IF NOT EXISTS t ()", "UPDATE t SET id = 0 WHERE id < 0", "DO 'BEGIN PERFORM FROM t; END'",
			"SELECT pg_xact_status('3')"} {
			more = append(more, c.waiting(q, "Extension"))
		}
		if err := c.ask("SELECT 1 / (id - id) FROM t", "statement_timeout", "50"); !isCode(err, "57014") {
			t.Errorf("a read with a timeout: %v", err)
		}
		check(t, c.ask("SET work_mem = '1MB'; SELECT FROM pg_stat_replication, pg_stat_activity, pg_replication_slots"))
		check(t, c.ask("ALTER SYSTEM RESET work_mem"))
		quorum()
		for _, answer := range more {
			check(t, <-answer)
		}
	}

	t.Log("after a promotion")
	c.must(1, "SET synchronous_commit = local; INSERT INTO t VALUES (1)")
	answer := c.waiting("SELECT count(*) FROM t", "Extension")
	c.lease.Publish(0, 0)
	if err := <-answer; !isCode(err, pgwire.ReadOnly) {
		t.Fatalf("a read that waits when the lease ends: %v", err)
	}
	c.lease.Publish(guardedEpoch, c.valid)
	hiddenUntil(c.addReplica)

	t.Log("after a cancelled commit")
	resume := c.loseQuorum()
	const first, retry = "INSERT INTO t VALUES (2)", "INSERT INTO t VALUES (2) ON CONFLICT DO NOTHING"
	answer = c.waiting(first, "SyncRep")
	retried := c.waiting(retry, "transactionid")
	c.cancel(first, answer)
	c.untilWait(retry, "Extension", retried)
	hiddenUntil(resume, retried)

	t.Log("after a restart with a replica that has everything")
	check(t, c.nodes[0].StopWrites(c.within()))
	c.nodes[0].ResumeWrites()
	check(t, c.ask("SELECT * FROM t"))

	t.Log("after a restart that has ended the wait of a commit")
	check(t, c.nodes[1].Close())
	c.nodes = c.nodes[:1]
	answer = c.waiting("INSERT INTO t VALUES (3)", "SyncRep")
	check(t, c.nodes[0].StopWrites(c.within()))
	if <-answer == nil {
		t.Error("a commit without a quorum has succeeded")
	}
	c.nodes[0].ResumeWrites()
	hiddenUntil(c.addReplica)
}

// keepExpired publishes leases that have just expired, until stop.
func keepExpired(t *testing.T, node *leasefile.Writer, epoch protocol.Epoch) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	node.Publish(epoch, clock.Boot())
	var running sync.WaitGroup
	running.Go(func() {
		for role.Sleep(ctx, 10*time.Millisecond) == nil {
			node.Publish(epoch, clock.Boot())
		}
	})
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return stop
}
