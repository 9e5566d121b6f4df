package core

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
)

func TestDowngradeAfterNewRevisionsIsShown(t *testing.T) {
	inRig(t, func(r *rig) {
		older := r.third.Roster.introduction()
		older.Commands = []string{"KvBatch"}
		expect := func(want int) {
			r.Helper()
			r.primary.peers.AskAll(r.Context(), time.Second)
			if got := r.primary.Roster.Downgraded(); len(got) != want {
				r.Errorf("got %q, want %d warnings", got, want)
			}
		}
		r.third.says(older)
		expect(0)
		r.third.answer.Store(nil)
		expect(0)
		r.commit(command.KvWrite{Key: []byte(command.RevisionOffsetKey), Value: []byte("1000000")}, nil)
		expect(0)
		r.third.says(older)
		expect(1)
	})
}

// A leader that has started after the death of a member has never heard what that one knows.
func TestDiscardNeedsNoOtherMember(t *testing.T) {
	inRig(t, func(r *rig) {
		unknown := r.replica.Roster.introduction()
		unknown.Commands = nil
		r.replica.says(unknown)
		r.primary.peers.AskAll(r.Context(), time.Second)
		r.third.holds(foreignData, *r.end.Load())
		if err := r.primary.Orders.Discard(r.Context(), r.third.id, fsm.Mark{}); err != nil {
			r.Fatal(err)
		}
	})
}
