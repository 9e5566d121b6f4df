package postgres

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/primary"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A replica lacks the last WAL files of the old primary. The new one has written a checkpoint after them, and restarts
// for its promotion.
func TestNewPrimaryHasTheWALOfALateReplica(t *testing.T) {
	c := workingCluster(t, "wal_keep_size = 0")
	c.untilRows(3, "1")
	c.untilAnswer(2, "SELECT count(*) FROM pg_replication_slots", "2")
	witness := c.nodes[2].server.DataPath("witness")
	check(t, c.nodes[2].Close())
	check(t, c.nodes[2].server.Account().WriteFile(witness, nil))
	for range 2 {
		c.switchWAL(1)
	}
	c.must(1, "CHECKPOINT; INSERT INTO t VALUES (2)")
	c.untilRows(2, "2")
	next := c.nodes[1]
	_, err := next.owner.Slots.Tend(c.within(), next.role.Look(), next.server.Current().Launch)
	check(t, err)
	c.must(2, "CHECKPOINT")

	c.kill(1)
	c.copies = 3
	c.promote(3, 2)
	c.must(2, "CHECKPOINT")
	c.reopen(3)
	c.demote(3, 3, 2)
	c.untilRows(3, "2")
	if !files.Exists(witness) {
		t.Error("the replica has needed a copy of all data")
	}
}

// A consumer that is behind finds its slot and its WAL on the next primary, and on the one after that.
func TestPhysicalSlotSurvives(t *testing.T) {
	c := workingCluster(t, "")
	const restart = "SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = 'site'"
	const names = "SELECT string_agg(slot_name, ' ' ORDER BY slot_name) FROM pg_replication_slots " +
		"WHERE slot_name NOT LIKE 'aiondb%'"
	copyNow := func(id protocol.NodeID) {
		t.Helper()
		c.until("the copies", func() error { return c.nodes[id-1].owner.Slots.CopyNow(c.within()) })
	}
	c.must(3, "SELECT pg_create_physical_replication_slot('own')")
	c.must(1, "SELECT pg_create_physical_replication_slot('site', true), pg_create_physical_replication_slot('1_idle')")
	at := c.must(1, restart)[0][0]
	c.switchWAL(1)
	c.must(1, "CHECKPOINT; INSERT INTO t VALUES (2)")
	c.untilRows(3, "2")
	c.must(3, "CHECKPOINT") // a new slot there starts later than the original
	c.untilAnswer(3, restart, at)
	c.untilAnswer(3, names, "1_idle own site")

	// The handover does not wait for the next comparison.
	c.must(1, "SELECT pg_create_physical_replication_slot('new', true)")
	check(t, c.nodes[0].PrepareHandover(c.within(), failover.Handover{To: 2, Progress: func(string) {}}))
	if got := c.must(2, names)[0][0]; got != "1_idle new site" {
		t.Fatalf("the successor has the slots %q", got)
	}
	copyNow(3)
	check(t, c.nodes[2].Fence(c.within(), 3))
	c.must(1, "SELECT pg_logical_emit_message(true, '', '')") // node 2 is ahead, even if it misses the shutdown
	check(t, c.nodes[0].StopWrites(c.within()))
	c.reopen(3) // its copies are still known as such
	if next := c.elect(3, 2, 3); next != 2 || c.must(2, restart)[0][0] != at {
		t.Fatalf("node %d is primary, and its slot is at %s instead of %s", next, c.must(next, restart), at)
	}
	for _, id := range others(2) {
		c.demote(id, 3, 2)
	}
	copyNow(1)
	at = c.must(2, "SELECT end_lsn FROM pg_replication_slot_advance('site', pg_current_wal_flush_lsn())")[0][0]
	c.must(2, "SELECT pg_drop_replication_slot('new'), pg_drop_replication_slot('1_idle'); INSERT INTO t VALUES (3)")
	for id, want := range map[protocol.NodeID]string{1: "site", 3: "own site"} {
		c.untilRows(id, "3")
		copyNow(id)
		if got := c.must(id, names+"; "+restart); got[0][0] != want || got[1][0] != at {
			t.Errorf("node %d has %q, want %q at %s", id, got, want, at)
		}
	}
}

// syncingCluster returns a workingCluster whose primary has the failover slot changes.
func syncingCluster(t *testing.T, settings string) *cluster {
	if in, _ := process.Find(emptyCluster(t).bin); in.Major < 17 {
		t.Skip("needs PostgreSQL 17 or later: make postgres-short")
	}
	c := workingCluster(t, "wal_level = logical\nsync_replication_slots = on\nautovacuum = off\n"+settings)
	c.must(1, "SELECT pg_create_logical_replication_slot('changes', 'test_decoding', failover => true)")
	// PostgreSQL cannot copy a slot whose position is that of a snapshot in the WAL, which a checkpoint may write now.
	inCommit := c.must(1, "SELECT pg_logical_emit_message(true, '', '')")[0][0]
	c.must(1, "SELECT pg_replication_slot_advance('changes', '"+inCommit+"')")
	return c
}

// The consumer goes on while one replica is down, and waits while both are. The operator's list of replicas, which is
// wrong for every other primary, changes nothing.
func TestLogicalSlotFollowsTheQuorum(t *testing.T) {
	c := syncingCluster(t, "hot_standby_feedback = on\nsynchronized_standby_slots = 'aiondb_ha_node2, aiondb_ha_node3'")
	const peek = "SELECT count(*) FROM pg_logical_slot_peek_changes('changes', NULL, NULL) WHERE data LIKE '%INSERT%'"
	waits := func(id protocol.NodeID, why string) {
		t.Helper()
		const canceled = "57014"
		if rows, err := c.query(id, "SET statement_timeout = 700; "+peek); !isCode(err, canceled) {
			t.Fatalf("%s, the consumer gets %q, %v", why, rows, err)
		}
	}
	check(t, c.nodes[2].Close())
	c.must(1, "INSERT INTO t VALUES (2)")
	c.untilAnswer(1, peek, "1")
	check(t, c.nodes[0].PrepareHandover(c.within(), failover.Handover{To: 2, Progress: func(string) {}}))

	check(t, c.nodes[1].Fence(c.within(), 3))
	c.must(1, "SET synchronous_commit = local; INSERT INTO t VALUES (0)")
	waits(1, "without a quorum")
	c.must(1, "CHECKPOINT")
	_, _ = c.nodes[0].quick.Query(c.within(), stepTimeout, "SELECT 1/0") // that drops the node's slot
	waits(1, "after a checkpoint without a quorum")

	c.kill(1)
	c.reopen(3)
	c.elect(3, 2, 3)
	c.must(2, "INSERT INTO t VALUES (3)")
	c.untilAnswer(2, peek, "2")

	c.configure(2, "synchronized_standby_slots = 'aiondb_ha_node2, site'")
	c.until("the operator's slot to count", func() error {
		c.must(2, "INSERT INTO t VALUES (4)")
		if _, err := c.query(2, "SET statement_timeout = 500; "+peek); err == nil {
			return errors.New("the consumer does not wait")
		}
		return nil
	})
	c.must(2, "SELECT pg_create_physical_replication_slot('site', true)")
	c.until("the consumer to go on", func() error { // it also waits for WAL that the server writes after the advance
		c.must(2, "SELECT pg_replication_slot_advance('site', 'FFFFFFFF/0')")
		_, err := c.query(2, "SET statement_timeout = '5s'; "+peek)
		return err
	})
}

// Without hot_standby_feedback, PostgreSQL copies no slot.
func TestHandoverKeepsALogicalSlot(t *testing.T) {
	c := syncingCluster(t, "")
	ctx, cancel := context.WithTimeout(t.Context(), 12*time.Second) // half of it is for the checkpoint
	defer cancel()
	err := c.nodes[0].PrepareHandover(ctx, failover.Handover{To: 2, Progress: func(string) {}})
	if err == nil || !strings.Contains(err.Error(), "not ready for the logical slots") {
		t.Fatalf("a handover to a node without the slot: %v", err)
	}
	c.must(1, "SELECT pg_drop_replication_slot('changes')")
	check(t, c.nodes[0].PrepareHandover(c.within(), failover.Handover{To: 2, Progress: func(string) {}}))
}

// PostgreSQL's worker rests for 10 s after a failed login, which a move of the stream or a new primary causes. The node
// does not rest with it, because a failover in that time can lose the slot.
func TestCopyOfALogicalSlotIsTriedAgain(t *testing.T) {
	c := syncingCluster(t, "hot_standby_feedback = on")
	copyNow := func() error { return c.nodes[1].owner.Slots.CopyNow(c.within()) }
	c.until("the first copy", copyNow)
	attempts := 0
	c.until("a copy to fail", func() error {
		attempts++
		name := fmt.Sprint("'later", attempts, "'")
		_ = os.RemoveAll(c.nodes[1].server.Path(process.RelayDir)) // the stream goes on, and a repair may be under way
		c.must(2, "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE backend_type = 'slotsync worker'")
		c.must(1, "SELECT pg_create_logical_replication_slot("+name+", 'test_decoding', failover => true)")
		inCommit := c.must(1, "SELECT pg_logical_emit_message(true, '', '')")[0][0]
		c.must(1, "SELECT pg_replication_slot_advance("+name+", '"+inCommit+"'); INSERT INTO t VALUES (2)")
		c.untilRows(2, fmt.Sprint(1+attempts))
		if copyNow() != nil {
			return nil
		}
		c.must(1, "SELECT pg_drop_replication_slot("+name+")")
		return errors.New("the node has repaired its relay before the login")
	})

	c.until("the relay", c.nodes[1].repairRelay)
	comparisons := 0
	c.until("the second copy", func() error { comparisons++; return copyNow() })
	if comparisons > 50 {
		t.Errorf("the copy has taken %d comparisons, so the node has waited for the worker", comparisons)
	}
}

// A replica asks a primary without slots once, and learns of the first slot from that primary.
func TestReplicaAsksForSlotsOnlyWhileThereAreAny(t *testing.T) {
	t.Parallel()
	c := workingCluster(t, "")
	db, logins := c.nodes[1], 0
	peers := *db.peers
	peers.DialNode = func(ctx context.Context, id protocol.NodeID) (net.Conn, error) {
		logins++
		return db.peers.DialNode(ctx, id)
	}
	untold := &primary.Slots{Role: db.role, Server: db.server, Chores: db.chores, Peers: &peers}
	for _, slots := range []*primary.Slots{untold, db.owner.Slots, c.nodes[2].owner.Slots} {
		c.until("the first look", func() error { return slots.CopyNow(c.within()) })
	}
	asked := logins

	const restart = "SELECT max(restart_lsn) FROM pg_replication_slots WHERE slot_name = 'site'"
	for _, change := range []string{"pg_create_physical_replication_slot('site', true)",
		"pg_replication_slot_advance('site', pg_current_wal_flush_lsn())"} { // the second look comes a whole pause later
		c.must(1, "INSERT INTO t VALUES (2)")
		c.must(1, "SELECT "+change)
		for _, id := range others(1) {
			c.untilAnswer(id, restart, c.must(1, restart)[0][0])
		}
	}
	if _, err := untold.Tend(c.within(), db.role.Look(), db.server.Current().Launch); err != nil || logins != asked {
		t.Errorf("a replica that has seen no slot has logged in %d more times: %v", logins-asked, err)
	}
}

const peekChanges = "SELECT count(*) FROM pg_logical_slot_peek_changes('changes', NULL, NULL) WHERE data ~ 'INSERT'"

func (c *cluster) expectHeld(id protocol.NodeID, when string) {
	c.t.Helper()
	if rows, err := c.query(id, peekChanges); err == nil || !strings.Contains(err.Error(), data.HeldPrefix) {
		c.t.Fatalf("%s, the consumer gets %q, %v", when, rows, err)
	}
}

// The hold outlasts a restart, spares later slots, and loses nothing if the operator releases it as the manual says.
func TestLogicalSlotIsHeldAfterALoss(t *testing.T) {
	t.Parallel()
	c := workingCluster(t, "wal_level = logical")
	c.must(1, "SELECT pg_create_logical_replication_slot('changes', 'test_decoding')")
	c.must(1, "INSERT INTO t VALUES (2)")
	for _, db := range c.nodes {
		c.until("the name for the preview", func() error {
			if names := LogicalSlots(db.server.Dir); !slices.Equal(names, []string{"changes"}) {
				return fmt.Errorf("node %d knows %q", db.server.Node, names)
			}
			return nil
		})
	}
	c.elect(3, 1, 2, 3)
	c.untilAnswer(1, peekChanges, "1")

	c.nodes[0].operations.UseForcedAfter(func() protocol.Epoch { return 3 })
	check(t, c.nodes[0].Fence(c.within(), 4))
	c.untilAnswer(1, "SELECT pg_is_in_recovery()", "t")
	c.elect(4, 1, 2, 3)
	c.expectHeld(1, "after a forced failover")
	c.must(1, "SELECT pg_create_logical_replication_slot('later', 'test_decoding')")
	c.must(1, "INSERT INTO t VALUES (3)")
	c.must(1, "SELECT pg_copy_logical_replication_slot('changes', 'stale', false, 'test_decoding')")

	c.reopen(1) // the cluster has another permit by now
	c.elect(5, 1, 2, 3)
	c.expectHeld(1, "after a restart")
	held := c.must(1, "SELECT slot_name FROM pg_replication_slots WHERE plugin <> 'test_decoding' ORDER BY 1")
	if !slices.Equal(slices.Concat(held...), []string{"changes", "stale"}) {
		t.Fatalf("the held slots are %q", held)
	}
	c.untilWarning(1, "the logical slot changes is held")
	_, release, _ := strings.Cut(contentOf("../docs/postgresql/replication.md"), "```sql\n")
	release, _, _ = strings.Cut(release, "```")
	c.must(1, release)
	c.untilAnswer(1, peekChanges, "2")
}

// A replica has not learned of the hold when it takes over from the primary of a recovery.
func TestLogicalSlotIsHeldByLaterPrimaries(t *testing.T) {
	c := syncingCluster(t, "hot_standby_feedback = on")
	for _, id := range others(1) {
		c.until("the copy", func() error { return c.nodes[id-1].owner.Slots.CopyNow(c.within()) })
		c.configure(id, "hot_standby_feedback = off") // PostgreSQL updates the copy no more
	}
	c.kill(1)
	first := c.elect(1003, 2, 3)
	c.expectHeld(first, "after the recovery")
	c.kill(first)
	second, _ := c.promote(1004, 5-first)
	c.expectHeld(second, "after the next failover")
}
