package replog

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestReplicaGivesAFarPrimaryTimeForADial(t *testing.T) {
	const trip, dialTrips = time.Minute, 4
	g, allowed := newGroup(t, 3), make(chan time.Duration, 1)
	g.tune = func(c *Config) {
		c.Dial = func(ctx context.Context, _ string) (net.Conn, error) {
			deadline, _ := ctx.Deadline()
			allowed <- time.Until(deadline)
			<-ctx.Done()
			return nil, ctx.Err()
		}
	}
	g.start(1, 2)
	trips := map[protocol.NodeID]time.Duration{1: trip}
	recent := func(id protocol.NodeID) time.Duration { return trips[id] }
	g.dbs[2].UseRoundTrips(failover.RoundTrips{Recent: recent})
	g.promote(1, 1)
	g.follow(1, 1, 2)
	if got := <-allowed; got < dialTrips*trip {
		t.Errorf("a dial over a round trip of %v gets %v", trip, got)
	}
}

func TestFarReplicaGetsMoreBatchesBeforeItsFirstAck(t *testing.T) {
	g := newGroup(t, 3)
	g.preload(1)
	recent := func(protocol.NodeID) time.Duration { return 150 * time.Millisecond }
	g.dbs[1].UseRoundTrips(failover.RoundTrips{Recent: recent})
	g.promote(1, 1)
	end, _ := dialNode(t, g, hello{node: 2, epoch: 1}, address(1))
	for range 5 * nearWindow { // keep-alives are batches too
		end.batch()
	}
}
