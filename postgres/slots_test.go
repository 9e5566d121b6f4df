package postgres

import (
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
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
