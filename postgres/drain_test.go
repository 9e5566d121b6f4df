package postgres

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/primary"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// client opens a session on node 1 that does not look like one of a node.
func (c *cluster) client(settings ...string) *pgwire.Conn {
	c.t.Helper()
	s := c.nodes[0].server
	conn, err := pgwire.Connect(c.within(), s.Dir, s.Port, AdminRole, "postgres",
		append([]string{"application_name", "client"}, settings...)...)
	check(c.t, err)
	c.t.Cleanup(func() { conn.Close() })
	return conn
}

// handOver takes the steps of a handover on node 1, and returns how long its writes took to stop.
func (c *cluster) handOver(drain time.Duration) time.Duration {
	c.t.Helper()
	db := c.nodes[0]
	check(c.t, db.PrepareHandover(c.within(), failover.Handover{To: 2, Progress: func(string) {}}))
	ctx, cancel := context.WithTimeout(c.within(), drain)
	defer cancel()
	db.Drain(ctx)
	began := time.Now()
	check(c.t, db.StopWrites(c.within()))
	return time.Since(began)
}

func (c *cluster) resume() {
	c.t.Helper()
	c.nodes[0].ResumeWrites()
	c.untilAnswer(1, "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'", "2")
}

// suspend stops the one process of a node that matches a condition on pg_stat_activity, at a moment when it sleeps. One
// that works may hold a lock of the server: a checkpointer that is stopped while it writes WAL blocks every commit.
func (c *cluster) suspend(id protocol.NodeID, condition string) (resume func()) {
	c.t.Helper()
	pid := c.must(id, "SELECT pid FROM pg_stat_activity WHERE "+condition)[0][0]
	pids := []int{process.Number(pid)}
	resume = sync.OnceFunc(func() { process.SignalAll(pids, syscall.SIGCONT) })
	c.t.Cleanup(resume)
	c.until("a sleep of the process with "+condition, func() error {
		process.SignalAll(pids, syscall.SIGSTOP)
		if process.State(pids[0]) != "" && !process.Suspended(pids[0]) { // a system without /proc shows no state
			return errors.New("it has not stopped")
		}
		err := c.sleeps(id, pid)
		if err != nil {
			process.SignalAll(pids, syscall.SIGCONT)
		}
		return err
	})
	return resume
}

// sleeps returns nil if a process waits for work, a peer or a timer. Its lock may keep the server from answering.
func (c *cluster) sleeps(id protocol.NodeID, pid string) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), stepTimeout/10)
	defer cancel()
	conn, err := c.connect(ctx, id)
	if err != nil {
		return err
	}
	defer conn.Close()
	rows, err := conn.Query(ctx, "SELECT wait_event_type FROM pg_stat_get_activity("+pid+")")
	if err == nil && (len(rows) != 1 || !slices.Contains([]string{"Activity", "Client", "IPC", "Timeout"}, rows[0][0])) {
		err = fmt.Errorf("it waits for %q", rows)
	}
	return err
}

// TestHandover has its cases share one cluster, because that takes most of the time.
func TestHandover(t *testing.T) {
	c := workingCluster(t, "wal_level = logical")
	for _, test := range []struct {
		name string
		run  func(*cluster)
	}{
		{"the work of clients is seen", workOfClientsIsSeen},
		{"a blocked replay is a warning", blockedReplayIsAWarning},
		{"a backup from a replica is seen", backupFromAReplicaIsSeen},
		{"commits get their answers", commitsGetTheirAnswers},
		{"an open transaction ends", openTransactionEnds},
		{"a forgotten transaction is rolled back", forgottenTransactionIsRolledBack},
		{"a slow checkpoint disturbs nobody", slowCheckpointDisturbsNobody},
		{"stalled receivers are not awaited", stalledReceiversAreNotAwaited},
	} {
		t.Run(test.name, func(t *testing.T) {
			outer := c.t
			defer func() { c.t = outer }()
			c.t = t
			test.run(c)
		})
	}
}

func commitsGetTheirAnswers(c *cluster) {
	defer c.allowStalls(1, 2, 3)()
	told := make([]int, 8)
	var clients sync.WaitGroup
	c.must(1, "CREATE TABLE answers (client int)")
	for i := range told {
		conn, ctx := c.client(), c.within()
		statements := []string{fmt.Sprintf("INSERT INTO answers VALUES (%d)", i)}
		if i%2 == 1 {
			statements = []string{"BEGIN", statements[0], "COMMIT"}
		}
		clients.Go(func() {
			for ; ; told[i]++ {
				for _, statement := range statements {
					if _, err := conn.Query(ctx, statement); err != nil {
						return
					}
				}
			}
		})
	}
	c.untilAnswer(1, "SELECT count(DISTINCT client) FROM answers", strconv.Itoa(len(told)))
	c.handOver(stepTimeout)
	clients.Wait()
	c.resume()
	for i, row := range c.must(1, "SELECT count(*) FROM answers GROUP BY client ORDER BY client") {
		if process.Number(row[0]) != told[i] {
			c.t.Errorf("client %d was told of %d commits, and %s have taken effect", i, told[i], row[0])
		}
	}
}

// openTransactionEnds has one transaction that is open at the drain, and one that begins during it.
func openTransactionEnds(c *cluster) {
	db, first, second := c.nodes[0], c.client(), c.client()
	run := func(conn *pgwire.Conn, statements string) {
		if _, err := conn.Query(c.within(), statements); err != nil {
			c.t.Errorf("%s: %v", statements, err)
		}
	}
	run(first, "BEGIN; INSERT INTO t VALUES (2)")
	var steps sync.WaitGroup
	steps.Go(func() { db.Drain(c.within()) })
	c.untilAnswer(1, "SELECT count(*) FROM pg_stat_activity WHERE state = 'idle' AND "+
		"query LIKE 'SELECT pid, backend_type = %'", "1") // the drain has seen which transactions are open
	run(first, "SELECT pg_sleep(0.2)")
	run(second, "BEGIN; INSERT INTO t VALUES (3)")
	run(first, "COMMIT")
	steps.Wait()
	steps.Go(func() {
		run(second, "SELECT pg_sleep(0.5)")
		run(second, "COMMIT")
	})
	check(c.t, db.StopWrites(c.within()))
	steps.Wait()
	c.resume()
	c.untilRows(1, "3")
}

func workOfClientsIsSeen(c *cluster) {
	sees := func(within time.Duration, open, recent int) {
		c.t.Helper()
		c.until("the activity", func() error {
			a, err := c.nodes[0].operations.ClientActivity(c.within(), within)
			if err == nil && (a.Open != open || a.Recent != recent || a.Oldest > 0 != (open > 0)) {
				err = fmt.Errorf("%#v, want %d open and %d recent", a, open, recent)
			}
			return err
		})
	}
	sees(time.Hour, 0, 0)
	session := c.client()
	sees(time.Hour, 0, 1)
	for i, statement := range []string{"SELECT 1", "BEGIN", "COMMIT", "SELECT pg_backup_start('b', true)",
		"SELECT pg_backup_stop(false)", "SET track_activities = off; COMMIT; BEGIN", "COMMIT"} {
		_, err := session.Query(c.within(), statement)
		check(c.t, err)
		sees(time.Millisecond, i%2, 0)
	}
	c.stallBackup()
	sees(time.Millisecond, 1, 0)
}

func blockedReplayIsAWarning(c *cluster) {
	defer c.allowStalls(2)()
	c.untilWay(2, decide.DirectWay, "") // a node ends the query if it needs a new receiver for a move
	replica := c.nodes[1]
	conn, err := pgwire.Connect(c.within(), replica.server.Dir, replica.server.Port, AdminRole, "postgres")
	check(c.t, err)
	defer conn.Close()
	_, err = conn.Query(c.within(), "BEGIN; TABLE t")
	check(c.t, err)
	c.must(1, "BEGIN; LOCK t; COMMIT")
	c.until("the warning", func() error {
		if all := fmt.Sprint(replica.Condition().Findings); !strings.Contains(all, "waits for a query") {
			return fmt.Errorf("the findings are %s", all)
		}
		return nil
	})
}

func backupFromAReplicaIsSeen(c *cluster) {
	replica := c.nodes[1]
	conn, err := pgwire.Connect(c.within(), replica.server.Dir, replica.server.Port, AdminRole, "postgres",
		"application_name", "backup")
	check(c.t, err)
	defer conn.Close()
	for i, statement := range []string{"SELECT pg_backup_start('b', true)", "SELECT pg_backup_stop(false)"} {
		_, err := conn.Query(c.within(), statement)
		check(c.t, err)
		c.until("the report", func() error {
			if seen := replica.operations.BacksUp(); seen != (i == 0) {
				return fmt.Errorf("it is %v after %s", seen, statement)
			}
			return nil
		})
	}
}

func forgottenTransactionIsRolledBack(c *cluster) {
	_, err := c.client().Query(c.within(), "BEGIN; INSERT INTO t VALUES (4)")
	check(c.t, err)
	began := time.Now()
	if stopping := c.handOver(primary.LastGrace); time.Since(began)-stopping < primary.LastGrace {
		c.t.Error("the drain has not waited for it")
	}
	c.resume()
	c.untilAnswer(1, "SELECT count(*) FROM t WHERE id = 4", "0")
}

func slowCheckpointDisturbsNobody(c *cluster) {
	session := c.client()
	resume := c.suspend(1, "backend_type = 'checkpointer'")
	ctx, cancel := context.WithTimeout(c.within(), primary.LastGrace)
	defer cancel()
	h := failover.Handover{To: 2, Progress: func(string) {}}
	if c.nodes[0].PrepareHandover(ctx, h) == nil {
		c.t.Error("prepared without a checkpoint")
	}
	_, err := session.Query(c.within(), "UPDATE t SET id = id")
	check(c.t, err)
	resume()
	check(c.t, c.nodes[0].PrepareHandover(c.within(), h))
}

// stallBackup begins a backup of node 1 whose client reads nothing.
func (c *cluster) stallBackup() {
	c.t.Helper()
	conn := c.client("replication", "true", "application_name", "backup")
	_, err := conn.NetConn().Write(pgwire.Message('Q', []byte("BASE_BACKUP (CHECKPOINT 'fast')\x00")))
	check(c.t, err)
	c.untilAnswer(1, "SELECT wait_event FROM pg_stat_activity WHERE application_name = 'backup'", "ClientWrite")
}

// stallConsumer connects a logical consumer to node 1 that confirms nothing. It keeps the checkpoint of a shutdown from
// beginning.
func (c *cluster) stallConsumer() {
	c.t.Helper()
	c.must(1, "CREATE PUBLICATION news")
	conn := c.client("replication", "database", "application_name", "consumer")
	_, err := conn.Query(c.within(), "CREATE_REPLICATION_SLOT consumer TEMPORARY LOGICAL pgoutput")
	check(c.t, err)
	_, err = conn.NetConn().Write(pgwire.Message('Q',
		[]byte("START_REPLICATION SLOT consumer LOGICAL 0/0 (proto_version '1', publication_names 'news')\x00")))
	check(c.t, err)
	c.untilAnswer(1, "SELECT state FROM pg_stat_replication WHERE application_name = 'consumer'", "streaming")
}

// stalledReceiversAreNotAwaited stalls a backup, first with the third node, and then with a logical consumer.
func stalledReceiversAreNotAwaited(c *cluster) {
	c.stallBackup()
	c.untilWay(2, decide.DirectWay, "") // the handover would wait for its move
	c.untilWay(3, decide.DirectWay, "") // it has no receiver while it moves
	resume := c.suspend(3, "backend_type = 'walreceiver'")
	if took := c.handOver(primary.LastGrace); took >= primary.StopWritesLimit {
		c.t.Errorf("the shutdown took %v", took)
	}
	c.untilLevel(2)
	resume()
	c.resume()
	c.stallBackup()
	c.stallConsumer()
	c.handOver(primary.LastGrace)
	if control, err := wal.ReadControlHead(c.nodes[0].server.Data()); err != nil || !control.Clean() {
		c.t.Errorf("a receiver has prevented a clean shutdown: %+v, %v", control, err)
	}
}

// A change of the voters can take away a replica that the old write quorum needs, while another one is down.
func TestStopWaitsForNoCommitWithoutAQuorum(t *testing.T) {
	c := workingCluster(t, "")
	db := c.nodes[0]
	db.server.Distances.Use(func(protocol.NodeID) time.Duration { return time.Hour }) // so no wait ends by its limit
	c.kill(2)
	c.kill(3)
	c.untilAnswer(1, "SELECT count(*) FROM pg_stat_replication", "0")
	conn, ctx, answer := c.client(), c.within(), make(chan error, 1)
	go func() {
		_, err := conn.Query(ctx, "INSERT INTO t VALUES (2)")
		answer <- err
	}()
	c.untilAnswer(1, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'", "1")
	check(t, db.PrepareHandover(ctx, failover.Handover{Progress: func(string) {}}))
	if err := db.StopWrites(ctx); err != nil || ctx.Err() != nil {
		t.Errorf("the stop has waited for the commit: %v, %v", err, ctx.Err())
	}
	if <-answer == nil {
		t.Error("the commit was acknowledged")
	}
}

// The replicas are connected, but confirm a commit only long after the stop has begun.
func TestStopWaitsForACommitWithASlowQuorum(t *testing.T) {
	c := workingCluster(t, "")
	db := c.nodes[0]
	c.untilWay(2, decide.DirectWay, "") // a replica has no receiver while it moves
	c.untilWay(3, decide.DirectWay, "")
	c.allowStalls(1, 2, 3)
	db.server.Distances.Use(func(protocol.NodeID) time.Duration { return time.Hour }) // so no wait ends by its limit
	conn, ctx, answer := c.client(), c.within(), make(chan error, 1)
	check(t, db.PrepareHandover(ctx, failover.Handover{Progress: func(string) {}}))
	second, third := c.suspend(2, "backend_type = 'walreceiver'"), c.suspend(3, "backend_type = 'walreceiver'")
	go func() {
		_, err := conn.Query(ctx, "INSERT INTO t VALUES (2)")
		answer <- err
	}()
	c.untilAnswer(1, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'INSERT%'", "1")
	time.AfterFunc(5*primary.LastGrace, func() { second(); third() })
	check(t, db.StopWrites(ctx))
	if err := <-answer; err != nil {
		t.Errorf("the commit has lost its answer: %v", err)
	}
}

// A server that archives completes its WAL file at the shutdown. Its last checkpoint must not remove that file while
// the replicas still read it, also on a primary that has not made their slots yet.
func TestHandoverKeepsTheLastWAL(t *testing.T) {
	c := workingCluster(t, "wal_keep_size = 0\narchive_mode = on\narchive_command = 'true'")
	for range 3 {
		c.until("the slots to be dropped", func() error { // the node may be advancing one
			_, err := c.query(1, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
			return err
		})
		c.handOver(time.Second)
		_, log, _ := strings.Cut(contentOf(c.nodes[0].server.Path(process.LogFile)), "received smart shutdown")
		if strings.Contains(log, "has already been removed") {
			t.Fatal("the shutdown has removed WAL that a replica needed")
		}
		// Quick replicas can read the file before its removal, so the log alone proves too little.
		if slots, err := os.ReadDir(c.nodes[0].server.DataPath("pg_replslot")); len(slots) < 2 {
			t.Fatalf("the server has stopped without a slot for each replica: %v, %v", slots, err)
		}
		c.resume()
	}
}

// The next primary has given up its stream for a move, and is slow to open the next one.
func TestHandoverDuringAMove(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay")
	c.untilWay(2, decide.RelayWay, decide.WaySetting)
	c.untilRows(2, "1")
	c.allowStalls(1, 2)
	time.AfterFunc(500*time.Millisecond, c.stallMove(decide.RelayWay, decide.DirectWay))
	c.handOver(primary.LastGrace)
	c.untilLevel(2)
}

// untilLevel waits until a replica has all WAL of node 1, which has stopped its writes.
func (c *cluster) untilLevel(id protocol.NodeID) {
	c.t.Helper()
	end := c.position(1)
	c.until("all WAL on the next primary", func() error {
		if p := c.position(id); p != end {
			return fmt.Errorf("it is at %v, the primary at %v", p, end)
		}
		return nil
	})
}
