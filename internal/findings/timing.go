package findings

import (
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Timeouts has the timings that a node compares.
type Timeouts struct {
	Used, Latest time.Duration // the health check timeout of this node, and the newest that it knows
	Committed    *fsm.Timing   // nil: the cluster has none yet
	Adopted      bool          // this node uses that
	Settings     *fsm.Timing   // nil: the settings of this node have no timeouts
}

// timing compares the timing of the cluster with that of this node and its settings. It also has the way back if a
// quorum runs without a leader, and waits for a very long timeout.
func (s Snapshot) timing() (all []Finding) {
	t := s.Timeouts
	if c := t.Committed; c != nil && !t.Adopted && !c.Gentle && t.Used != t.Latest { // a reset is newer than c
		why := "the primary changes one node after the other"
		if held := s.Running.Step(ops.Timing); held != nil {
			why = held.Error()
		}
		all = Each(TimingPending, s.NodeID,
			fmt.Sprintf("this node still uses a health check timeout of %v instead of %v: %s", t.Used, c.CheckTimeout, why))
	}
	if t.Committed != nil && t.Settings != nil {
		all = append(all, Each(TimingSettingsIgnored, s.NodeID, settingsDiffer(*t.Settings, *t.Committed))...)
	}
	if t.Used > plan.MaxUnattended && s.Leader == protocol.NoNode && s.Quorum.Reachable >= s.Quorum.Needed {
		all = append(all, advised(TimeoutTooLong, protocol.NoNode,
			fmt.Sprintf("the timing may prevent a primary: an election waits for %v or longer", t.Used)))
	}
	return all
}

// settingsDiffer returns a warning if the settings of a node are not the timing of the cluster.
func settingsDiffer(own, cluster fsm.Timing) string {
	if cluster.Automatic {
		return fmt.Sprintf("the settings of this node have a health check timeout of %v, but the cluster chooses its own: "+
			"the settings count only when a cluster begins, so remove them; to pin the timeout, use `aiondb-ha timing set`",
			own.CheckTimeout)
	}
	if own.CheckTimeout == cluster.CheckTimeout && own.ElectionTimeout == cluster.ElectionTimeout {
		return ""
	}
	return fmt.Sprintf("the settings of this node have a health check timeout of %v and an election timeout of %v, but "+
		"the cluster uses %v and %v: the settings count only when a cluster begins, so remove them; to change the "+
		"cluster, use `aiondb-ha timing set`",
		own.CheckTimeout, own.ElectionTimeout, cluster.CheckTimeout, cluster.ElectionTimeout)
}
