package postgres

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
)

const anyway = "aiondb_guard.read_anyway"

// dump runs pg_dump on node 1, and returns all that it has printed.
func (g guarded) dump(options string) (string, error) {
	s := g.nodes[0].server
	cmd := s.Programs().Command(g.within(), "pg_dump", "-d", session.Conninfo("host", s.Dir, "port",
		strconv.Itoa(s.Port), "user", AdminRole, "dbname", "postgres"))
	cmd.Env = append(cmd.Env, "PGOPTIONS="+options)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// wantOnlyDumpAnyway checks that a dump fails with the way out, and that this way works.
func (g guarded) wantOnlyDumpAnyway(row string) {
	g.t.Helper()
	const options = "-c " + anyway + "=on"
	if out, err := g.dump(""); err == nil || !strings.Contains(out, options) {
		g.t.Errorf("a dump: %v: %s", err, out)
	}
	if out, err := g.dump(options); err != nil || !strings.Contains(out, "\n"+row+"\n") {
		g.t.Errorf("a dump anyway: %v: %s", err, out)
	}
}

func (g guarded) depose() {
	g.t.Helper()
	g.lease.Publish(0, 0)
	check(g.t, g.nodes[0].Demote(g.within(), failover.Demotion{Epoch: guardedEpoch}))
	g.untilAnswer(1, "SELECT pg_is_in_recovery()", "t")
}

func TestGuardOfAFormerPrimary(t *testing.T) {
	c := newGuarded(t)
	c.addReplica()
	c.nodes = append(c.nodes, c.open(3, nil))
	c.demote(3, guardedEpoch, 1)
	c.must(1, "CREATE ROLE app LOGIN; CREATE SEQUENCE s; INSERT INTO t VALUES (1)")
	check(t, c.ask("SELECT * FROM t")) // the first read waits for the quorum
	c.untilRows(2, "1")
	c.untilRows(3, "1")
	c.untilConfirmed()
	for _, db := range c.nodes[1:] {
		check(t, db.Fence(c.within(), guardedEpoch+1))
	}
	lost := c.must(1, "SET synchronous_commit = local; INSERT INTO t VALUES (4242); CREATE ROLE lost; CREATE TABLE u (); "+
		"SELECT pg_current_xact_id()")[0][0]

	t.Log("a primary without a lease, as while failover is paused")
	answer := c.waiting("INSERT INTO t VALUES (5)", "SyncRep")
	c.lease.Publish(0, 0)
	c.guard.Close(nil)
	if err := <-answer; err == nil || errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("a commit that waits when the lease ends: %v; want a closed connection", err)
	}
	c.wantOnlyDumpAnyway("4242")
	if err := c.ask("SELECT pg_current_xact_id()", anyway, "on"); !isCode(err, pgwire.ReadOnly) {
		t.Errorf("a commit of a session that reads anyway: %v", err)
	}
	c.untilWarning(1, anyway)

	withholds := func() {
		t.Helper()
		for _, q := range []string{"SELECT * FROM t", "COPY t TO STDOUT", "SELECT FROM pg_roles WHERE rolname = 'lost'",
			"SELECT pg_xact_status('" + lost + "')", "SELECT to_regclass('u')", "SELECT 'u'::regclass",
			"DO 'BEGIN PERFORM FROM t; END'", "BEGIN; DECLARE k CURSOR FOR SELECT * FROM t; FETCH ALL k"} {
			if err := c.ask(q); !isCode(err, pgwire.ReadOnly) {
				t.Fatalf("%s: %v", q, err)
			}
		}
		check(t, c.ask("SHOW transaction_read_only; SELECT pg_catalog.pg_is_in_recovery(), 1 + length(version())"))
		c.untilWarning(1, anyway)
	}
	t.Log("as a replica")
	c.depose()
	withholds()
	c.wantOnlyDumpAnyway("4242")
	if err := c.ask("SET ROLE app; SET " + anyway + " = on"); !isCode(err, "42501") {
		t.Errorf("an ordinary role reads anyway: %v", err)
	}

	t.Log("after a restart of its node")
	cfg := c.nodes[0].server.Home
	check(t, c.nodes[0].Close())
	c.nodes[0] = c.open(1, func(next *Config) { next.Guard, next.LeaseFile = cfg.Guard, cfg.LeaseFile })
	c.depose()
	withholds()

	t.Log("when it follows a primary")
	next := c.elect(guardedEpoch+1, 2, 3)
	c.demote(1, guardedEpoch+1, next)
	c.until("a read", func() error {
		err := c.ask("DO 'BEGIN ASSERT (SELECT count(*) FROM t) = 1; END'")
		if isCode(err, "P0004") {
			t.Fatal("the lost row is shown")
		}
		return err
	})
	c.untilFault(1, "")
}

// untilConfirmed waits until node 1 has recorded that a quorum has all its commits.
func (g guarded) untilConfirmed() {
	g.t.Helper()
	db := g.nodes[0]
	g.until("the record of the confirmed commits", func() error {
		var led data.Mark
		end, err := db.store.WAL.End()
		err = errors.Join(err, db.server.Load(data.LedFile, &led))
		if err == nil && !db.store.WAL.NoCommitAfter(led.Confirmed, end) {
			err = errors.New("a commit follows")
		}
		return err
	})
}

// The last primary of a cluster can be read as before if it has nothing to hide.
func TestGuardOfAFormerPrimaryWithOnlyConfirmedCommits(t *testing.T) {
	c := newGuarded(t)
	c.configure(1, "autovacuum = off")
	c.addReplica()
	check(t, c.ask("INSERT INTO t VALUES (1)"))
	c.untilConfirmed()
	check(t, c.nodes[1].Fence(c.within(), guardedEpoch+1))
	c.must(1, "CHECKPOINT") // WAL without a commit
	c.depose()
	c.until("a read", func() error { return c.ask("SELECT * FROM t") })
}
