package e2e

import (
	"errors"
	"os"
	"slices"
	"strconv"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/protocol"
)

const createChanges = "SELECT pg_create_logical_replication_slot('changes', 'test_decoding', failover => true)"

const received = "SELECT greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())"

// A rewind removes a node's slots. A failover before it has copied them again keeps them all the same, unless the
// rewound node alone has some WAL. The status then tells of the loss.
func TestPostgresConsumersAfterARewind(t *testing.T) {
	if os.Getenv(consumersEnv) == "" {
		t.Skip("takes minutes: make postgres-consumers")
	}
	c := startConsumed(t, os.Getenv("AIONDB_TEST_PG_BIN"))
	c.sql(c.whole(), "CREATE TABLE t (id int)")
	c.sql(c.whole(), createChanges)
	for range 4 { // Raft may elect either survivor
		primary, rewound, keeper := c.rewindOne()
		c.awaitSameWAL(primary, rewound, keeper)
		var ends []string
		note := func() error { ends = append(c.sql(keeper, received), c.sql(rewound, received)...); return nil }
		if next := c.replace(primary, note); next != keeper || !c.hasChanges(next) {
			t.Fatalf("node %d has taken over; node %d had the slot, and node %d was rewound; their WAL ended at %v",
				next, keeper, rewound, ends)
		}
		c.must(c.Start(primary))
		if c.warnsOfLoss(c.whole()) {
			t.Fatal("the status calls a slot lost that the primary has")
		}
	}

	primary, rewound, keeper := c.rewindOne()
	c.crash(keeper)
	c.sql(primary, "INSERT INTO t VALUES (100)")
	if next := c.replace(primary, func() error { return c.Start(keeper) }); next != rewound {
		t.Fatalf("node %d has taken over, but only node %d had the last commit", next, rewound)
	}
	c.until("a warning about the lost slot", func() bool { return c.warnsOfLoss(rewound) })
	c.sql(rewound, createChanges)
	c.until("the end of that warning", func() bool { return !c.warnsOfLoss(rewound) })
}

// rewindOne waits until all nodes have the slot, and then has the primary replaced and rewound. That node would have a
// new copy within a second, so it stays without hot_standby_feedback until the next call.
func (c *consumed) rewindOne() (primary, rewound, keeper protocol.NodeID) {
	for range 5 { // on a busy machine a replica may reconnect in time for the last record, so that no rewind is needed
		rewound = c.whole()
		for _, n := range c.Nodes() {
			c.sql(n.ID, "ALTER SYSTEM SET hot_standby_feedback = "+strconv.FormatBool(n.ID != rewound))
			c.sql(n.ID, "SELECT pg_reload_conf()")
		}
		c.until("copies of the slot", func() bool {
			c.sql(rewound, "SELECT pg_log_standby_snapshot(), pg_logical_emit_message(true, '', '')")
			c.sql(rewound, "SELECT count(*) FROM pg_logical_slot_get_changes('changes', NULL, NULL)")
			return c.hasChanges(1) && c.hasChanges(2) && c.hasChanges(3)
		})
		// The guard would hold a commit until the replicas have reconnected, but not this flushed record.
		c.dieAfter(rewound, "SELECT pg_logical_emit_message(false, '', '', true)")
		primary = c.whole()
		if len(c.sql(rewound, "SELECT 1 FROM pg_replication_slots WHERE slot_name = 'changes'")) == 0 {
			return primary, rewound, 1 + 2 + 3 - primary - rewound
		}
	}
	c.t.Fatal("no former primary has lost its slot, so the test shows nothing")
	return primary, rewound, keeper
}

// awaitSameWAL waits until the replicas have all records of the primary. A rewind ends with one that is flushed up to
// 200 ms later, and a kill at that moment can leave it on one replica alone.
func (c *consumed) awaitSameWAL(primary protocol.NodeID, replicas ...protocol.NodeID) {
	end := c.sql(primary, "SELECT pg_logical_emit_message(false, '', '', true)")[0]
	for _, id := range replicas {
		c.until("the primary's last record", func() bool {
			return len(c.sql(id, "SELECT 1 WHERE ("+received+") >= '"+end+"'")) == 1
		})
	}
}

// replace kills the primary, does what else is given, and returns the next primary.
func (c *consumed) replace(primary protocol.NodeID, meanwhile func() error) protocol.NodeID {
	before, err := c.WaitPrimary(within(c.t, postgresPatience), 0)
	c.crash(primary)
	if meanwhile != nil {
		err = errors.Join(err, meanwhile())
	}
	c.must(err)
	next, err := c.WaitPrimary(within(c.t, postgresPatience), before.Epoch)
	c.must(err)
	return next.NodeID
}

func (c *consumed) hasChanges(id protocol.NodeID) bool {
	return len(c.sql(id, "SELECT 1 FROM pg_replication_slots WHERE slot_name = 'changes' AND NOT temporary "+
		"AND invalidation_reason IS NULL AND (synced OR NOT pg_is_in_recovery())")) == 1
}

func (c *consumed) warnsOfLoss(id protocol.NodeID) bool {
	status, err := c.Status(c.t.Context(), id)
	c.must(err)
	return slices.ContainsFunc(status.Findings, func(f protocol.Finding) bool { return f.Code == codes.PostgresSlotLost })
}
