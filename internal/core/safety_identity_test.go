package core

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/remains"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// heartbeat sends one of Raft's heartbeats in the name of a node.
func (h *host) heartbeat(from *host) error {
	_, wire := raft.NewInmemTransport("")
	wire.Connect("", h.wire)
	return wire.AppendEntries("", "", &raft.AppendEntriesRequest{Term: from.Consensus.Raft().CurrentTerm(),
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(from.id.String())}},
		new(raft.AppendEntriesResponse))
}

func TestOutsidersGetNoAnswers(t *testing.T) {
	inRig(t, func(r *rig) {
		_, err := r.primary.Call(r.Context(), 4, r.primary.Driver.Heartbeat())
		r.refused(err, "does not take part")
		r.refused(r.blank.heartbeat(r.primary), "does not take part")
		r.commit(fsm.MemberChangeCommand(fsm.MemberChange{NodeID: r.third.id, Removed: true}))
		_, err = r.third.Call(r.Context(), r.replica.id, r.third.Driver.Heartbeat())
		r.refused(err, "does not take part")
		_, err = r.third.Call(r.Context(), r.replica.id,
			protocol.ForwardRequest{Kind: protocol.ForwardRecover, Payload: []byte("{}")})
		r.refused(err, "does not take part")
		r.refused(r.replica.heartbeat(r.third), "removed")
	})
}

// The driver makes the promise again when it starts, so this node has none.
func TestPromiseHoldsBeforeRaftStarts(t *testing.T) {
	inRig(t, func(r *rig) {
		h := r.third
		r.must(h.config.Floor.Promise(99, h.id, time.Now()))
		for _, step := range h.Steps() {
			if step.Name == "raft" {
				break
			}
			r.must(step.Take(r.Context()))
		}
		r.refused(h.heartbeat(r.primary), "promised")
		r.refused(PrepareFloor(r.newFloor(), h.config.Log), "restore the file")
	})
}

func TestNodeThatLostRaftsStateHasNoVote(t *testing.T) {
	inRig(t, func(r *rig) {
		r.third.config.Log = logstore.NewMemory()
		r.must(r.third.start())
		r.refused(r.third.heartbeat(r.primary), "does not take part")
	})
}

func TestOldCopyDoesNotStart(t *testing.T) {
	inRig(t, func(r *rig) {
		for why, remembered := range map[string]peers.Trace{"promised epoch": {Floor: 99},
			"up to index": {Term: 99, Index: 999}} {
			i := r.replica.Roster.introduction()
			i.Traces[r.third.id] = remembered
			r.replica.says(i)
			r.refused(r.third.start(), why)
		}
	})
}

func TestBlankNodeTakesOnlyItsOwnSeat(t *testing.T) {
	inRig(t, func(r *rig) {
		offer := func(identity string) {
			i := r.replica.Roster.introduction()
			i.Seats[4], i.Traces[4] = directory.Seat{Identity: identity, Revision: 9}, peers.Trace{Floor: 1}
			r.replica.says(i)
			time.Sleep(time.Second)
		}
		r.blank.tasks.Go(r.blank.membership.join)
		offer("another directory")
		r.refused(r.blank.heartbeat(r.primary), "does not take part")
		offer("4")
		r.must(r.blank.heartbeat(r.primary))
		if floor := r.blank.config.Floor.Current().Epoch; floor < 1 {
			r.Errorf("the floor is %d, below the promise of the lost directory", floor)
		}
	})
}

func TestNothingBeginsBeforeItIsStored(t *testing.T) {
	inRig(t, func(r *rig) {
		r.blank.full.Store(true)
		r.refused(r.blank.membership.begin(r.blank.identity, map[protocol.NodeID]string{4: "4"}), "injected")
		r.blank.tasks.Go(func() { _ = r.blank.membership.takeSeat(r.blank.identity) })
		time.Sleep(time.Second)
		r.refused(r.blank.heartbeat(r.primary), "does not take part")

		r.third.full.Store(true)
		_, err := r.third.Timing.useTiming(&directory.AdoptedTiming{Revision: 9,
			Timing: fsm.Timing{CheckInterval: time.Second, CheckTimeout: 2 * time.Second, ElectionTimeout: 5 * time.Second}})
		r.refused(err, "injected")
	})
}

func TestDismissedNodeLeavesForGood(t *testing.T) {
	for _, running := range []bool{true, false} {
		inRig(t, func(r *rig) {
			p, i := r.primary, r.replica.Roster.introduction()
			i.Seats[p.id] = directory.Seat{Identity: "successor", Revision: 99}
			r.replica.says(i)
			if running {
				epoch := p.Driver.Status().Epoch
				p.tasks.Go(p.exchange)
				time.Sleep(peers.Interval + time.Millisecond)
				if p.Guard.Check(epoch) == nil || p.Waiting() == "" {
					r.Error("it still acknowledges, or answers ballots")
				}
				r.refused(p.heartbeat(r.third), "does not take part")
			} else {
				r.refused(p.start(), "taken the place")
			}
			i = r.replica.Roster.introduction()
			i.Seats[p.id] = directory.Seat{Identity: p.identity.ID, Revision: 5} // this node has missed the replacement
			r.replica.says(i)
			r.refused(p.start(), "taken the place")
		})
	}
}

func TestFounderNeedsTheSameList(t *testing.T) {
	own := peers.Introduction{Identity: Identity{ID: "A"}, Nodes: []string{"a:1", "b:1"}}
	other := peers.Introduction{Identity: Identity{Founders: map[protocol.NodeID]string{1: "A"}}, Nodes: []string{"a:1",
		"c:1"}}
	for length := range 3 {
		own := own
		own.Nodes = own.Nodes[:length]
		if founders, _ := admission(1, own, map[protocol.NodeID]peers.Introduction{2: other}); founders != nil {
			t.Errorf("with the list %q it begins a cluster", own.Nodes)
		}
	}
}

func (h *host) remains() remains.Remains {
	h.stop()
	return remains.Remains{Local: h.id, Identity: h.identity, SaveIdentity: h.config.SaveIdentity,
		Stores: consensus.Stores{Log: h.config.Log, Stable: h.config.Log, Snapshots: h.config.Snapshots, Epoch: 5000}}
}

func TestRecoveryNeedsAMemberWithData(t *testing.T) {
	inRig(t, func(r *rig) {
		_, err := r.blank.remains().Survey()
		r.refused(err, "no member")
		r.commit(fsm.WitnessCommand(fsm.NodeMark{NodeID: r.third.id}))
		_, err = r.third.remains().Survey()
		r.refused(err, "is a witness")
	})
	inRig(t, func(r *rig) {
		r.halt()
		_, err := r.primary.remains().Survey()
		r.refused(err, "Unknown")
	})
}

func TestRecoveryOutranksTheLostNodes(t *testing.T) {
	inRig(t, func(r *rig) {
		remains := r.third.remains()
		before, err := remains.Survey()
		r.must(err)
		r.must(remains.Recover(before, fsm.Mark{At: time.Now()}))
		after, err := remains.Survey()
		r.must(err)
		if after.Term < uint64(remains.Stores.Epoch)+custody.RecoveryEpochs ||
			after.Index < before.Index+custody.RecoveryEntries {
			r.Errorf("it goes on in term %d at index %d, which the lost nodes may have used", after.Term, after.Index)
		}
		r.must(r.third.start())
		r.refused(r.third.heartbeat(r.primary), "removed")
	})
}
