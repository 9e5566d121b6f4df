package postgres

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A node makes its slots anew after a restart. They still keep the WAL for the replicas without a vote: for node 4 from
// its position on, and for node 5, whose position is unknown, all that there is.
func TestNewSlotKeepsOldWAL(t *testing.T) {
	c := workingCluster(t, "wal_keep_size = 0")
	c.switchWAL(1)
	at := c.must(1, "SELECT pg_current_wal_flush_lsn()")[0][0]
	keep := func(id protocol.NodeID) {
		t.Helper()
		db := c.nodes[id-1]
		db.KeepLogFor(func() map[protocol.NodeID]protocol.LSN {
			return map[protocol.NodeID]protocol.LSN{4: wal.LSNOrZero(at), 5: 0}
		})
		c.until("the slots", func() error {
			_, err := db.owner.Slots.Tend(c.within(), db.role.Look(), db.server.Current().Launch)
			return err
		})
		c.untilAnswer(id, "SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = 'aiondb_ha_node4'", at)
		c.untilAnswer(id, "SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = 'aiondb_ha_node5'",
			wal.FormatLSN(wal.Oldest(db.server.Data())))
	}
	keep(1)
	keep(2)
	if err := c.nodes[0].CheckSetting(c.within(), nil, "max_wal_senders", new("6")); err == nil ||
		!strings.Contains(err.Error(), "at least 7") {
		t.Errorf("the replicas without a vote need WAL senders too, but the check returns %v", err)
	}
	c.switchWAL(1)
	c.must(1, "CHECKPOINT; INSERT INTO t VALUES (2)")
	c.untilRows(2, "2")
	c.must(2, "CHECKPOINT")

	c.reopen(2)
	c.demote(2, 2, 1)
	c.untilRows(2, "2")
	keep(2)
	c.until("the primary to lose its slots", func() error {
		_, err := c.query(1, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name ~ '[45]'")
		return err
	})
	keep(1)
	for id := range protocol.NodeID(2) {
		if c.must(id+1, "CHECKPOINT"); !wal.Has(c.nodes[id].server.Data(), wal.LSNOrZero(at)) {
			t.Errorf("node %d has removed the WAL at %s", id+1, at)
		}
	}
}

// A busy backend outlives a killed postmaster, and may be in the middle of making a slot when the node stops.
func TestCloseEndsOrphansBeforeItRemovesSlots(t *testing.T) {
	c := workingCluster(t, "")
	data := c.nodes[1].server.Data()
	conn, ended := c.hold(2, "SELECT 1"), make(chan struct{})
	go func() {
		defer close(ended)
		// The node drops that slot too, if it sees it.
		_, _ = conn.Query(c.within(), `DO $$ BEGIN LOOP BEGIN
			PERFORM pg_create_physical_replication_slot('aiondb_ha_node9');
			PERFORM pg_drop_replication_slot('aiondb_ha_node9');
			EXCEPTION WHEN undefined_object OR duplicate_object OR object_in_use THEN END; END LOOP; END $$`)
	}()
	c.untilAnswer(2, "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'DO %' AND state = 'active'", "1")
	// The busy backend may notice the death of its postmaster in time. A suspended one cannot.
	pid, err := c.hold(2, "SELECT 1").Query(c.within(), "SELECT pg_backend_pid()")
	check(t, err)
	check(t, syscall.Kill(process.Number(pid[0][0]), syscall.SIGSTOP))
	defer func() {
		check(t, c.nodes[1].server.StopLeftover())
		<-ended
	}()
	for _, name := range []string{"aiondb_ha_node8", "aiondb_ha_node8.tmp"} { // a drop was cut short
		check(t, os.MkdirAll(filepath.Join(data, "pg_replslot", name, "state"), 0o700))
	}
	c.kill(2)
	if left := process.OfServer(data); len(left) > 0 {
		t.Errorf("the processes %v outlive the node", left)
	}
	if slots, _ := filepath.Glob(filepath.Join(data, "pg_replslot", "*")); len(slots) > 0 {
		t.Errorf("the slots %q outlive the node", slots)
	}
}

func TestAddedNodesOutgrowTheWALSenders(t *testing.T) {
	c := workingCluster(t, "")
	set := map[string]string{"max_wal_senders": "10", "work_mem": "7MB"}
	c.nodes[0].UseSettings(set)
	c.untilAnswer(1, "SHOW work_mem", "7MB")
	c.nodes[0].KeepLogFor(func() map[protocol.NodeID]protocol.LSN {
		return map[protocol.NodeID]protocol.LSN{4: 0, 5: 0, 6: 0, 7: 0, 8: 0, 9: 0}
	})
	c.untilWarning(1, "postgres set max_wal_senders=11")
	for nodes, fits := range map[int]bool{8: true, 9: false} {
		if why, err := c.nodes[0].operations.LimitFor(c.within(), nodes); err != nil || (why == "") != fits {
			t.Errorf("%d nodes: %q, %v", nodes, why, err)
		}
	}
	check(t, c.nodes[0].CheckSetting(c.within(), set, "work_mem", new("8MB")))
}
