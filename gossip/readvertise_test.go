package gossip_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/gossip"
)

// A node starts while its name has its former address. Later the name server fails during a long partition.
func TestGossipFollowsNamesAndOutlivesThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var names atomic.Value
		names.Store(map[string]string{"a": "10.0.0.1", "b": "10.0.0.99"})
		named := func(addr string) func(*gossip.Config) {
			return func(c *gossip.Config) {
				c.Advertise = addr
				c.SetResolver(func(host string) string { return names.Load().(map[string]string)[host] })
			}
		}
		net, peers := newTestNet(t), []string{"a:7600", "b:7600"}
		a := start(t, net, 1, addrOf(1), peers, named(peers[0]))
		b := start(t, net, 2, addrOf(2), peers, named(peers[1]))
		expect := func(when string, want bool) {
			t.Helper()
			time.Sleep(2 * time.Minute)
			since := time.Now().Add(-time.Second)
			probed := func(e gossip.Evidence) bool { return e.RTT > 0 }
			if got := a.saw(2, gossip.Heartbeat, since, probed) && b.saw(1, gossip.Heartbeat, since, probed); got != want {
				t.Fatalf("%s: the nodes answer each other's probes: %v", when, got)
			}
		}
		expect("with a stale record", false)
		names.Store(map[string]string{"a": "10.0.0.1", "b": "10.0.0.2"})
		expect("with the right record", true)
		names.Store(map[string]string{})
		net.setCut(func(string, string) bool { return true })
		expect("in the partition", false)
		net.setCut(func(string, string) bool { return false })
		expect("without names", true)
	})
}
