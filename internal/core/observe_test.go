package core

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
)

//test:long
func TestEveryNodeShowsWhatOperationsWaitFor(t *testing.T) {
	copying := failover.Condition{Copy: &failover.CopyProgress{DoneBytes: 3e6, TotalBytes: 9e6}}
	upgrading := func(r *rig) {
		r.commit(metadata.Command(metadata.UpgradeKey, upgrade.Order{ID: 1, Request: upgrade.Request{Version: 18},
			Phase: upgrade.Rehearsing,
			Nodes: []upgrade.Node{{ID: 1, Stage: upgrade.Checked}, {ID: 2, Stage: upgrade.Waiting}}}))
	}
	retiming := func(r *rig) {
		r.commit(fsm.TimingCommand(fsm.Timing{CheckInterval: time.Second / 5, CheckTimeout: time.Second,
			ElectionTimeout: 3 * time.Second}))
	}
	for want, begin := range map[string]func(*rig){
		"the upgrade to version 18|rehearsing|not done on node 2": upgrading,
		"adopting a timeout of 1s|not done on node 1, 2, 3":       retiming,
		"node THIRD copies the database|copying, 3 of 9 MB|":      func(r *rig) { r.third.reports.Store(copying) },
		"node 4 joins the cluster|updating the members|raise the limit to 4": func(r *rig) {
			r.primary.maxNodes.Store(3)
			r.must(r.replica.Members.Add(r.Context(), r.blank.id, MemberOptions{}))
			r.must(r.primary.Members.advance())
			r.refused(r.primary.Members.advance(), "limit")
		},
		"the drain of node PRIMARY|queued|an upgrade of the database": func(r *rig) {
			upgrading(r)
			r.commit(fsm.MaintenanceCommand(fsm.NodeMark{NodeID: r.primary.id}))
		},
		"the priority of node REPLICA|queued|node THIRD copies the database": func(r *rig) {
			r.third.reports.Store(copying)
			r.replica.config.Priority = 5
			r.must(r.replica.start())
		},
		"a handover for a change of the timing|queued|an upgrade of the database": func(r *rig) {
			upgrading(r)
			retiming(r)
			r.refused(r.primary.Timing.take(plan.TimingStep{Do: plan.HandOver}, r.primary.times.Load(), 0), "upgrade")
		},
		"a switchover is under way|queued|node THIRD is not ready: it is sick": func(r *rig) {
			r.third.reports.Store(failover.Condition{Fault: "it is sick"})
			go r.primary.Handovers.Switchover(r.Context(), r.third.id)
		},
	} {
		inRig(t, func(r *rig) {
			if all := r.primary.Operations(); len(all) > 0 {
				t.Errorf("an idle cluster shows %v", all)
			}
			begin(r)
			r.exchange()
			time.Sleep(time.Second)
			want := strings.NewReplacer("PRIMARY", r.primary.id.String(), "REPLICA", r.replica.id.String(),
				"THIRD", r.third.id.String()).Replace(want)
			for _, h := range r.founders() {
				var shown string
				for _, p := range h.Operations() {
					shown += fmt.Sprintf("%s|%s|%s\n", p.Text, p.Step, p.Waiting)
				}
				if strings.Count(shown, want) != 1 {
					t.Errorf("node %d shows %q, want once %q", h.id, shown, want)
				}
			}
		})
	}
}
