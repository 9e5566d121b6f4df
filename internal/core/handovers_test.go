package core

import (
	"context"
	"errors"
	"iter"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/plan"
)

// A primary without a successor adopts a timing itself, which ends its epoch.
func TestPrimaryDrainsBeforeItRestartsRaft(t *testing.T) {
	inRig(t, func(r *rig) {
		h := r.primary
		h.tasks.Go(h.Timing.takeTurns)
		wanted := fsm.Timing{CheckInterval: 100 * time.Millisecond, CheckTimeout: 400 * time.Millisecond,
			ElectionTimeout: 900 * time.Millisecond}
		r.commit(fsm.TimingCommand(wanted))
		_, revision := h.cluster.State().Timing()
		next, park := iter.Pull(h.Driver.WatchPrimary(r.Context(), true))
		defer park()
		next()
		adopted := make(chan error, 1)
		go func() {
			adopted <- h.Timing.take(plan.TimingStep{Do: plan.Adopt, Node: h.id}, h.times.Load(), revision)
		}()
		if state, _ := next(); !state.Awaited {
			r.Errorf("a proxy is told %+v, want a drain", state)
		}
		park()
		r.must(<-adopted)
		if got := h.Timing.Settings().CheckTimeout; got != wanted.CheckTimeout {
			r.Errorf("the timeout is %v", got)
		}
	})
}

// Abort is what is left of Close when the handover has used up its time.
func TestClosingNodeWithAHungDatabaseDoesNotLead(t *testing.T) {
	inRig(t, func(r *rig) {
		r.primary.demotion.Store(time.Minute)
		closed := make(chan error, 1)
		go func() { closed <- r.primary.Abort() }()
		time.Sleep(2 * time.Second)
		if next := r.serving(); next == nil || next == r.primary {
			r.Errorf("no other node serves: %+v", r.replica.Driver.Status())
		}
		r.refused(<-closed, "a call of the database has not returned")
	})
}

// An upgrade and a new timing end the primary's term on purpose. Two of them in a row are no sign of flapping links.
func TestPlannedElectionsKeepThePrimary(t *testing.T) {
	for name, act := range map[string]func(context.Context, *host) error{
		"a new term": func(ctx context.Context, h *host) error { return h.Consensus.NewTerm(ctx) },
		"a restart of Raft": func(ctx context.Context, h *host) error {
			return errors.Join(h.restartRaft(), h.Consensus.Stand(ctx))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inRig(t, func(r *rig) {
				r.exchange()
				for range 3 {
					h, before := r.primary, r.primary.Driver.Status().Epoch
					r.must(h.Driver.Interrupt(r.Context(), name, func(ctx context.Context) error { return act(ctx, h) }))
					time.Sleep(2 * time.Second)
					if s := h.Driver.Status(); r.serving() != h || s.Epoch == before {
						r.Fatalf("after epoch %d, node %d has %+v", before, h.id, s)
					}
				}
			})
		})
	}
}
