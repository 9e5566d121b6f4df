package core

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

//test:long
func TestRemovedNodeIsRarelyAsked(t *testing.T) {
	inRig(t, func(r *rig) {
		var asked atomic.Int32
		silence := new(answerer(func(protocol.Message) (protocol.Message, error) {
			asked.Add(1)
			return nil, errInjected
		}))
		expect := func(when string, want int32) {
			r.Helper()
			asked.Store(0)
			for range 5 {
				r.primary.peers.AskAll(r.Context(), time.Second)
			}
			if got := asked.Load(); got != want {
				r.Errorf("%s: asked %d times in 5 rounds, want %d", when, got, want)
			}
		}
		r.blank.answer.Store(silence)
		expect("before the removal", 5)
		r.commit(fsm.MemberChangeCommand(fsm.MemberChange{NodeID: r.blank.id, Removed: true}))
		time.Sleep(pace.PatienceLong)
		expect("after the removal", 1)

		time.Sleep(pace.PatienceLong)
		r.blank.answer.Store(nil)
		for range 2 {
			if _, heard := r.primary.peers.AskAll(r.Context(), time.Second)[r.blank.id]; !heard {
				r.Error("a removed node that answers is not asked")
			}
		}

		r.blank.answer.Store(silence)
		r.commit(fsm.MemberChangeCommand(fsm.MemberChange{NodeID: r.blank.id, Identity: "new", Removed: true}))
		expect("with a new directory", 5)
	})
}
