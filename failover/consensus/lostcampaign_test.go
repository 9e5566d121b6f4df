package consensus

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/protocol"
)

// afterSlowWrite gives all nodes the longest patience.
func afterSlowWrite(all []*member) {
	for _, m := range all {
		m.slowest.Store(int64(maxPatience))
	}
	time.Sleep(2 * maxPatience)
}

func TestFailedPreVoteIsRepeatedSoon(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		afterSlowWrite(all)
		since := time.Now()
		for _, m := range all {
			m.stuck.Store(&since)
		}
		time.Sleep(2 * time.Second)
		for _, m := range all {
			m.stuck.Store(nil)
		}
		time.Sleep(2 * time.Second)
		if !slices.ContainsFunc(all, func(m *member) bool { return m.raft.State() == raft.Leader }) {
			t.Error("no leader two seconds after the disks have returned")
		}
	})
}

func TestSplitVoteIsRepeatedSoon(t *testing.T) {
	for _, voters := range []int{3, 4, 5} {
		inCluster(t, voters, func(t *testing.T, all []*member) {
			afterSlowWrite(all)
			for _, m := range all {
				m.inner.DisconnectAll()
			}
			survivors := all[1:]
			for _, m := range survivors {
				must(t, m.cons.Stand(bounded(t, time.Second)))
				m.trans.elections.campaigns.favor(standing(m.trans.local), all[0].raft.CurrentTerm()+1) // see OwnVote
			}
			time.Sleep(time.Millisecond)
			for _, m := range survivors {
				for _, other := range survivors {
					m.inner.Connect(other.inner.LocalAddr(), other.inner)
				}
			}
			time.Sleep(2 * time.Second)
			if !slices.ContainsFunc(survivors, func(m *member) bool { return m.raft.State() == raft.Leader }) {
				t.Errorf("%d voters have no leader two seconds after a split vote", voters)
			}
		})
	}
}

func TestCandidateWaitsForAVoteThatWouldDecide(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		afterSlowWrite(all)
		candidate, slow := all[1], all[2]
		for _, m := range all {
			m.inner.DisconnectAll()
		}
		var gaveUp atomic.Bool
		hole := candidate.valve.swallow(func(to raft.ServerID, request any) bool {
			if _, is := request.(*raft.RequestPreVoteRequest); is {
				gaveUp.Store(true)
			}
			return to == ServerID(slow.trans.local)
		})
		defer close(hole.over)
		must(t, candidate.cons.Stand(bounded(t, time.Second)))
		if time.Sleep(2 * time.Second); gaveUp.Load() {
			t.Error("the candidate has begun another campaign")
		}
	})
}

// A node that was told to stand stays a candidate when another one wins that term, and ignores the next order.
func TestBeatenCandidateTakesOverSoon(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		afterSlowWrite(all)
		beaten, winner := all[0], all[1]
		hole := beaten.valve.swallow(func(raft.ServerID, any) bool { return true })
		defer close(hole.over)
		must(t, beaten.cons.NewTerm(bounded(t, time.Second)))
		must(t, winner.cons.Stand(bounded(t, time.Second)))
		time.Sleep(10 * time.Millisecond)
		beaten.valve.hole.Store(nil)
		time.Sleep(time.Second)
		must(t, winner.cons.Transfer(bounded(t, time.Second), beaten.trans.local))
	})
}

// Followers notice the silence one after the other, so each is the first that the one before it would vote for. None
// has a quorum then, and each request renews the claim.
//
//test:long
func TestExclusivePreVotesBlockNoElection(t *testing.T) {
	for range 20 {
		inCluster(t, 5, func(t *testing.T, all []*member) {
			afterSlowWrite(all)
			all[0].inner.DisconnectAll()
			for _, m := range all[1:] {
				m.inner.Disconnect(all[0].inner.LocalAddr())
			}
			time.Sleep(1500 * time.Millisecond)
			if !slices.ContainsFunc(all[1:], func(m *member) bool { return m.raft.State() == raft.Leader }) {
				t.Error("no leader after three election timeouts")
			}
		})
	}
}

// withBeatenCandidate runs a test when a candidate knows the winner of its term, and has missed that one's last entry.
func withBeatenCandidate(t *testing.T, test func(t *testing.T, beaten, winner, third *member)) {
	inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
		beaten, winner, third := all[0], all[1], all[2]
		must(t, <-beaten.proposing(t))
		time.Sleep(100 * time.Millisecond)
		hole := beaten.valve.swallow(func(raft.ServerID, any) bool { return true })
		defer close(hole.over)
		must(t, beaten.cons.NewTerm(bounded(t, time.Second)))
		must(t, winner.cons.Stand(bounded(t, time.Second)))
		time.Sleep(10 * time.Millisecond)
		beaten.valve.hole.Store(nil)
		winner.valve.cut.Store(ServerID(beaten.trans.local))
		must(t, <-winner.proposing(t))
		if leader, _ := beaten.cons.Leader(); beaten.raft.State() != raft.Candidate || leader != winner.trans.local {
			t.Fatalf("the beaten node is a %s with the leader %d", beaten.raft.State(), leader)
		}
		test(t, beaten, winner, third)
	})
}

func TestBeatenCandidateOutlivesTheWinner(t *testing.T) {
	withBeatenCandidate(t, func(t *testing.T, beaten, winner, third *member) {
		winner.inner.DisconnectAll()
		beaten.inner.Disconnect(winner.inner.LocalAddr())
		third.inner.Disconnect(winner.inner.LocalAddr())
		time.Sleep(3 * time.Second)
		if third.raft.State() != raft.Leader {
			t.Errorf("the survivor with the longer log is a %s", third.raft.State())
		}
	})
}

// Clearing the leader must not raise the term, which would depose a winner that is only cut off.
func TestBeatenCandidateSparesAWinnerThatItCannotHear(t *testing.T) {
	withBeatenCandidate(t, func(t *testing.T, beaten, winner, _ *member) {
		term := winner.raft.CurrentTerm()
		time.Sleep(3 * time.Second)
		if leader, own := beaten.cons.Leader(); leader != protocol.NoNode || own != term {
			t.Errorf("the beaten node has the leader %d in term %d, want none in term %d", leader, own, term)
		}
		must(t, <-winner.proposing(t))
	})
}
