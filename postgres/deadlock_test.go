package postgres

import (
	"errors"
	"runtime"
	"syscall"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// Sessions wait for a lock on pg_authid, and the replay waits for their snapshots before it gets to the lock's release.
func TestReplicaBreaksADeadlockOfLoginsAndReplay(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the titles of processes need Linux")
	}
	t.Parallel()
	c := workingCluster(t, decide.WaySetting+" = relay\nmax_standby_streaming_delay = -1\nautovacuum = off\n"+
		"max_standby_archive_delay = -1\nauthentication_timeout = 600\nhot_standby_feedback = off\nwal_level = logical")
	cleaner := c.hold(1, "VACUUM pg_shdescription") // it is shared, so its cleanup conflicts with every database
	oldest := c.hold(1, "BEGIN; SELECT txid_current()")
	c.must(1, "COMMENT ON DATABASE postgres IS 'leaves a dead row'")
	reader, bystander := c.hold(2, "SELECT 1"), c.hold(2, "BEGIN; SELECT 1")
	locker := c.hold(1, "BEGIN; LOCK pg_authid; SELECT pg_switch_wal()")
	c.untilFault(2, "a lock on a system catalog")
	c.untilFault(3, "a lock on a system catalog")
	if c.nodes[2].server.Programs().Major >= 17 { // that worker waits too, and is no client
		c.configure(3, "sync_replication_slots = on\nhot_standby_feedback = on")
	}
	c.reopen(3) // this node gets no session of its own

	ended := make(chan error, 2)
	go func() {
		_, err := reader.Query(t.Context(), "SELECT FROM pg_authid")
		ended <- err
	}()
	go func() {
		_, err := c.connect(t.Context(), 2)
		ended <- err
	}()
	c.until("sessions that wait on both replicas", func() error {
		if len(process.OfLockWaiters(c.nodes[1].server.Data())) < 2 ||
			len(process.OfLockWaiters(c.nodes[2].server.Data())) < 1 {
			return errors.New("there are too few")
		}
		return nil
	})
	_, err := oldest.Query(c.within(), "ROLLBACK")
	check(t, err)
	c.until("a replay that waits", func() error {
		if len(ended) > 0 || process.ReplayWaits(c.nodes[1].server.Data()) {
			return nil
		}
		process.SignalAll(process.OfLockWaiters(c.nodes[0].server.Data()), syscall.SIGTERM) // they keep the dead row
		for _, statement := range []string{"VACUUM pg_shdescription", "SELECT txid_current()"} {
			_, err := cleaner.Query(c.within(), statement)
			check(t, err)
		}
		return errors.New("it goes on")
	})
	check(t, locker.Close())
	c.must(1, "INSERT INTO t VALUES (2)")

	for _, id := range others(1) {
		c.demote(id, 2, 1)
		c.untilFault(id, "")
		c.untilAnswer(id, "SELECT max(id) FROM t", "2")
	}
	if first, second := <-ended, <-ended; first == nil && second == nil {
		t.Error("no session was ended, so there was no deadlock")
	}
	if _, err := bystander.Query(c.within(), "COMMIT"); err != nil {
		t.Errorf("a session that waited for nothing: %v", err)
	}
}
