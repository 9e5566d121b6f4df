package postgres

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/health"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A failover works although the nodes have no session, cannot get one, and the configuration is against them.
func TestFailoverWithoutSQL(t *testing.T) {
	c := workingCluster(t, "default_transaction_isolation = serializable\nmax_standby_streaming_delay = -1\n"+
		"recovery_target_time = '2001-01-01'\nrecovery_target_action = promote\nprimary_slot_name = gone")
	c.must(1, "ALTER ROLE postgres SET statement_timeout = 1; ALTER ROLE postgres SET role = aiondb_ha; "+
		"ALTER ROLE aiondb_ha NOLOGIN PASSWORD 'from a dump'; CREATE TABLE dropped (); INSERT INTO t VALUES (2)")
	var readers []*pgwire.Conn
	for _, id := range others(1) {
		c.untilRows(id, "2")
		readers = append(readers, c.hold(id, "BEGIN; SELECT * FROM dropped"))
	}
	writer := c.hold(1, "SELECT 1")
	c.hold(1, "BEGIN; LOCK pg_db_role_setting") // every new session reads it
	_, err := writer.Query(c.within(), "DROP TABLE dropped")
	check(t, err)
	for i, id := range others(1) {
		c.until("the replay to wait", func() error {
			rows, err := readers[i].Query(c.within(), "SELECT pg_stat_clear_snapshot(); SELECT "+health.ReplayWaits)
			if err == nil && rows[1][0] != "t" {
				err = errors.New("it does not")
			}
			return err
		})
		_, err := readers[i].Query(c.within(), "SELECT pg_terminate_backend(pid) FROM pg_stat_get_activity(NULL) "+
			"WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()")
		check(t, err)
		c.untilFault(id, "does not answer queries")
		c.edit(id, "pg_hba.conf", func(string) string { return "local all all reject\n" })
	}
	c.kill(1)
	next := c.elect(3, 2, 3)
	c.must(next, "INSERT INTO t VALUES (3)")
	for _, id := range others(1) {
		c.untilRows(id, "3")
	}
}

// A commit holds a lock that keeps out the replicas for which it waits.
func TestLockedOutReplicasEndThePrimacy(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay") // a move's sender could be past the lock, and not yet listed
	c.until("the node's session", func() error {
		_, err := c.nodes[0].quick.Query(c.within(), session.Forever, "SELECT 1")
		return err
	})
	holder := c.hold(1, "BEGIN; LOCK pg_authid; INSERT INTO t VALUES (2); "+
		"SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_get_wal_senders()")
	committed := make(chan error, 1)
	go func() { _, err := holder.Query(c.within(), "COMMIT"); committed <- err }()
	select {
	case err := <-c.failed:
		if !strings.Contains(err.Error(), "logging in") {
			t.Errorf("the primacy has ended for another reason: %v", err)
		}
	case err := <-committed:
		t.Fatalf("the commit has ended first: %v", err)
	}
	c.must(c.elect(3, 1, 2, 3), "INSERT INTO t VALUES (3)")
	if <-committed == nil {
		t.Error("the commit was acknowledged without a quorum")
	}
}

// After a checkpoint within a transaction with many subtransactions, no replica accepts connections.
func TestPromotionBeforeHotStandby(t *testing.T) {
	c := workingCluster(t, "")
	c.hold(1, "BEGIN;"+strings.Repeat("SAVEPOINT s; INSERT INTO t VALUES (0);", 100))
	c.must(1, "CHECKPOINT; INSERT INTO t VALUES (2)")
	for _, id := range others(1) {
		c.untilRows(id, "2")
		c.must(id, "CHECKPOINT")
		c.kill(id)
	}
	c.kill(1)
	for _, id := range others(1) {
		c.reopen(id)
		if c.position(id); c.nodes[id-1].server.Ready() {
			t.Errorf("node %d accepts connections, so this test shows nothing", id)
		}
	}
	next := c.elect(3, 2, 3)
	c.must(next, "INSERT INTO t VALUES (3)")
	c.untilRows(next, "3")
}

// Only the nodes count in the quorum, and each of them once.
func TestQuorumCountsMembersOnce(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay") // a move would replace the sender and its name
	s := c.nodes[0].server
	ctx, cancel := context.WithCancel(t.Context())
	outsider := s.Programs().Command(ctx, "pg_receivewal", "--synchronous", "-D", c.makeDir("outside"), "-d",
		session.Conninfo("host", s.Dir, "port", strconv.Itoa(s.Port), "user", AdminRole, "application_name", "node2"))
	check(t, outsider.Start())
	defer outsider.Wait()
	defer cancel()
	c.untilAnswer(1, "SELECT sync_priority FROM pg_stat_replication WHERE application_name = 'node2' "+
		"AND state = 'streaming'", "0")

	const senders = " FROM pg_stat_replication WHERE application_name = 'aiondb_ha_node2'"
	old := c.must(1, "SELECT pid"+senders)[0][0]
	c.suspend(1, "pid = "+old)
	conn, err := c.nodes[0].peers.Dial(c.within(), stream.Peer{Node: 1})
	check(t, err)
	patience, stop := context.WithTimeout(t.Context(), time.Second)
	defer stop()
	if second, err := pgwire.Start(patience, conn, process.ReplicationRole, "postgres", "replication", "true",
		"application_name", "node2"); err == nil {
		second.Close()
		t.Fatal("node 2 has got a second WAL sender beside its first")
	}
	c.untilAnswer(1, "SELECT pid <> "+old+" AND sync_state = 'quorum'"+senders, "t") // the usher reminds that one
}

// Servers replicate with their password if the listener is not trusted, or if there is none.
func TestReplicationWithPassword(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"untrusted": func(cfg *Config) { cfg.TrustListener = false },
		"direct":    func(cfg *Config) { cfg.Listener.Close(); cfg.Listener, cfg.DialNode = nil, nil },
	} {
		t.Run(name, func(t *testing.T) {
			c := emptyCluster(t)
			c.nodes = append(c.nodes, c.open(1, change), c.open(2, change))
			c.must(c.elect(2, 1, 2), "CREATE TABLE t AS SELECT 1")
			c.untilRows(2, "1")
			conn, err := c.nodes[1].peers.Dial(c.within(), stream.Peer{Node: 1, Address: c.addrs[0]})
			check(t, err)
			_, err = pgwire.Start(c.within(), conn, process.ReplicationRole, "postgres")
			if !errors.Is(err, pgwire.ErrPassword) {
				t.Errorf("a connection without the password: %v", err)
			}

			c.must(1, "ALTER DATABASE postgres SET search_path = public, pg_catalog; CREATE FUNCTION "+
				"public.pg_control_checkpoint(OUT timeline_id int) LANGUAGE sql AS 'SELECT 1 / 0'")
			source, err := c.nodes[1].peers.OpenSource(c.nodes[1].role.Look().Target)
			check(t, err)
			defer source.Close()
			if err := source.Checkpoint(); err != nil {
				t.Errorf("the node has called the function of a user: %v", err)
			}
		})
	}
}

func TestCondition(t *testing.T) {
	c := workingCluster(t, "wal_level = logical")
	c.untilAnswer(1, "SELECT upper(chr(233)) = chr(201) AND 'B' < 'a'", "t")
	c.must(1, "SELECT pg_create_logical_replication_slot('changes', 'pgoutput')")
	c.must(1, "CREATE SUBSCRIPTION moving CONNECTION 'host="+c.dir+"' PUBLICATION p WITH (connect = false); "+
		"ALTER SUBSCRIPTION moving ENABLE")
	c.configure(2, "recovery_min_apply_delay = 1h\nshared_buffers = 20MB\nwal_keep_size = 1MB")
	c.untilWarning(1, "logical slot changes is lost")
	c.untilWarning(1, "subscription moving")
	c.untilWarning(2, "delayed by 1h")
	c.untilWarning(2, "shared_buffers awaits a restart")
	c.untilWarning(2, "differ from those of the primary: recovery_min_apply_delay, shared_buffers, wal_keep_size")
	c.must(1, "INSERT INTO t VALUES (2)")
	c.until("replay lag", func() error {
		if c.nodes[1].Condition().ReplayLag == 0 {
			return errors.New("there is none")
		}
		return nil
	})
	for id := range protocol.NodeID(3) {
		c.untilFault(id+1, "")
	}

	locking := c.hold(1, "BEGIN; REINDEX TABLE pg_authid") // the sessions of the node go on, and new ones wait
	c.untilFault(1, "a lock on a system catalog")
	check(t, locking.Close())
	c.untilFault(1, "")

	c.configure(3, "shared_bufers = 1GB")
	c.reopen(3)
	c.untilFault(3, `"shared_bufers"`)
	check(t, c.nodes[1].Close())
	c.untilFault(1, "commits wait")

	check(t, c.nodes[0].server.Current().Cmd.Process.Signal(syscall.SIGSTOP))
	defer c.nodes[0].server.Signal(syscall.SIGCONT)
	c.untilFault(1, "connection attempts")
	select {
	case <-c.failed:
	case <-c.within().Done():
		t.Error("a postmaster that hangs does not end the primacy")
	}
}

// A node gives up a promotion that waits for a backlog, so it must go on reporting that backlog.
func TestReplayLagDuringAPromotion(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay") // without a replay, no receiver would follow a move
	db := c.nodes[1]
	resume := c.suspend(2, "backend_type = 'startup'")
	c.must(1, "INSERT INTO t VALUES (2)")
	c.untilAnswer(2, "SELECT pg_last_wal_receive_lsn() > pg_last_wal_replay_lsn()", "t")
	c.until("replay lag", func() error {
		if db.Condition().ReplayLag == 0 {
			return errors.New("there is none")
		}
		return nil
	})
	lag := make(chan uint64, 1)
	go func() {
		defer resume()
		for db.role.Look().Primacy == nil && role.Sleep(t.Context(), time.Millisecond) == nil {
		}
		lag <- db.Condition().ReplayLag
	}()
	c.promote(3, 2)
	if <-lag == 0 {
		t.Error("the promotion hides the replay lag")
	}
}
