package postgres

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing/leasefile"
	"github.com/aiondb/aiondb-ha/internal/clock"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/protocol"
)

// buildGuard builds the module of the directory guard in dir, as its Makefile does for operators.
func buildGuard(t *testing.T, bin, dir string) string {
	t.Helper()
	config := filepath.Join(bin, "pg_config")
	headers, err := exec.Command(config, "--includedir-server").Output()
	if err == nil {
		_, err = os.Stat(filepath.Join(strings.TrimSpace(string(headers)), "postgres.h"))
	}
	if err != nil {
		t.Skipf("the headers of the PostgreSQL server are not installed, for example postgresql-server-dev-15: %v", err)
	}
	for _, name := range []string{"Makefile", "aiondb_guard.c"} {
		text, err := os.ReadFile(filepath.Join("guard", name))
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
	built, _ := filepath.Glob(filepath.Join(dir, guardName+"*.so")) // the pattern is valid
	if len(built) != 1 {
		t.Fatalf("the Makefile has built %q", built)
	}
	return built[0]
}

// TestGuard checks that a server answers clients only while the lease of its node is valid, and
// reports a commit only when a quorum has it.
func TestGuard(t *testing.T) {
	c := emptyCluster(t)
	guard := buildGuard(t, c.bin, c.dir)
	lease := filepath.Join(c.dir, "lease")
	node, _, err := leasefile.Create(lease, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Close() })
	db := c.open(1, func(cfg *Config) { cfg.Guard, cfg.LeaseFile = guard, lease })
	c.nodes = append(c.nodes, db)
	db.lock(c.within())
	check(t, db.store.create(c.within()))
	c.configure(1, "max_prepared_transactions = 5")
	db.unlock()

	const epoch = 3
	valid := clock.Boot() + time.Hour
	node.Publish(epoch, valid)
	if err := db.Fence(c.within(), epoch); err != nil {
		t.Fatal(err)
	}
	if err := db.Promote(c.within(), failover.Promotion{
		Epoch: epoch, Lineage: protocol.Lineage{{Epoch: epoch, End: protocol.MaxLSN}}, Quorum: c.quorum(),
	}); err != nil {
		t.Fatal(err)
	}
	c.must(1, "SET synchronous_commit = local; CREATE TABLE t (id int)")

	query := func(query string) error {
		conn, err := pgwire.Connect(c.within(), db.SocketDir(), db.server.port, AdminRole, "postgres",
			"synchronous_commit", "local")
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = conn.Query(c.within(), query)
		return err
	}
	if err := query("SELECT * FROM t"); err != nil {
		t.Errorf("a read during the lease: %v", err)
	}
	c.must(1, "SET synchronous_commit = local; CREATE UNLOGGED TABLE scratch (id int)")
	for _, name := range []string{"one", "two"} {
		c.must(1, "SET synchronous_commit = local; BEGIN; INSERT INTO t VALUES (3); PREPARE TRANSACTION '"+name+"'")
	}
	for _, q := range []string{"NOTIFY news", "INSERT INTO scratch VALUES (1)", "SELECT pg_current_xact_id()"} {
		c.must(1, "SET synchronous_commit = local; "+q) // the first look at the catalog may write WAL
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
				t.Errorf("%s: %s: %v", name, q, err)
			}
		}
	}
	node.Publish(epoch, valid)

	// There are no replicas, so this commit waits for its quorum in spite of the setting. Who
	// cancels that wait must not be told that it has succeeded.
	for _, q := range []string{"INSERT INTO t VALUES (2)", "COMMIT PREPARED 'one'", "ROLLBACK PREPARED 'two'",
		"BEGIN; INSERT INTO t VALUES (4); PREPARE TRANSACTION 'three'"} {
		answer := make(chan error, 1)
		go func() { answer <- query(q) }()
		c.untilAnswer(1, "SELECT bool_or(pg_cancel_backend(pid)) FROM pg_stat_activity WHERE wait_event = 'SyncRep' "+
			"AND backend_type = 'client backend'", "t")
		if err := <-answer; err == nil || errors.Is(err, context.DeadlineExceeded) || pgwire.Code(err) != "" {
			t.Errorf("%s, whose wait was cancelled: %v; want a closed connection", q, err)
		}
	}

	// A lease that is renewed late costs a pause: before a read, and between the quorum and the answer of a commit.
	answer := make(chan error, 1)
	awaitsRenewal := func(what string, stopExpiring func()) {
		c.until(what+" to wait for the lease", func() error {
			if len(answer) > 0 {
				t.Fatalf("%s has not waited for the lease: %v", what, <-answer)
			}
			if len(c.must(1, "SELECT pid FROM pg_stat_activity WHERE wait_event = 'Extension'")) == 0 {
				return errors.New("no session waits")
			}
			return nil
		})
		stopExpiring()
		node.Publish(epoch, valid)
		if err := <-answer; err != nil {
			t.Errorf("%s, with a lease that is renewed late: %v", what, err)
		}
	}
	stop := keepExpired(t, node, epoch)
	go func() { answer <- query("SELECT * FROM t") }()
	awaitsRenewal("a read", stop)

	go func() { answer <- query("INSERT INTO t VALUES (5)") }()
	c.untilAnswer(1, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' "+
		"AND backend_type = 'client backend'", "1")
	stop = keepExpired(t, node, epoch)
	c.nodes, c.history = append(c.nodes, c.open(2, nil)), protocol.History{{Epoch: epoch, NodeID: 1}}
	c.demote(2, epoch, 1)
	awaitsRenewal("a commit", stop)
}

// keepExpired publishes leases that have just expired, until stop.
func keepExpired(t *testing.T, node *leasefile.Writer, epoch protocol.Epoch) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	node.Publish(epoch, clock.Boot())
	var running sync.WaitGroup
	running.Go(func() {
		for sleep(ctx, 10*time.Millisecond) == nil {
			node.Publish(epoch, clock.Boot())
		}
	})
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return stop
}
