package failover

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
)

// observed is a drainBench that tells what its clients do, and which operations run.
type observed struct {
	*drainBench
	preferring
	direct, proxied atomic.Bool // a pool is busy
	opened          atomic.Pointer[time.Time]
	held            atomic.Int64 // for how long the proxy has held its sessions, ns
	holding         atomic.Pointer[time.Time]
	upgrades        atomic.Bool
	backsUp         atomic.Bool // node 2
}

func (b *observed) ClientActivity(_ context.Context, within time.Duration) (a ops.Activity, _ error) {
	if since := b.opened.Load(); since != nil {
		a.Add(true, time.Since(*since), within)
	}
	if since := b.holding.Load(); b.direct.Load() || b.proxied.Load() && since == nil {
		a.Add(false, time.Millisecond, within)
	} else if since != nil {
		a.Add(false, time.Since(*since), within)
	}
	return a, nil
}

func (b *observed) Describe(t *succession.Table) {
	if b.preferring.Describe(t); b.upgrades.Load() {
		t.Running = ops.Running{{Kind: ops.Upgrade}}
	}
	n := t.Nodes[2]
	n.BacksUp = b.backsUp.Load()
	t.Nodes[2] = n
}

// proxy parks its sessions for each drain.
func (b *observed) proxy() {
	for parked := true; parked; {
		parked = false
		for state := range b.driver.WatchPrimary(b.t.Context(), true) {
			if parked = state.Awaited; parked {
				b.holding.Store(new(time.Now()))
				break
			} else if state.Serving && b.holding.Load() != nil {
				b.held.Add(int64(time.Since(*b.holding.Swap(nil))))
			}
		}
	}
}

func withClients(t *testing.T, f func(*observed)) {
	t.Helper()
	o := new(observed)
	withDrainBench(t, func(*drainBench) { f(o) }, func(b *drainBench) {
		o.drainBench, o.preferring = b, preferring{of: b}
		b.driver.cfg.Database, b.driver.cfg.Readiness = o, o
	})
}

func (b *observed) waits(why string) {
	b.t.Helper()
	if got := b.driver.Status().Postponed; !strings.Contains(got, why) || b.guard.Check(7) != nil {
		b.t.Errorf("the status says %q, want %q; the guard: %v", got, why, b.guard.Check(7))
	}
}

//test:long
func TestPriorityWaitsForAQuietMoment(t *testing.T) {
	withClients(t, func(b *observed) {
		b.opened.Store(new(time.Now()))
		b.preferred.Store(true)
		b.pass(10 * time.Minute)
		b.waits("the priority of node 2, and a transaction or a backup has been open for 10m")
		b.direct.Store(true)
		b.opened.Store(nil)
		b.pass(time.Minute)
		b.waits("clients are at work")
		b.upgrades.Store(true)
		b.direct.Store(false)
		b.pass(time.Minute)
		b.waits("an upgrade of the database is under way")
		b.backsUp.Store(true)
		b.upgrades.Store(false)
		b.pass(time.Minute)
		b.waits("node 2 serves a base backup")
		b.steps("")
		b.backsUp.Store(false)
		b.pass(time.Second)
		b.steps("prepare drain stop demote")
	})
}

//test:long
func TestBusyPoolBehindAProxyIsSeldomHeld(t *testing.T) {
	withClients(t, func(b *observed) {
		go b.proxy()
		b.proxied.Store(true)
		b.direct.Store(true)
		b.preferred.Store(true)
		b.pass(10 * time.Minute)
		b.waits("clients are at work")
		if held := time.Duration(b.held.Load()); held == 0 || held > 2*time.Second {
			t.Errorf("the clients of the proxy were held for %v", held)
		}
		b.takeCalls()
		b.direct.Store(false)
		b.pass(time.Minute)
		if b.guard.Check(7) == nil {
			t.Error("the sessions of the proxy alone prevent the handover")
		}
	})
}

func TestHousekeepingLooksAgainBeforeEachStep(t *testing.T) {
	open := func(b *observed) { b.opened.Store(new(time.Now())) }
	upgrade := func(b *observed) { b.upgrades.Store(true) }
	for name, c := range map[string]struct {
		after time.Duration
		event func(*observed)
		steps string
	}{
		"a transaction in the preparation": {time.Second, open, "prepare"},
		"a transaction in the drain":       {3 * time.Second, open, "prepare drain resume"},
		"an upgrade in the preparation":    {time.Second, upgrade, "prepare"},
		"an upgrade in the drain":          {3 * time.Second, upgrade, "prepare drain resume"},
	} {
		t.Run(name, func(t *testing.T) {
			withClients(t, func(b *observed) {
				b.checkpoint, b.transaction = 2*time.Second, 2*time.Second
				time.AfterFunc(c.after, func() { c.event(b) })
				k := ops.Housekeeping{Kind: ops.Timing, Spares: ops.Work, To: 2}
				if err := b.driver.Housekeep(b.t.Context(), k, nil); !errors.Is(err, ops.ErrPostponed) {
					b.t.Errorf("it ends with %v", err)
				}
				b.steps(c.steps)
				if b.pass(postponedMemory); b.driver.Status().Postponed != "" {
					b.t.Error("the status shows a handover that nobody wants any more")
				}
				b.stuck.Store(true)
				if err := b.driver.Housekeep(b.t.Context(), k, nil); err != nil {
					b.t.Errorf("a primary that cannot commit stays: %v", err)
				}
			})
		})
	}
}

// The database of an embedder shows an open transaction only by a drain that does not end.
func TestLateDrainTakesHousekeepingBack(t *testing.T) {
	withDrainBench(t, func(b *drainBench) {
		b.transaction = time.Hour
		b.preferred.Store(true)
		b.pass(12*time.Second + DefaultDrainTimeout)
		b.steps("prepare drain resume")
	})
}
