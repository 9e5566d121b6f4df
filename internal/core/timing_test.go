package core

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/protocol"
)

// An older version reads a reset without the field that makes it automatic. It refuses one without durations.
func TestOlderVersionCannotPinAnAutomaticReset(t *testing.T) {
	for _, automatic := range []bool{false, true} {
		inRig(t, func(r *rig) {
			for _, h := range r.founders() {
				h.tasks.Go(h.Timing.takeTurns)
			}
			var read upkeep.Shared[directory.AdoptedTiming]
			older := answerer(func(m protocol.Message) (protocol.Message, error) {
				if request, is := m.(protocol.ForwardRequest); is && request.Kind == protocol.ForwardResetTiming {
					var order directory.AdoptedTiming
					if err := json.Unmarshal(request.Payload, &order); err != nil {
						r.Error(err)
					}
					read.Store(order)
				}
				return nil, errInjected
			})
			r.third.answer.Store(&older)
			wanted := r.primary.Timing.chosen(time.Second, "")
			wanted.Automatic, wanted.Gentle = automatic, false
			if _, err := r.primary.Timing.Reset(r.Context(), wanted); err != nil {
				r.Fatal(err)
			}
			if refuses := read.Load().Timing == (fsm.Timing{}); refuses != automatic {
				r.Errorf("automatic: %v, and an older version reads %+v", automatic, read.Load())
			}
			if got := r.replica.Timing.Latest(); got.CheckTimeout != time.Second || got.Automatic != automatic {
				r.Errorf("automatic: %v, and a node of this version has %+v", automatic, got)
			}
		})
	}
}
