package consensus

import (
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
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
