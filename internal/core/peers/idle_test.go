package peers

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

func TestIdleClusterIsAskedLessUntilSomethingHappens(t *testing.T) {
	var written atomic.Uint64
	for name, c := range map[string]struct {
		event  func(*network)
		within time.Duration
	}{
		"a write":     {func(*network) { written.Add(1) }, 0},
		"an obstacle": {func(n *network) { n.reports[3].Store(Readiness{Obstacle: "full"}) }, 2 * Interval},
		"no primary":  {func(n *network) { n.reports[2].Store(Readiness{}) }, 2 * Interval},
		"a firewall":  {func(n *network) { n.refuses[3].Store(true) }, idleDialInterval},
	} {
		inNetwork(t, func(t *testing.T, n *network) {
			n.cfg.Progress = func() (uint64, protocol.Position) {
				return 0, protocol.Position{LSN: protocol.LSN(written.Load())}
			}
			n.reports[2].Store(Readiness{Heartbeat: protocol.Heartbeat{Role: protocol.RolePrimary}})
			go n.exchangeFor(t, time.Hour)
			count := func(d time.Duration) (asked, dialed int32) {
				asked, dialed = n.asked[2].Load(), n.dialed[2].Load()
				for range d / (Interval / 2) {
					if time.Sleep(Interval / 2); len(n.Snapshot().SilentSince()) > 0 {
						t.Fatalf("%s: a node that was not asked counts as silent", name)
					}
				}
				return n.asked[2].Load() - asked, n.dialed[2].Load() - dialed
			}
			count(time.Minute)
			if asked, dialed := count(time.Minute); asked != 60 || dialed != 10 {
				t.Errorf("%d questions and %d dials in an idle minute", asked, dialed)
			}
			c.event(n)
			count(c.within)
			if asked, dialed := count(dialInterval); asked != 4 || dialed != 1 {
				t.Errorf("%d questions and %d dials after %s", asked, dialed, name)
			}
		})
	}
}
