package ha

import (
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/httpapi/metrics"
	"github.com/aiondb/aiondb-ha/internal/pace"
)

// The types by which a Database reports whether it works for its clients.
type (
	// ConditionReporter is implemented by a Database whose condition counts in probes, status and metrics.
	ConditionReporter = failover.ConditionReporter
	// Condition describes how well a database works.
	Condition = failover.Condition
	// CopyProgress is how far the copy of a database has got.
	CopyProgress = failover.CopyProgress
	// Configurable is implemented by a Database whose own settings are the same on all nodes.
	Configurable = failover.Configurable
	// SettingsState is what such a database has done with them.
	SettingsState = failover.SettingsState
)

// condition returns the condition of this node's database, nil on a witness.
func (n *Node) condition() *api.Condition {
	c := apiCondition(n.core.Reports.Condition())
	if c != nil {
		c.Handover = n.core.Driver.Status().Handover
	}
	return c
}

func apiCondition(c *Condition) *api.Condition {
	if c == nil {
		return nil
	}
	var settings *api.SettingsState
	if s := c.Settings; s != nil {
		settings = &api.SettingsState{Digest: api.SettingsDigest(s.Values), Unused: maps.Clone(s.Unused),
			OwnRules: slices.Clone(s.OwnRules)}
	}
	return &api.Condition{Settings: settings, Serving: c.Fault == "", Fault: c.Fault, ReplayLag: c.ReplayLag,
		Warnings: slices.Clone(c.Warnings), Copy: (*api.CopyProgress)(c.Copy), Stream: c.Stream,
		StreamReason: c.StreamReason, Version: c.Version, Findings: slices.Clone(c.Findings), FaultCode: c.FaultCode}
}

// reportedCondition returns the condition that a member has reported lately, or nil.
func reportedCondition(m gossip.Member, now time.Time) *api.Condition {
	if !m.Alive || now.Sub(m.Reported) > pace.Patience {
		return nil
	}
	return findings.Unpack(m.Report)
}

// streams returns the ways of the replicas that have reported one.
func streams(nodes []NodeInfo) (all []api.Stream) {
	for _, n := range nodes {
		if c := n.Condition; c != nil && c.Stream != "" {
			all = append(all, api.Stream{NodeID: n.NodeID, Way: c.Stream, Reason: c.StreamReason})
		}
	}
	return all
}

// conditionMetrics returns the metrics of this node's database. A witness has none.
func conditionMetrics(c *api.Condition) []metrics.Sample {
	if c == nil {
		return nil
	}
	gauge := func(name, help string, value float64) metrics.Sample {
		return metrics.Sample{Name: "aiondb_ha_database_" + name, Type: "gauge", Help: help, Value: value}
	}
	serving, progress := 0.0, api.CopyProgress{}
	if c.Serving {
		serving = 1
	}
	if c.Copy != nil {
		progress = *c.Copy
	}
	return []metrics.Sample{
		gauge("serving", "Clients can use this node's database in its role (1 or 0).", serving),
		gauge("replay_lag_lsns", "LSNs that the database has stored and queries cannot see yet.", float64(c.ReplayLag)),
		gauge("copy_done_bytes", "Bytes that the running copy of the database has received.", float64(progress.DoneBytes)),
		gauge("copy_total_bytes", "Estimated size of the running copy, 0 without one.", float64(progress.TotalBytes)),
	}
}
