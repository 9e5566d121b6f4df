package core

import (
	"errors"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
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
		r.refused(p.Handovers.obey(ctx, r.replica.id), holder)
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
		r.must(p.Members.order(ctx, plan.Order{Change: fsm.MemberChange{NodeID: r.third.id}, Removes: true,
			AcceptRisk: true}))
	})
}
