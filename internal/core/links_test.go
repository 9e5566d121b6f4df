package core

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/protocol"
)

func (h *host) dial(ctx context.Context, to protocol.NodeID) error {
	switch other := h.rig.hosts[to]; {
	case other.walled.Load() || other.hangs.Load() || other.narrow.Load():
		<-ctx.Done()
		return ctx.Err()
	case other.running.Load() == nil:
		return failover.ErrNotSent
	}
	return nil
}

func (h *host) TrySmall(ctx context.Context, to protocol.NodeID) error {
	if h.rig.hosts[to].narrow.Load() {
		return nil
	}
	return h.dial(ctx, to)
}

func (h *host) TryLarge(ctx context.Context, to protocol.NodeID) error { return h.dial(ctx, to) }

func TestShutdownAvoidsANodeBehindAFirewall(t *testing.T) {
	inRig(t, func(r *rig) {
		walled, open := r.replica, r.third
		if open.id < walled.id { // the lower ID wins a tie
			walled, open = open, walled
		}
		r.exchange()
		walled.walled.Store(true)
		time.Sleep(6 * time.Second)
		for _, observer := range r.founders() {
			for _, h := range r.founders() {
				if why := observer.Reports.Obstacle(h.id); strings.Contains(why, "firewall") != (h == walled) {
					t.Errorf("node %s is behind a firewall, and node %s says of node %s: %q", walled.id, observer.id, h.id, why)
				}
			}
		}
		r.primary.Handovers.resign()
		r.expectPrimary(open)
	})
}

//test:long
func TestNoPrimaryResignsForANodeBehindAFirewall(t *testing.T) {
	inRig(t, func(r *rig) {
		r.exchange()
		r.third.reports.Store(failover.Condition{Fault: "broken"})
		r.replica.walled.Store(true)
		time.Sleep(6 * time.Second)
		r.primary.reports.Store(failover.Condition{Fault: "commits wait", CannotCommit: true})
		if time.Sleep(10 * time.Second); !r.primary.Driver.Status().Resigned.IsZero() {
			t.Error("the primary has resigned for the node behind the firewall")
		}
		r.replica.walled.Store(false)
		time.Sleep(10 * time.Second)
		r.expectPrimary(r.replica)
	})
}

func TestNodeIsReadyWhenItsFirewallOpens(t *testing.T) {
	inRig(t, func(r *rig) {
		r.exchange()
		r.replica.walled.Store(true)
		time.Sleep(6 * time.Second)
		r.refused(r.primary.switchover(r.replica.id, time.Second), "firewall")
		r.replica.walled.Store(false)
		r.must(r.primary.switchover(r.replica.id, 5*time.Second))
	})
}

func TestFrozenNodeIsNoFirewall(t *testing.T) {
	inRig(t, func(r *rig) {
		r.exchange()
		r.replica.hangs.Store(true)
		for step := range 200 {
			r.replica.hangs.Store(step < 150)
			time.Sleep(50 * time.Millisecond)
			if own, _ := r.primary.Reports.Of(r.primary.id); slices.Contains(own.Closed, r.replica.id) {
				t.Fatalf("at step %d, the frozen node counts as behind a firewall", step)
			}
		}
	})
}

//test:long
func TestOnlyLargePacketsThatHangMakeALinkNarrow(t *testing.T) {
	for name, fault := range map[string]func(*host) *atomic.Bool{
		"narrow": func(h *host) *atomic.Bool { return &h.narrow },
		"walled": func(h *host) *atomic.Bool { return &h.walled },
		"frozen": func(h *host) *atomic.Bool { return &h.hangs },
	} {
		inRig(t, func(r *rig) {
			r.exchange()
			for _, lasts := range []bool{true, false} {
				fault(r.replica).Store(lasts)
				time.Sleep(15 * time.Second)
				own, _ := r.primary.Reports.Of(r.primary.id)
				why, want := r.third.Reports.Obstacle(r.replica.id), lasts && name == "narrow"
				if slices.Equal(own.Narrow, ids{r.replica.id}) != want || len(own.Narrow) > 1 {
					t.Errorf("%s is %v: the links to %v are narrow", name, lasts, own.Narrow)
				}
				if want && strings.Contains(r.replica.Reports.Obstacle(r.replica.id)+why, "firewall") {
					t.Errorf("a firewall is blamed: %s", why)
				}
			}
		})
	}
}
