package gossip_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/gossip"
)

// A node starts while its name has its former address. Later the name server fails during a long partition.
//
//test:long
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

// Debian gives the name of a machine the address 127.0.1.1 on that machine.
func TestOwnNameOnLoopbackIsNotAdvertised(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, peers := newTestNet(t), []string{"a:7600", "b:7600"}
		var down atomic.Bool
		debian := func(own, ip string) func(*gossip.Config) {
			return func(c *gossip.Config) {
				c.Advertise = own + ":7600"
				c.SetSource(ip)
				c.SetResolver(func(host string) string {
					if host == own {
						return "127.0.1.1"
					} else if down.Load() {
						return ""
					}
					return map[string]string{"a": "203.0.113.1", "b": "203.0.113.2"}[host]
				})
			}
		}
		a := start(t, net, 1, "203.0.113.1:7600", peers, debian("a", "203.0.113.1"))
		start(t, net, 2, "203.0.113.2:7600", peers, debian("b", "203.0.113.2"))
		for range 2 {
			time.Sleep(time.Minute)
			if !a.saw(2, gossip.Heartbeat, time.Now().Add(-time.Second), func(e gossip.Evidence) bool { return e.RTT > 0 }) {
				t.Fatalf("node 2 answers no probe; the name server is down: %v", down.Load())
			}
			down.Store(true)
		}
	})
}

// In a cluster on one machine, a name moves from one loopback address to another.
func TestGossipFollowsANameOnLoopback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var own atomic.Value
		own.Store("127.0.1.9")
		net, peers := newTestNet(t), []string{"127.0.1.1:7600", "b:7600"}
		resolve := func(c *gossip.Config) { c.SetResolver(func(string) string { return own.Load().(string) }) }
		a := start(t, net, 1, peers[0], peers, resolve)
		start(t, net, 2, "127.0.1.2:7600", peers, func(c *gossip.Config) { c.Advertise = peers[1]; resolve(c) })
		own.Store("127.0.1.2")
		time.Sleep(time.Minute)
		if !a.saw(2, gossip.Heartbeat, time.Now().Add(-time.Second), func(e gossip.Evidence) bool { return e.RTT > 0 }) {
			t.Error("node 2 answers no probe")
		}
	})
}
