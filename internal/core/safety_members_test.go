package core

import (
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestOrdersThatWouldRepeatVotes(t *testing.T) {
	inRig(t, func(r *rig) {
		ctx, p, risky := r.Context(), r.primary, MemberOptions{AcceptRisk: true}
		r.refused(p.Members.Replace(ctx, r.replica.id, risky), "has its state directory")
		r.refused(p.Members.Replace(ctx, 4, risky), "not a member")
		r.replica.says(r.blank.Roster.introduction())
		r.refused(p.Members.Add(ctx, r.replica.id, risky), "never used again")
		r.blank.says(r.third.Roster.introduction())
		r.refused(p.Members.Add(ctx, 4, risky), "belongs to a cluster")
		r.commit(fsm.MemberChangeCommand(fsm.MemberChange{NodeID: 4, Removed: true}))
		r.blank.says(r.blank.Roster.introduction())
		r.refused(p.Members.Add(ctx, 4, risky), "never used again")
		r.refused(p.Members.commitChange(ctx, fsm.MemberChange{NodeID: 4}), "revision")
	})
}

func TestRemovalKeepsAQuorum(t *testing.T) {
	inRig(t, func(r *rig) {
		ctx, p, risky := r.Context(), r.primary, MemberOptions{AcceptRisk: true}
		r.refused(p.Members.Remove(ctx, r.replica.id, MemberOptions{}), "--yes")
		r.refused(p.Members.step(fsm.MemberChange{NodeID: p.id}, plan.Evidence{}), "hands over first")
		r.third.stop()
		r.refused(p.Members.Remove(ctx, r.replica.id, risky), "lose its quorum")
		r.refused(p.Members.step(fsm.MemberChange{NodeID: r.replica.id}, plan.Evidence{}), "lose its quorum")
		r.must(r.third.start())
		r.commit(fsm.WitnessCommand(fsm.NodeMark{NodeID: r.third.id}))
		r.refused(p.Members.Remove(ctx, r.replica.id, risky), "would have data")
	})
}

func TestSuccessorWaitsUntilTheOldDirectoryCountsNoMore(t *testing.T) {
	inRig(t, func(r *rig) {
		p, change := r.primary, fsm.MemberChange{NodeID: r.third.id, Identity: "new", Address: "n9:1"}
		r.commit(fsm.MemberChangeCommand(change))
		if seats := p.Roster.introduction().Seats; len(seats) > 0 {
			r.Errorf("the seats %v are offered while the old directory votes", seats)
		}
		r.must(p.Members.step(change, plan.Evidence{}))
		if slices.Contains(p.Consensus.Voters(), r.third.id) {
			r.Error("the first step has not taken the vote")
		}
		time.Sleep(3 * time.Second)
		r.commit(fsm.WriteSetCommand(fsm.WriteSet{Nodes: ids{1, 2, 3}, Complete: ids{1, 2, 3}}))
		time.Sleep(3 * time.Second) // each change begins an epoch
		p = r.hosts[p.Driver.Status().Primary]
		r.refused(p.Members.step(change, plan.Evidence{}), "still counts")
	})
}

// A primary plans with its latest configuration, which a failover may undo before the plan is carried out.
func TestSeatIsNotFreedWhileItsNodeIsListed(t *testing.T) {
	inRig(t, func(r *rig) {
		r.commit(fsm.MemberChangeCommand(fsm.MemberChange{NodeID: r.third.id, Identity: "new", Address: "n9:1"}))
		change, _ := r.primary.Members.planner().Last(r.third.id)
		r.refused(r.primary.Members.freeSeat(r.Context(), change), "still in Raft's configuration")
		if err := r.replica.Members.freeSeat(r.Context(), change); err == nil {
			r.Error("a deposed primary has freed the seat through its successor")
		}
		if seats := r.primary.Roster.introduction().Seats; len(seats) > 0 {
			r.Errorf("the seats %v are offered while the old directory votes", seats)
		}
	})
}

func TestRemovalEndsWhoseSeatWasFreedTooEarly(t *testing.T) {
	inRig(t, func(r *rig) {
		change := fsm.MemberChange{NodeID: r.third.id, Removed: true}
		r.commit(fsm.MemberChangeCommand(change))
		r.must(r.primary.Members.step(change, plan.Evidence{}))
		if slices.Contains(r.primary.Consensus.Voters(), r.third.id) {
			r.Error("the removed node keeps its vote")
		}
	})
}

func TestNewcomerVotesWhenItHasCaughtUp(t *testing.T) {
	inRig(t, func(r *rig) {
		p := r.primary
		change := fsm.MemberChange{NodeID: 4, Identity: "4", Address: "n4:1", Removed: true}
		r.blank.position.Store(&protocol.Position{})
		r.commit(fsm.MemberChangeCommand(change))
		r.must(p.Members.step(change, plan.Evidence{}))
		r.blank.membership.join()
		time.Sleep(time.Second)
		r.refused(p.Members.step(change, plan.Evidence{}), "not known yet")
		r.refused(p.Members.step(change, plan.Evidence{Index: 999}), "Raft's log")
		r.refused(p.Members.step(change, plan.Evidence{Index: 1, Position: *r.end.Load()}), "the database")
		if slices.Contains(p.Consensus.Voters(), 4) {
			r.Error("it votes already")
		}
		r.must(p.Members.step(change, plan.Evidence{Index: 1}))
	})
}

func TestVotersChangeOnlyAfterAConfirmation(t *testing.T) {
	inRig(t, func(r *rig) {
		unchanged := func(all *raft.Raft, _ uint64, _ time.Duration) raft.IndexFuture { return all.GetConfiguration() }
		r.must(r.primary.Members.ChangeVoters(r.Context(), unchanged))
		r.refused(r.replica.Members.ChangeVoters(r.Context(), unchanged), "no primary has confirmed")
	})
}

func TestWitnessDropsNoRegisteredData(t *testing.T) {
	inRig(t, func(r *rig) {
		r.must(r.third.registrar.registerOnce(r.Context()))
		r.third.config.Database = failover.Witness{}
		r.must(r.third.start())
		r.refused(r.third.registrar.registerOnce(r.Context()), "registered with a database")
	})
}

func TestOnlyThePrimaryChangesMembers(t *testing.T) {
	inRig(t, func(r *rig) {
		r.commit(fsm.MemberChangeCommand(fsm.MemberChange{NodeID: 4, Identity: "4", Address: "n4:1"}))
		r.must(r.replica.Members.advance())
		r.refused(r.replica.Members.step(fsm.MemberChange{NodeID: 4}, plan.Evidence{}), "not primary")
		time.Sleep(time.Second)
		if seats := r.primary.Roster.introduction().Seats; len(seats) > 0 {
			r.Errorf("a replica has given away the seats %v", seats)
		}
	})
}

func TestTimingIsNotShortenedBlindly(t *testing.T) {
	inRig(t, func(r *rig) {
		short := fsm.Timing{CheckInterval: 10 * time.Millisecond, CheckTimeout: 40 * time.Millisecond,
			ElectionTimeout: 120 * time.Millisecond}
		r.third.stop()
		r.refused(r.primary.Timing.Set(r.Context(), short), "refused")
		r.replica.answer.Store(new(answerer(func(m protocol.Message) (protocol.Message, error) {
			time.Sleep(short.CheckTimeout)
			return m, nil
		})))
		_, err := r.primary.Timing.Reset(r.Context(), short)
		r.refused(err, "refused")
		ctx, cancel := r.primary.calls.Bounded(r.Context())
		defer cancel()
		r.refused(r.primary.Timing.serveReset(ctx, []byte("{}")), "invalid")
	})
}
