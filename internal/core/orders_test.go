package core

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/protocol"
)

// overtake returns the answer to an order after meanwhile has run between the order's plan and its commit.
func (r *rig) overtake(order func() error, meanwhile func()) error {
	r.trips.Store(func(_, _ protocol.NodeID) time.Duration { return 10 * time.Millisecond })
	defer r.trips.Store(nil)
	answer := make(chan error, 1)
	go func() { answer <- order() }()
	synctest.Wait() // it asks which nodes answer
	if len(answer) > 0 {
		r.Fatalf("the order has ended too early: %v", <-answer)
	}
	meanwhile()
	return <-answer
}

func TestRemovalIsPlannedAgainAfterAStepOfThePrimary(t *testing.T) {
	inRig(t, func(r *rig) {
		m, ctx := r.primary.Members, r.Context()
		r.must(m.Add(ctx, r.blank.id, MemberOptions{Replica: true}))
		r.must(r.overtake(func() error { return m.Remove(dry.With(ctx), r.blank.id, MemberOptions{}) },
			func() { r.must(m.advance()) }))
		if c, _ := m.planner().Last(r.blank.id); !c.Removed || c.Identity == "" {
			t.Errorf("the record is not that of the primary's step: %+v", c)
		}
	})
}

func TestMoveIsPlannedAgainWhenAnotherHasJustEnded(t *testing.T) {
	inRig(t, func(r *rig) {
		m, ctx, risky := r.primary.Members, r.Context(), MemberOptions{AcceptRisk: true}
		r.must(m.Move(ctx, ids{r.primary.id, r.third.id}, risky))
		ended, want := m.planner().Move, slices.Sorted(slices.Values(ids{r.primary.id, r.replica.id}))
		ended.Done = true
		r.must(r.overtake(func() error { return m.Move(ctx, want, risky) }, func() { r.commit(fsm.MoveCommand(ended)) }))
		if move := m.planner().Move; !move.Pending() || !slices.Equal(move.Voters, want) {
			t.Errorf("the move is %+v, want one to %v", move, want)
		}
	})
}

func TestOrderThatIsPlannedAgainIsCheckedAgain(t *testing.T) {
	inRig(t, func(r *rig) {
		m, other := r.primary.Members, fsm.MemberChange{NodeID: r.blank.id, Identity: "other", Address: "n9:1"}
		r.refused(r.overtake(func() error { return m.Add(r.Context(), r.blank.id, MemberOptions{}) },
			func() {
				time.Sleep(15 * time.Millisecond) // virtual time: Add asks the new node before it plans
				r.commit(fsm.MemberChangeCommand(other))
			}), "never used again")
		if c, _ := m.planner().Last(r.blank.id); c.Identity != other.Identity {
			t.Errorf("the order has replaced the faster one: %+v", c)
		}
	})
}
