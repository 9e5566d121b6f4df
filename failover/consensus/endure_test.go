package consensus

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
)

// waitLong gives followers a long timeout, as after a raise that only they have adopted.
func waitLong(followers []*member) {
	for _, m := range followers {
		m.trans.elections.timeout.Store(int64(time.Minute))
		m.trans.heartbeat.Store(int64(time.Minute))
	}
}

// A leader whose answers are held up steps down after the longer of its own timeout and that of Endure. Meanwhile it
// has no lease, and confirms no read.
func TestLeaderEnduresLateAnswers(t *testing.T) {
	for _, timeouts := range []time.Duration{0, 1, 3} {
		inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
			leader := all[0]
			own := time.Duration(leader.trans.replication.endurance.own.Load())
			limit := max(timeouts, 1) * own
			waitLong(all[1:])
			leader.cons.Endure(timeouts * own)
			epoch := lead(t, leader)
			time.Sleep(own)
			held := make(chan struct{})
			defer close(held)
			leader.valve.held.Store(&held)
			time.Sleep(limit - own*3/4)
			if leader.raft.State() != raft.Leader {
				t.Fatalf("with %d timeouts, the leader has stepped down early", timeouts)
			}
			if timeouts > 1 && leader.guard.Check(epoch) == nil {
				t.Error("the lease was renewed without an answer")
			}
			if _, err := leader.cons.ReadIndex(bounded(t, own/2)); !errors.Is(err, failover.ErrNoQuorum) &&
				!errors.Is(err, failover.ErrNotLeader) {
				t.Errorf("a read without an answer got %v", err)
			}
			time.Sleep(own / 2)
			if leader.raft.State() == raft.Leader {
				t.Errorf("with %d timeouts, the leader outlasts them", timeouts)
			}
		})
	}
}

// Answers that come after the leader's own timeout, again and again, do not end its term.
func TestLeaderKeepsItsTermWithLateAnswers(t *testing.T) {
	inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
		leader := all[0]
		own := time.Duration(leader.trans.replication.endurance.own.Load())
		waitLong(all[1:])
		leader.cons.Endure(8 * own)
		epoch := lead(t, leader)
		time.Sleep(own)
		for range 10 {
			held := make(chan struct{})
			leader.valve.held.Store(&held)
			time.Sleep(3 * own)
			close(held)
			synctest.Wait()
		}
		time.Sleep(own)
		if err := leader.guard.Check(epoch); err != nil || leader.raft.State() != raft.Leader {
			t.Errorf("the node is %v, and its guard says %v", leader.raft.State(), err)
		}
	})
}
