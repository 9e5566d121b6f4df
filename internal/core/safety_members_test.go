package core

import (
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestOrdersThatWouldRepeatVotes(t *testing.T) {
	inRig(t, func(r *rig) {
		ctx, p, risky := r.Context(), r.primary, MemberOptions{AcceptRisk: true}
		r.refused(p.Replace(ctx, r.replica.id, risky), "has its state directory")
		r.refused(p.Replace(ctx, 4, risky), "not a member")
		r.replica.says(r.blank.introduction())
		r.refused(p.Add(ctx, r.replica.id, risky), "never used again")
		r.blank.says(r.third.introduction())
		r.refused(p.Add(ctx, 4, risky), "belongs to a cluster")
		r.commit(fsm.MemberChangeCommand(fsm.MemberChange{NodeID: 4, Removed: true}))
		r.blank.says(r.blank.introduction())
		r.refused(p.Add(ctx, 4, risky), "never used again")
		r.refused(p.commitChange(ctx, fsm.MemberChange{NodeID: 4}), "revision")
	})
}

func TestRemovalKeepsAQuorum(t *testing.T) {
	inRig(t, func(r *rig) {
		ctx, p, risky := r.Context(), r.primary, MemberOptions{AcceptRisk: true}
		r.refused(p.Remove(ctx, r.replica.id, MemberOptions{}), "--yes")
		r.refused(p.changeMember(ctx, fsm.MemberChange{NodeID: p.id}, progress{}), "hands over first")
		r.third.stop()
		r.refused(p.Remove(ctx, r.replica.id, risky), "lose its quorum")
		r.refused(p.changeMember(ctx, fsm.MemberChange{NodeID: r.replica.id}, progress{}), "lose its quorum")
		r.must(r.third.start())
		r.commit(fsm.WitnessCommand(fsm.NodeMark{NodeID: r.third.id}))
		r.refused(p.Remove(ctx, r.replica.id, risky), "would have data")
	})
}

func TestSuccessorWaitsUntilTheOldDirectoryCountsNoMore(t *testing.T) {
	inRig(t, func(r *rig) {
		p, change := r.primary, fsm.MemberChange{NodeID: r.third.id, Identity: "new", Address: "n9:1"}
		r.commit(fsm.MemberChangeCommand(change))
		if seats := p.introduction().Seats; len(seats) > 0 {
			r.Errorf("the seats %v are offered while the old directory votes", seats)
		}
		r.must(p.changeMember(r.Context(), change, progress{}))
		if slices.Contains(p.Consensus.Voters(), r.third.id) {
			r.Error("the first step has not taken the vote")
		}
		time.Sleep(3 * time.Second)
		r.commit(fsm.WriteSetCommand(fsm.WriteSet{Nodes: ids{1, 2, 3}, Complete: ids{1, 2, 3}}))
		r.refused(p.changeMember(r.Context(), change, progress{}), "still counts")
	})
}

func TestNewcomerVotesWhenItHasCaughtUp(t *testing.T) {
	inRig(t, func(r *rig) {
		ctx, p := r.Context(), r.primary
		change := fsm.MemberChange{NodeID: 4, Identity: "4", Address: "n4:1", Removed: true}
		r.blank.position.Store(&protocol.Position{})
		r.commit(fsm.MemberChangeCommand(change))
		r.must(p.changeMember(ctx, change, progress{}))
		r.blank.join()
		time.Sleep(time.Second)
		r.refused(p.changeMember(ctx, change, progress{}), "not known yet")
		r.refused(p.changeMember(ctx, change, progress{index: 999}), "Raft's log")
		r.refused(p.changeMember(ctx, change, progress{1, *r.end.Load()}), "the database")
		if slices.Contains(p.Consensus.Voters(), 4) {
			r.Error("it votes already")
		}
		r.must(p.changeMember(ctx, change, progress{index: 1}))
	})
}

func TestVotersChangeOnlyAfterAConfirmation(t *testing.T) {
	inRig(t, func(r *rig) {
		unchanged := func(all *raft.Raft, _ uint64, _ time.Duration) raft.IndexFuture { return all.GetConfiguration() }
		r.must(r.primary.ChangeVoters(r.Context(), unchanged))
		r.refused(r.replica.ChangeVoters(r.Context(), unchanged), "no primary has confirmed")
	})
}

func TestWitnessDropsNoRegisteredData(t *testing.T) {
	inRig(t, func(r *rig) {
		r.must(r.third.registerOnce(r.Context()))
		r.third.config.Database = failover.Witness{}
		r.must(r.third.start())
		r.refused(r.third.registerOnce(r.Context()), "registered with a database")
	})
}

func TestOnlyThePrimaryChangesMembers(t *testing.T) {
	inRig(t, func(r *rig) {
		r.commit(fsm.MemberChangeCommand(fsm.MemberChange{NodeID: 4, Identity: "4", Address: "n4:1"}))
		r.replica.tasks.Go(r.replica.changeMembers)
		time.Sleep(time.Second)
		if seats := r.primary.introduction().Seats; len(seats) > 0 {
			r.Errorf("a replica has given away the seats %v", seats)
		}
	})
}

func TestTimingIsNotShortenedBlindly(t *testing.T) {
	inRig(t, func(r *rig) {
		short := fsm.Timing{CheckInterval: 10 * time.Millisecond, CheckTimeout: 40 * time.Millisecond,
			ElectionTimeout: 120 * time.Millisecond}
		r.third.stop()
		r.refused(r.primary.SetTiming(r.Context(), short), "refused")
		r.replica.answer.Store(new(answerer(func(m protocol.Message) (protocol.Message, error) {
			time.Sleep(short.CheckTimeout)
			return m, nil
		})))
		_, err := r.primary.ResetTiming(r.Context(), short)
		r.refused(err, "refused")
		ctx, cancel := bounded(r.Context())
		defer cancel()
		r.refused(r.primary.serveReset(ctx, []byte("{}")), "invalid")
	})
}
