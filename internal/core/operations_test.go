package core

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Each of these would end the epoch of the primary, and the upgrade would go back.
func TestNothingPlannedAbortsAnUpgrade(t *testing.T) {
	inRig(t, func(r *rig) {
		const holder = "an upgrade of the database is under way"
		p, ctx := r.primary, r.Context()
		r.commit(metadata.Command(metadata.UpgradeKey, upgrade.Order{ID: 1, Phase: upgrade.Rehearsing}))
		r.refused(p.Handovers.obey(ctx, r.replica.id), holder+": `aiondb-ha postgres upgrade` follows it")
		if err := r.replica.Handovers.Switchover(ctx, r.replica.id); !errors.As(err, new(*fsm.RefusedError)) {
			t.Errorf("a switchover through a replica ends with %v", err)
		}
		r.refused(p.Members.Remove(ctx, r.third.id, MemberOptions{AcceptRisk: true}), holder)
		r.refused(p.Members.step(fsm.MemberChange{NodeID: r.third.id}, plan.Evidence{}), holder)
		for _, step := range []plan.TimingStep{{Do: plan.HandOver}, {Do: plan.Adopt, Node: p.id}} {
			taken := make(chan error, 1)
			go func() { taken <- p.Timing.take(step, &times{settings: Settings{CheckTimeout: time.Hour}}, 0) }()
			select {
			case err := <-taken:
				r.refused(err, holder)
			case <-time.After(time.Second): // a step has no deadline
				r.Fatalf("the step %q has begun", step.Do)
			}
		}
		var seen findings.Snapshot
		if r.replica.Observe(&seen); seen.Tell().RestartRisk != holder {
			t.Errorf("the risk of a restart is %q", seen.Tell().RestartRisk)
		}
		table := succession.Table{Nodes: map[protocol.NodeID]succession.Node{}}
		p.Reports.Describe(&table)
		r.refused(table.Running.Step(ops.Handover), holder)

		r.commit(metadata.Command(metadata.UpgradeKey, upgrade.Order{ID: 1, Phase: upgrade.WentBack}))
		r.must(p.Members.order(ctx, p.Members.planner(), plan.Order{Change: fsm.MemberChange{NodeID: r.third.id},
			Removes: true, AcceptRisk: true}))
	})
}

func TestChosenTimingWaitsAndAllNodesSaySo(t *testing.T) {
	for why, begin := range map[string]func(*rig){
		"failover is paused":  func(r *rig) { r.commit(fsm.PauseCommand(fsm.Mark{})) },
		"copies the database": func(r *rig) { r.third.reports.Store(failover.Condition{Copy: &failover.CopyProgress{}}) },
	} {
		inRig(t, func(r *rig) {
			p := r.primary
			begin(r)
			r.commit(fsm.TimingCommand(fsm.Timing{CheckInterval: time.Second / 5, CheckTimeout: time.Second,
				ElectionTimeout: 3 * time.Second, Automatic: true, Gentle: true}))
			_, err := p.peers.Ask(r.Context(), r.third.id)
			r.must(err)
			r.refused(p.Timing.take(plan.TimingStep{Do: plan.HandOver}, p.times.Load(), 0), why)
			_, err = r.replica.peers.Ask(r.Context(), p.id)
			r.must(err)
			seen := findings.Snapshot{Voters: p.Consensus.Voters()}
			seen.Primary = p.id
			r.replica.Observe(&seen)
			if f, _ := findings.Find(seen.Tell().Findings, findings.HandoverWaiting); !strings.Contains(f.Text, why) {
				t.Errorf("a replica says %q, want %q", f.Text, why)
			}
		})
	}
}

// LimitFor implements engine.Limited.
func (h *host) LimitFor(_ context.Context, nodes int) (string, error) {
	if most := h.maxNodes.Load(); most > 0 && nodes > most {
		return fmt.Sprintf("raise the limit to %d", nodes), nil
	}
	return "", nil
}

func TestNodeBeyondTheLimitIsRefusedOrWaits(t *testing.T) {
	inRig(t, func(r *rig) {
		p := r.primary
		listed := func() bool { return slices.Contains(p.cluster.Listed(), r.blank.id) }
		p.maxNodes.Store(3)
		r.refused(p.Members.Add(r.Context(), r.blank.id, MemberOptions{}), "raise the limit to 4")
		r.must(r.replica.Members.Add(r.Context(), r.blank.id, MemberOptions{}))
		r.must(p.Members.advance())
		if r.refused(p.Members.advance(), "raise the limit to 4"); listed() {
			t.Error("the node is a member")
		}
		p.maxNodes.Store(4)
		if r.must(p.Members.advance()); !listed() {
			t.Error("the node is no member after the remedy")
		}
	})
}

func TestNewcomerOfARecoveredClusterDismissesNobody(t *testing.T) {
	inRig(t, func(r *rig) {
		var newcomer peers.Introduction
		newcomer.Since, newcomer.Recovery = 2000, custody.Recovery{Node: 2, Epoch: 1000, Index: 1000}
		r.must(r.third.membership.dismissed(map[protocol.NodeID]peers.Introduction{r.blank.id: newcomer}))
	})
}

// The node has crashed before it stored the recovery, and its removal was ordered meanwhile.
func TestPledgedNodeStaysUntilItsSeatIsFree(t *testing.T) {
	inRig(t, func(r *rig) {
		h, author := r.third, peers.Introduction{Seats: map[protocol.NodeID]directory.Seat{r.primary.id: {Revision: 1001}}}
		author.Recovery = custody.Recovery{Node: r.primary.id, Epoch: 1000, Index: 1000}
		others := map[protocol.NodeID]peers.Introduction{r.primary.id: author}
		r.must(h.Recoverer.storePledge(custody.Pledge{Epoch: 1000, Index: 1000}))
		r.must(h.membership.dismissed(others))
		author.Seats[h.id] = directory.Seat{Revision: 1005}
		r.refused(h.membership.dismissed(others), "was removed")
	})
}

// Restarting implements engine.Restartable.
func (h *host) Restarting() bool { return h.restarts.Load() }

// A server still works during the checkpoint before its restart, which can take minutes.
func TestEveryNodeKnowsOfARestart(t *testing.T) {
	inRig(t, func(r *rig) {
		r.third.restarts.Store(true)
		r.exchange()
		for _, h := range r.founders() {
			r.refused(h.operations.mayStart(ops.NodeRestart), "node "+r.third.id.String()+" restarts its database")
		}
		r.third.restarts.Store(false)
		time.Sleep(time.Second)
		r.must(r.primary.operations.mayStart(ops.NodeRestart))
	})
}
