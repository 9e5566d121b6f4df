package core

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

func (r *rig) founders() []*host { return []*host{r.primary, r.replica, r.third} }

// exchange starts the loops that spread readiness, and waits for some rounds.
func (r *rig) exchange() {
	for _, h := range r.founders() {
		now := *h.times.Load()
		now.Alive = 1200 * time.Millisecond // as with the default settings
		h.times.Store(&now)
		h.Health.SetTimeout(now.Alive)
		h.tasks.Go(h.exchange)
	}
	time.Sleep(2 * time.Second)
}

// serving returns the node that is primary, nil if there is none.
func (r *rig) serving() *host {
	for _, h := range r.founders() {
		if h.running.Load() != nil && h.Driver.Status().Role == protocol.RolePrimary {
			return h
		}
	}
	return nil
}

func (r *rig) expectPrimary(want *host) {
	r.Helper()
	if r.serving() != want {
		r.Errorf("node %s is not primary: %+v", want.id, want.Driver.Status())
	}
}

func (h *host) switchover(to protocol.NodeID, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(h.rig.Context(), timeout)
	defer cancel()
	return h.Handovers.Switchover(ctx, to)
}

// withBacklog gives all databases a long log, of which that of h has replayed nothing.
func (r *rig) withBacklog(h *host) {
	end := *r.end.Load()
	end.LSN += 8 * maxReplayLag
	r.end.Store(&end)
	h.reports.Store(failover.Condition{ReplayLag: 8 * maxReplayLag})
}

//test:long
func TestSwitchoverIsRefusedWithoutAReadyNode(t *testing.T) {
	inRig(t, func(r *rig) {
		epoch := r.primary.Driver.Status().Epoch
		r.replica.reports.Store(failover.Condition{Fault: "its server cannot start"})
		r.third.reports.Store(failover.Condition{Copy: &failover.CopyProgress{}})
		for _, via := range r.founders() {
			began := time.Now()
			err := via.switchover(protocol.NoNode, 20*time.Second)
			r.refused(err, "its server cannot start")
			r.refused(err, "it is being copied")
			if took := time.Since(began); !errors.Is(err, failover.ErrNoSuccessor) || took < 10*time.Second ||
				took >= 20*time.Second {
				t.Errorf("through node %s, after %v: %v", via.id, took, err)
			}
		}
		if s := r.primary.Driver.Status(); s.Role != protocol.RolePrimary || s.Epoch != epoch {
			t.Errorf("the primary has given up epoch %d: %+v", epoch, s)
		}
	})
}

//test:long
func TestSwitchoverWaitsForItsTarget(t *testing.T) {
	inRig(t, func(r *rig) {
		r.exchange()
		r.replica.reports.Store(failover.Condition{Fault: "it is loading"})
		loaded := time.AfterFunc(12*time.Second, func() {
			r.expectPrimary(r.primary)
			r.replica.reports.Store(failover.Condition{})
		})
		r.must(r.third.switchover(r.replica.id, 20*time.Second))
		if loaded.Stop() {
			t.Error("the switchover has not waited")
		}
		r.expectPrimary(r.replica)
	})
}

func TestSwitchoverAvoidsABacklog(t *testing.T) {
	inRig(t, func(r *rig) {
		slow, quick := r.replica, r.third
		if quick.id < slow.id { // the lower ID wins a tie
			slow, quick = quick, slow
		}
		r.withBacklog(slow)
		r.exchange()
		r.refused(r.primary.switchover(slow.id, time.Second), "its replay is")
		r.must(r.primary.switchover(protocol.NoNode, time.Second))
		r.expectPrimary(quick)
	})
}

func TestNodeWithoutReadinessTakesASwitchover(t *testing.T) {
	inRig(t, func(r *rig) {
		r.replica.reports.Store(failover.Condition{Fault: "an older version does not publish this"})
		r.exchange()
		r.replica.answer.Store(new(answerer(func(m protocol.Message) (protocol.Message, error) {
			if request, is := m.(protocol.ForwardRequest); is && request.Kind == protocol.ForwardIntroduce {
				return introduces(r.replica.Roster.introduction())
			}
			return r.replica.HandleMessage(r.Context(), r.primary.id, m)
		})))
		r.third.reports.Store(failover.Condition{Fault: "broken"})
		r.must(r.primary.switchover(protocol.NoNode, 5*time.Second))
		r.expectPrimary(r.replica)
	})
}

func TestShutdownHandsOverToANodeThatIsNotReady(t *testing.T) {
	inRig(t, func(r *rig) {
		r.replica.reports.Store(failover.Condition{Fault: "it is loading"})
		r.third.reports.Store(failover.Condition{Fault: "it is loading"})
		began := time.Now()
		r.primary.Handovers.resign()
		if took := time.Since(began); r.serving() == nil || r.serving() == r.primary || took > 200*time.Millisecond {
			t.Errorf("after %v: %+v", took, r.replica.Driver.Status())
		}
	})
}

// Raft elects either survivor, so each of them has the backlog in turn, several times.
//
//test:long
func TestFailoverPrefersAReadyNode(t *testing.T) {
	for round := range 16 {
		inRig(t, func(r *rig) {
			slow, quick := r.replica, r.third
			if round%2 == 0 {
				slow, quick = quick, slow
			}
			r.withBacklog(slow)
			r.exchange()
			r.primary.stop()
			time.Sleep(5 * time.Second)
			r.expectPrimary(quick)
		})
	}
}

//test:long
func TestReadinessNeverOverridesAPosition(t *testing.T) {
	for range 8 {
		inRig(t, func(r *rig) {
			r.third.position.Store(r.end.Load())
			r.withBacklog(r.replica)
			r.exchange()
			r.primary.stop()
			time.Sleep(5 * time.Second)
			r.expectPrimary(r.replica)
		})
	}
}

// Nobody can end the maintenance that a removal begins, so it must not keep the cluster without a primary.
//
//test:long
func TestNodeThatIsBeingRemovedIsTheLastChoice(t *testing.T) {
	for round := range 12 {
		inRig(t, func(r *rig) {
			r.commit(fsm.MemberChangeCommand(fsm.MemberChange{NodeID: r.replica.id}))
			want := r.third
			if round%2 == 0 {
				ahead := *r.end.Load()
				r.third.position.Store(r.end.Load())
				ahead.LSN += 5
				r.end.Store(&ahead)
				want = r.replica
			}
			r.exchange()
			var first upkeep.Shared[*host]
			for _, h := range r.founders() {
				h.promoted.Store(func(failover.Promotion) { first.Store(cmp.Or(first.Load(), h)) })
			}
			r.primary.stop()
			time.Sleep(5 * time.Second)
			if got := first.Load(); got != want {
				t.Errorf("round %d: node %s was not promoted first: %+v", round, want.id, want.Driver.Status())
			}
		})
	}
}

//test:long
func TestPrimaryThatCannotCommitResigns(t *testing.T) {
	inRig(t, func(r *rig) {
		r.exchange()
		ahead := *r.end.Load()
		ahead.LSN += 5
		r.primary.position.Store(&ahead)
		r.replica.reports.Store(failover.Condition{Fault: "no log arrives", Disconnected: true})
		r.third.reports.Store(failover.Condition{Fault: "no log arrives", Disconnected: true})
		r.primary.reports.Store(failover.Condition{Fault: "its server is starting"})
		time.Sleep(time.Minute)
		r.expectPrimary(r.primary)

		_, before := r.primary.Consensus.Leader()
		r.primary.reports.Store(failover.Condition{Fault: "commits wait", CannotCommit: true})
		time.Sleep(3 * time.Second)
		if h := r.serving(); h == nil || h == r.primary || h.Driver.Status().Epoch != protocol.Epoch(before+1) {
			t.Errorf("after epoch %d: %+v", before, r.replica.Driver.Status())
		}
	})
}

//test:long
func TestPrimaryStaysWithoutABetterNode(t *testing.T) {
	for name, prepare := range map[string]func(*rig){
		"the ready node is behind": func(r *rig) {
			ahead := *r.end.Load()
			ahead.LSN += 5
			r.primary.position.Store(&ahead)
		},
		"the only ready node has just died": func(r *rig) { r.replica.reports.Store(failover.Condition{Fault: "broken"}) },
	} {
		inRig(t, func(r *rig) {
			prepare(r)
			r.exchange()
			r.third.stop()
			r.primary.reports.Store(failover.Condition{Fault: "commits wait", CannotCommit: true})
			time.Sleep(10 * time.Second)
			if !r.primary.Driver.Status().Resigned.IsZero() {
				t.Errorf("%s: the primary has resigned", name)
			}
		})
	}
}

//test:long
func TestSharedFaultDoesNotRotateThePrimary(t *testing.T) {
	for name, c := range map[string]struct {
		fault   failover.Condition
		changes int32
	}{
		"every replica knows it":      {failover.Condition{Fault: "the disk is full", CannotCommit: true}, 0},
		"it looks like the primary's": {failover.Condition{Fault: "no log flows", CannotCommit: true, Disconnected: true}, 2},
	} {
		inRig(t, func(r *rig) {
			r.exchange()
			var promotions atomic.Int32
			for _, h := range r.founders() {
				h.promoted.Store(func(failover.Promotion) { promotions.Add(1) })
				h.reports.Store(c.fault)
			}
			if time.Sleep(90 * time.Second); promotions.Load() != c.changes {
				t.Errorf("%s: %d changes of the primary, want %d", name, promotions.Load(), c.changes)
			}
		})
	}
}

//test:long
func TestBriefPrimaciesBackOff(t *testing.T) {
	inRig(t, func(r *rig) {
		r.exchange()
		var promotions atomic.Int32
		for _, h := range r.founders() {
			h.promoted.Store(func(p failover.Promotion) {
				promotions.Add(1)
				time.AfterFunc(20*time.Millisecond, func() { p.Failed(errInjected) })
			})
		}
		r.must(r.primary.switchover(protocol.NoNode, time.Second))
		time.Sleep(2 * time.Second)
		promotions.Store(0)
		if time.Sleep(10 * time.Second); promotions.Load() > 8 {
			t.Fatalf("%d promotions in 10 s", promotions.Load())
		}
		if time.Sleep(100 * time.Second); promotions.Load() > 24 {
			t.Errorf("%d promotions in 110 s", promotions.Load())
		}
		for _, h := range r.founders() {
			h.promoted.Store(nil)
		}
		if time.Sleep(35 * time.Second); r.serving() == nil {
			t.Errorf("no primary after the repair: %+v", r.primary.Driver.Status())
		}
	})
}

func TestVoterBehindInRaftIsNotReady(t *testing.T) {
	inRig(t, func(r *rig) {
		r.exchange()
		r.replica.cut()
		r.commit(metadata.Command(fsm.ReservedPrefix+"custody/test", 1))
		time.Sleep(5 * time.Second)
		r.refused(r.primary.switchover(r.replica.id, time.Second), "1 entries behind in Raft's log")
		if last, _ := r.third.Reports.Of(r.replica.id); last.Behind != 1 {
			t.Errorf("another replica knows %+v", last)
		}
	})
}

// The rig has no gossip, and its third node hangs.
//
//test:long
func TestHeartbeatsArriveWithoutGossip(t *testing.T) {
	inRig(t, func(r *rig) {
		r.exchange()
		r.third.hangs.Store(true)
		for range 200 {
			if time.Sleep(50 * time.Millisecond); !slices.Contains(r.replica.Health.Reachable(), r.primary.id) {
				t.Fatalf("the primary is unreachable: %+v", r.replica.Health.Nodes())
			}
		}
	})
}

func TestSwitchoverToAFrozenNodeChangesNothing(t *testing.T) {
	inRig(t, func(r *rig) {
		r.replica.hangs.Store(true)
		for _, via := range []*host{r.primary, r.third} {
			err := via.switchover(r.replica.id, time.Minute)
			if r.refused(err, "does not answer in time"); !errors.Is(err, failover.ErrNoSuccessor) {
				t.Errorf("through node %s: %v", via.id, err)
			}
		}
	})
}

// described returns what the reports of a node add to a table of the founders.
func (h *host) described() succession.Table {
	t := succession.Table{Now: time.Now(), Local: h.id, Voters: []protocol.NodeID{1, 2, 3},
		Nodes: map[protocol.NodeID]succession.Node{1: {}, 2: {}, 3: {}}}
	h.Reports.Describe(&t)
	return t
}

func TestUnfitLeaderNamesAReadySuccessor(t *testing.T) {
	inRig(t, func(r *rig) {
		r.replica.reports.Store(failover.Condition{Fault: "the disk is full"})
		r.exchange()
		_, copies := r.primary.Roster.census(r.Context())
		ahead := copies[r.replica.id]
		ahead.Position.LSN++
		copies[r.replica.id] = ahead
		if got := r.primary.inspector.successor(metadata.AllEpochs, copies); got != r.third.id {
			t.Errorf("node %s is named", got)
		}
		delete(copies, r.third.id)
		if got := r.primary.inspector.successor(metadata.AllEpochs, copies); got != r.replica.id {
			t.Errorf("without a ready node, node %s is named", got)
		}
	})
}

func TestNodeThatAnswersIsReachableForTheDriver(t *testing.T) {
	inRig(t, func(r *rig) {
		r.exchange()
		r.third.stop()
		for _, h := range []*host{r.replica, r.third} {
			r.primary.Health.ObserveAlive(time.Now(), h.id, false)
		}
		time.Sleep(time.Second)
		got := r.primary.described().Alive()
		if !slices.Contains(got, r.replica.id) || slices.Contains(got, r.third.id) {
			t.Errorf("node %s answers and node %s does not, and reachable are %v", r.replica.id, r.third.id, got)
		}
	})
}
