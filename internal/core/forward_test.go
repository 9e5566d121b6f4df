package core

import (
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A node can hear of the new leader before the former one has answered its write.
func TestForwardedWriteOutlastsAHandover(t *testing.T) {
	inRig(t, func(r *rig) {
		r.trips.Store(func(from, to protocol.NodeID) time.Duration {
			if from == r.third.id && to == r.primary.id {
				return 100 * time.Millisecond
			}
			return 0
		})
		written := make(chan error, 1)
		go func() { written <- r.third.write() }()
		time.Sleep(time.Millisecond)
		r.must(r.primary.Consensus.Transfer(r.Context(), r.replica.id))
		r.must(<-written)
	})
}

func TestForwardedDoubtIsNamedOnce(t *testing.T) {
	inRig(t, func(r *rig) {
		r.primary.cut()
		if err := r.replica.write(); err == nil || strings.Count(err.Error(), failover.ErrOutcomeUnknown.Error()) != 1 {
			t.Errorf("a write that the leader could not commit: %v", err)
		}
	})
}
