package consensus

import (
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// skipsSnapshot writes, and reports whether Raft then leaves out a snapshot of its own.
func (m *member) skipsSnapshot(t *testing.T) bool {
	t.Helper()
	m.write(t, 5)
	err := m.raft.Snapshot().Error()
	if !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		must(t, err)
	}
	return err != nil
}

//test:long
func TestSlowSnapshotIsFollowedByEntries(t *testing.T) {
	inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
		leader, follower := all[0], all[1]
		follower.restoring.Store(int64(3 * time.Second))
		stickInSnapshot(t, leader, follower)
		leader.valve.hole.Store(nil)
		for range 16 {
			time.Sleep(500 * time.Millisecond)
			leader.skipsSnapshot(t)
		}
		time.Sleep(100 * time.Millisecond)
		if has, want := follower.fsm.Applied(), leader.fsm.Applied(); has != want {
			t.Errorf("the follower is at %d, the leader at %d", has, want)
		}
		if first, err := leader.trans.log.FirstIndex(); err != nil || first+1 < leader.raft.LastIndex() {
			t.Errorf("the leader still has its log from %d to %d: %v", first, leader.raft.LastIndex(), err)
		}
	})
}

//test:long
func TestCatchUpDoesNotKeepTheLogForGood(t *testing.T) {
	for name, end := range map[string]func(t *testing.T, leader, follower *member){
		"the snapshot has failed": func(_ *testing.T, leader, follower *member) {
			leader.valve.cut.Store(ServerID(follower.trans.local))
			time.Sleep(2 * pace.Near.Work())
		},
		"no entry follows it": func(t *testing.T, leader, follower *member) {
			id := ServerID(follower.trans.local)
			leader.trans.replication.catchUps.begin(id, &raft.InstallSnapshotRequest{Term: leader.raft.CurrentTerm(),
				LastLogIndex: 10})(true)
			if !leader.skipsSnapshot(t) {
				t.Error("the node has had no time for its first entries")
			}
			time.Sleep(pace.Near.Work())
		},
	} {
		t.Run(name, func(t *testing.T) {
			inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
				leader := all[0]
				hole := stickInSnapshot(t, leader, all[1])
				defer close(hole.over)
				hole.await(t)
				if !leader.skipsSnapshot(t) {
					t.Fatal("Raft has taken a snapshot while another one is on its way")
				}
				must(t, leader.cons.Compact(1))
				if first, err := leader.trans.log.FirstIndex(); err != nil || first != leader.raft.LastIndex() {
					t.Errorf("after Compact, the log goes from %d to %d: %v", first, leader.raft.LastIndex(), err)
				}
				if end(t, leader, all[1]); leader.skipsSnapshot(t) {
					t.Error("the leader still waits for the node")
				}
			})
		})
	}
}
