package core

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// distant gives the messages from and to one node a round trip, and all others 1 ms.
func (r *rig) distant(far *host, trip time.Duration) {
	r.trips.Store(func(from, to protocol.NodeID) time.Duration {
		if from == far.id || to == far.id {
			return trip
		}
		return time.Millisecond
	})
}

//test:long
func TestNoPeerDelaysTheReportsOfAnother(t *testing.T) {
	for _, trip := range []time.Duration{time.Millisecond, 900 * time.Millisecond} {
		inRig(t, func(r *rig) {
			r.distant(r.replica, trip)
			r.exchange()
			r.third.hangs.Store(true)
			for range 200 {
				time.Sleep(50 * time.Millisecond)
				if last, _ := r.primary.Reports.Of(r.replica.id); time.Since(last.At) > max(peers.Interval, trip) {
					t.Fatalf("at %v, a report is %v old", trip, time.Since(last.At))
				}
			}
			if got, _ := r.replica.peers.Distances().Between(r.primary.id, r.replica.id); got != trip {
				t.Errorf("a round trip of %v is measured as %v", trip, got)
			}
		})
	}
}

//test:long
func TestPauseOrDialIsNoDistance(t *testing.T) {
	inRig(t, func(r *rig) {
		var slow atomic.Int32 // how many answers of the replica take long
		r.trips.Store(func(from, to protocol.NodeID) time.Duration {
			if from == r.primary.id && to == r.replica.id && slow.Add(-1) >= 0 {
				return 900 * time.Millisecond
			}
			return time.Millisecond
		})
		watch := func(what string, lasts time.Duration) {
			for end := time.Now().Add(lasts); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
				if trip := r.primary.cfg.Meter.Trip(r.replica.id); trip > time.Millisecond {
					t.Fatalf("%s counts as a round trip of %v", what, trip)
				}
			}
		}
		r.replica.hangs.Store(true)
		r.exchange()
		for range 3 { // it flaps, so several such answers are among the recent ones
			slow.Store(1)
			r.replica.hangs.Store(false)
			watch("the first answer", 2500*time.Millisecond)
			r.replica.hangs.Store(true)
			watch("a silence", 1500*time.Millisecond)
			slow.Store(0)
		}
		r.replica.hangs.Store(false)
		time.Sleep(3 * time.Second)
		slow.Store(1)
		watch("a pause", 3*time.Second)
	})
}

//test:long
func TestRoundTripsOfSilentAndRemovedNodes(t *testing.T) {
	inRig(t, func(r *rig) {
		meter := r.primary.cfg.Meter
		r.distant(r.blank, 20*time.Millisecond)
		r.exchange()
		r.distant(r.blank, 400*time.Millisecond)
		time.Sleep(2 * time.Second)
		r.blank.hangs.Store(true)
		if meter.Trip(r.blank.id) != 400*time.Millisecond {
			t.Errorf("behind a queue: %v", meter.Trip(r.blank.id))
		}
		if time.Sleep(20 * time.Second); meter.Trip(r.blank.id) != 20*time.Millisecond {
			t.Errorf("after a long silence: %v", meter.Trip(r.blank.id))
		}
		r.commit(fsm.MemberChangeCommand(fsm.MemberChange{NodeID: r.blank.id, Removed: true}))
		time.Sleep(time.Second)
		if _, known := r.primary.peers.Distances()[r.blank.id]; known || meter.Trip(protocol.NoNode) != time.Millisecond {
			t.Errorf("the removed node still counts: %v", r.primary.peers.Distances())
		}
	})
}

func TestFarNodeHearsOfItsDismissalAtTheStart(t *testing.T) {
	inRig(t, func(r *rig) {
		r.third.config.Meter = new(pace.Meter)
		r.third.config.Meter.Observe(r.replica.id, 300*time.Millisecond) // as the port does before the start
		r.third.stop()
		i := r.replica.Roster.introduction()
		i.Seats[r.third.id] = directory.Seat{Identity: "successor", Revision: 99}
		r.replica.says(i)
		r.distant(r.third, 4*300*time.Millisecond) // with a dial
		if err := r.third.start(); !errors.Is(err, ErrReplaced) {
			t.Errorf("it starts with %v", err)
		}
	})
}

//test:long
func TestFarPrimaryStaysOnlyForAnOperator(t *testing.T) {
	inRig(t, func(r *rig) {
		far := r.primary
		r.distant(far, 60*time.Millisecond)
		r.exchange()
		time.Sleep(15 * time.Second)
		near := r.serving()
		if near == nil || near == far {
			t.Fatalf("the far primary has not handed over: %+v", far.Driver.Status())
		}
		r.must(far.switchover(far.id, 5*time.Second))
		r.must(near.start()) // it forgets the order
		near.tasks.Go(near.exchange)
		time.Sleep(2 * time.Minute)
		r.expectPrimary(far)
		if last, _ := near.Reports.Of(far.id); !strings.Contains(last.Detour, "takes 60ms") ||
			!strings.Contains(last.Detour, "an operator has chosen it") {
			t.Errorf("the far primary reports %q", last.Detour)
		}
	})
}

func TestRefusedSwitchoverIsNoChoice(t *testing.T) {
	inRig(t, func(r *rig) {
		r.replica.reports.Store(failover.Condition{Fault: "broken"})
		r.refused(r.primary.switchover(r.replica.id, time.Second), "broken")
		if own, _ := r.primary.Reports.Of(r.primary.id); own.Ordered != (peers.Switchover{}) {
			t.Errorf("the next primary would count as chosen by %+v", own.Ordered)
		}
	})
}

func TestLeapInDistanceIsMeasured(t *testing.T) {
	inRig(t, func(r *rig) {
		const trip = 1500 * time.Millisecond
		meter := r.primary.cfg.Meter
		r.exchange()
		r.distant(r.third, trip)
		time.Sleep(3 * time.Second)
		meter.Guess(r.third.id, trip) // as the port does after a dial
		if time.Sleep(5 * trip); meter.Trip(r.third.id) != trip {
			t.Errorf("the round trip is %v", meter.Trip(r.third.id))
		}
	})
}

//test:long
func TestPrimaryStaysWhileItsReplicasAdvance(t *testing.T) {
	inRig(t, func(r *rig) {
		r.distant(r.primary, 20*time.Millisecond)
		r.exchange()
		at := *r.end.Load()
		r.primary.position.Store(&protocol.Position{Timeline: at.Timeline, LSN: at.LSN + 1e6})
		r.primary.reports.Store(failover.Condition{Fault: "commits wait", CannotCommit: true})
		for range 300 {
			at.LSN += 100
			r.end.Store(new(at))
			time.Sleep(100 * time.Millisecond)
		}
		if s := r.primary.Driver.Status(); !s.Resigned.IsZero() || s.Role != protocol.RolePrimary {
			t.Fatalf("it has given up during the load: %+v", s)
		}
		if time.Sleep(4 * time.Second); r.primary.Driver.Status().Resigned.IsZero() {
			t.Error("it stays although no replica advances")
		}
	})
}

//test:long
func TestFarCopyStaysInTheWriteSet(t *testing.T) {
	inRig(t, func(r *rig) {
		r.commit(fsm.WitnessCommand(fsm.NodeMark{NodeID: r.third.id}))
		time.Sleep(3 * time.Second)
		p := r.serving()
		other := slices.DeleteFunc([]*host{r.primary, r.replica}, func(h *host) bool { return h == p })[0]
		p.tasks.Go(p.writeSets.keep)
		r.exchange()
		r.distant(other, 600*time.Millisecond)
		for range 200 {
			at := *r.end.Load()
			at.LSN++
			r.end.Store(&at)
			if time.Sleep(100 * time.Millisecond); !p.cluster.Rules().WriteSet.Empty() {
				t.Fatalf("the far copy is left out: %+v", p.cluster.Rules().WriteSet)
			}
		}
		other.hangs.Store(true)
		if time.Sleep(5 * time.Second); p.cluster.Rules().WriteSet.Empty() {
			t.Error("writes still wait for a copy that is gone")
		}
	})
}
