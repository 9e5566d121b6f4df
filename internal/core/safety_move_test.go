package core

import (
	"context"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/protocol"
)

// idleUpgrader lets a node accept an order to upgrade. No rig carries one out.
type idleUpgrader struct{}

func (idleUpgrader) Upgrade(context.Context, upgrade.Task, upgrade.Order) (upgrade.Result, error) {
	return upgrade.Result{}, errInjected
}

// upgrader gives the cluster a database, and returns a replica that accepts an order to upgrade that database.
func (r *rig) upgrader() *host {
	for _, h := range r.hosts {
		h.contents.Store(&failover.Contents{ID: "a"})
	}
	time.Sleep(time.Second)
	r.must(r.primary.inspector.commitDatabase())
	r.replica.Upgrades.db = idleUpgrader{}
	r.replica.peers.AskAll(r.Context(), time.Second)
	return r.replica
}

func TestUpgradeAsksASilentNodeAgain(t *testing.T) {
	inRig(t, func(r *rig) {
		h, ctx, request := r.upgrader(), r.Context(), upgrade.Request{Version: 18}

		r.third.hangs.Store(true)
		h.peers.AskAll(ctx, time.Second)
		_, err := h.Upgrades.Begin(ctx, request)
		r.refused(err, "does not answer")
		r.third.hangs.Store(false)
		_, err = h.Upgrades.Begin(ctx, request)
		r.must(err)
	})
}

// An upgrade counts on the voters and the primary that it began with, and a move changes both.
func TestMoveAndUpgradeRefuseEachOther(t *testing.T) {
	inRig(t, func(r *rig) {
		h, ctx, request := r.upgrader(), r.Context(), upgrade.Request{Version: 18}
		staying, risky := ids{r.primary.id, h.id}, MemberOptions{AcceptRisk: true}

		_, err := h.Upgrades.Begin(ctx, request)
		r.must(err)
		r.refused(h.Members.Move(ctx, staying, risky), "an upgrade of the database is under way")
		r.refused(h.Members.Add(ctx, r.third.id, MemberOptions{Replica: true, AcceptRisk: true}), "an upgrade")
		canceled, err := h.Upgrades.Cancel(ctx)
		r.must(err)
		canceled.Nodes = nil // all have finished
		r.commit(metadata.Command(metadata.UpgradeKey, canceled))

		r.must(h.Members.Move(ctx, staying, risky))
		_, err = h.Upgrades.Begin(ctx, request)
		r.refused(err, "the cluster moves")
		move := h.cluster.State().Move()
		move.Done = true
		r.commit(fsm.MoveCommand(move))
		_, err = h.Upgrades.Begin(ctx, request)
		r.must(err)

		move.Done = false // as if both were ordered in the same moment
		r.commit(fsm.MoveCommand(move))
		r.must(r.primary.Members.advanceMove())
		if step := r.primary.Members.moveStep.Load(); !strings.Contains(step, "waits while an upgrade") {
			t.Errorf("the move goes on with the step %q", step)
		}
	})
}

// eagerKeeper asks at once, as a database may whose own goroutines run before its node starts.
type eagerKeeper struct {
	failover.Database
	asked *bool
}

func (db eagerKeeper) KeepLogFor(replicas func() map[protocol.NodeID]protocol.LSN) {
	*db.asked = len(replicas()) == 0
}

func TestDatabaseMayAskForItsReplicasAtOnce(t *testing.T) {
	inRig(t, func(r *rig) {
		cfg, asked := *r.third.cfg, false
		cfg.Database = eagerKeeper{cfg.Database, &asked}
		n, err := New(cfg)
		r.must(err)
		if n.end(); !asked {
			t.Error("the database has got no empty answer")
		}
	})
}

// All nodes keep all of their log for a node that a recovery has given up, until an operator removes it.
func TestLogIsKeptForALostNode(t *testing.T) {
	inRig(t, func(r *rig) {
		keptFor := func(want map[protocol.NodeID]protocol.LSN) {
			t.Helper()
			for _, h := range []*host{r.primary, r.replica} {
				r.must(h.Replicas.watch())
				if got := h.Replicas.needs(); !maps.Equal(got, want) {
					t.Errorf("node %d keeps the log for %v, want %v", h.id, got, want)
				}
			}
		}
		lost := fsm.MemberChange{NodeID: 9, Removed: true, Replica: true, Lost: 1004}
		r.commit(fsm.MemberChangeCommand(lost))
		keptFor(map[protocol.NodeID]protocol.LSN{9: 0})
		m := r.primary.Members
		r.must(m.order(r.Context(), m.planner(), plan.Order{Change: fsm.MemberChange{NodeID: 9}, Removes: true}))
		time.Sleep(time.Second)
		keptFor(nil)
	})
}
