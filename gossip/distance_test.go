package gossip_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/protocol"
)

// startApart starts three nodes that know the round trip of their network.
func startApart(t *testing.T, net *memNet) (s []*station) {
	t.Helper()
	for id := 1; id <= 3; id++ {
		s = append(s, start(t, net, protocol.NodeID(id), addrOf(id), peersUpTo(3), func(c *gossip.Config) {
			c.RoundTrip, c.Report = net.roundTrip, func() []byte { return nil }
		}))
	}
	eventually(t, 5*time.Second, "all see all", whole(s, "1 2 3"))
	return s
}

// While the distance grows and shrinks, no node is taken for dead, and probes bring heartbeats and round trips.
// Afterwards a death is noticed as soon as before.
//
//test:long
func TestGossipFollowsTheDistance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		net := newTestNet(t)
		s, began := startApart(t, net), time.Now()
		for _, trip := range []time.Duration{150 * ms, 300 * ms, 600 * ms, 70 * ms, 0} {
			net.trip.Store(int64(trip))
			<-time.After(10 * time.Second)
			for range 15 {
				since := time.Now()
				<-time.After(5 * time.Second)
				if !s[0].saw(2, gossip.Heartbeat, since, func(e gossip.Evidence) bool { return e.RTT == max(trip, 1) }) {
					t.Fatalf("no probe brings a heartbeat at %v", trip)
				}
			}
			for i, x := range s {
				if id := protocol.NodeID((i+1)%3 + 1); x.saw(id, gossip.Dead, began, nil) {
					t.Fatalf("node %d is taken for dead at %v: %s", id, trip, x.log)
				}
			}
		}
		s[2].transport.kill()
		eventually(t, 2500*ms, "the death of a near node is noticed", whole(s[:2], "1 2"))
	})
}

// A death is noticed at a distance, and also if memberlist is replaced before it has done so.
func TestDeathIsNoticedAtADistance(t *testing.T) {
	for _, settle := range []time.Duration{0, 10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			net := newTestNet(t)
			s := startApart(t, net)
			net.trip.Store(int64(300 * time.Millisecond))
			<-time.After(settle)
			since := time.Now()
			s[2].transport.kill()
			eventually(t, 10*time.Second, "nodes 1 and 2 consider node 3 dead", func() bool {
				return whole(s[:2], "1 2")() && s[0].saw(3, gossip.Dead, since, nil) &&
					s[1].saw(3, gossip.Dead, since, nil)
			})
		})
	}
}
