package failover

import (
	"context"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A ballot whose answers need a dial over a long link is won, if the driver knows the distance.
func TestBallotWaitsForFarVoters(t *testing.T) {
	const trip = 300 * time.Millisecond
	for known, want := range map[time.Duration]protocol.NodeRole{0: protocol.RoleReplica, trip: protocol.RolePrimary} {
		withBench(t, func(b *bench) {
			b.driver.cfg.RoundTrips = &RoundTrips{Recent: func(protocol.NodeID) time.Duration { return known }}
			b.call = func(ctx context.Context, to protocol.NodeID, m protocol.Message) (protocol.Message, error) {
				if !pause(ctx, 4*trip) {
					return nil, ctx.Err()
				}
				request, _ := m.(protocol.BallotRequest)
				return protocol.BallotAnswer{Epoch: request.Epoch, VoterID: to}, nil
			}
			b.start()
			b.raft.changes <- machine.LeadershipChanged{Leading: true, Term: 7}
			if pause(b.t.Context(), 5*trip); b.driver.Status().Role != want {
				t.Errorf("with a known round trip of %v the status is %+v, want %v", known, b.driver.Status(), want)
			}
		})
	}
}
