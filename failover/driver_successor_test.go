package failover

import (
	"context"
	"errors"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

// allReachable is the Health of a node that hears all voters.
type allReachable struct{ Health }

func (allReachable) Reachable() []protocol.NodeID         { return []protocol.NodeID{1, 2, 3} }
func (allReachable) BestReplica() (protocol.NodeID, bool) { return 2, true }

// A transfer can succeed although its target never takes over, so only a ballot ends the round of offers.
func TestOffersTakeTurnsUntilABallot(t *testing.T) {
	withBench(t, func(b *bench) {
		b.driver.cfg.Health = allReachable{}
		offer := func(want protocol.NodeID) {
			t.Helper()
			to, err := b.driver.successor()
			if err != nil || to != want || b.driver.transfer(b.t.Context(), to) != nil {
				t.Errorf("the offer goes to node %d, want %d: %v", to, want, err)
			}
		}
		offer(2)
		if to := b.driver.unlessDeclined(2); to != 3 {
			t.Errorf("node %d replaces a named node that has declined", to)
		}
		offer(3)
		offer(2)
		_, _ = b.driver.HandleMessage(b.t.Context(), 2, protocol.BallotRequest{Epoch: 9, CandidateID: 2})
		offer(2)
	})
}

type snapshotError struct{ error }

func (snapshotError) CatchesUp() {}

// snapshotRaft fails as many transfers as a snapshot takes.
type snapshotRaft struct {
	Consensus
	left int
}

func (r *snapshotRaft) Transfer(context.Context, protocol.NodeID) error {
	if r.left--; r.left >= 0 {
		return snapshotError{errors.New("it needs a snapshot")}
	}
	return nil
}

func TestOnlyTheLastCandidateGetsTimeForASnapshot(t *testing.T) {
	withBench(t, func(b *bench) {
		raft := &snapshotRaft{Consensus: b.driver.cfg.Raft}
		b.driver.cfg.Health, b.driver.cfg.Raft = allReachable{}, raft
		for i, offer := range []struct {
			to    protocol.NodeID
			waits bool
		}{{2, false}, {2, false}, {3, true}, {3, false}} {
			raft.left = 3
			if err := b.driver.transfer(b.t.Context(), offer.to); (err == nil) != offer.waits {
				t.Errorf("offer %d, %+v: %v", i, offer, err)
			}
		}
	})
}

// oneReachable is the Health of a node that hears only node 2.
type oneReachable struct{ allReachable }

func (oneReachable) Reachable() []protocol.NodeID { return []protocol.NodeID{1, 2} }

// Each promotion that fails here begins a term, and with it the snapshot anew.
func TestASingleCandidateGetsTimeForASnapshot(t *testing.T) {
	withBench(t, func(b *bench) {
		raft := &snapshotRaft{Consensus: b.driver.cfg.Raft}
		b.driver.cfg.Health, b.driver.cfg.Raft = oneReachable{}, raft
		for i, waits := range []bool{false, true, true} {
			raft.left = 3
			to, _ := b.driver.successor()
			if err := b.driver.transfer(b.t.Context(), to); to != 2 || (err == nil) != waits {
				t.Errorf("offer %d, to node %d: %v", i, to, err)
			}
		}
	})
}
