package ha

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/internal/httpapi/metrics"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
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
		StreamReason: c.StreamReason, Version: c.Version}
}

// encodeCondition returns c as a report for gossip. What does not fit is left out: the access rules first,
// then the last warnings, then the ends of the fault and of the reason for the stream.
func encodeCondition(c *api.Condition) []byte {
	if c == nil {
		return nil
	}
	short := *c
	for kept := len(c.Warnings); ; {
		report, _ := json.Marshal(short) // strings and integers cannot fail
		switch {
		case len(report) <= gossip.MaxReportLen:
			return report
		case short.Settings != nil && short.Settings.OwnRules != nil:
			short.Settings = &api.SettingsState{Digest: c.Settings.Digest, Unused: c.Settings.Unused}
		case kept > 0:
			kept--
			short.Warnings = append(c.Warnings[:kept:kept],
				fmt.Sprintf("see the status of that node for %d more", len(c.Warnings)-kept))
		case short.Settings != nil && len(short.Settings.Unused) > 0 && short.Settings.Unused["*"] == "":
			short.Settings = &api.SettingsState{Digest: c.Settings.Digest, Unused: map[string]string{"*": "see its status"}}
		case len(short.StreamReason) > len(short.Fault):
			short.StreamReason = strings.ToValidUTF8(short.StreamReason[:len(short.StreamReason)*3/4], "") + "…"
		default:
			short.Fault = strings.ToValidUTF8(short.Fault[:len(short.Fault)*3/4], "") + "…"
		}
	}
}

// reportedCondition returns the condition that a member has reported lately, or nil.
func reportedCondition(m gossip.Member, now time.Time) *api.Condition {
	var c api.Condition
	if !m.Alive || now.Sub(m.Reported) > pace.Patience || json.Unmarshal([]byte(m.Report), &c) != nil {
		return nil
	}
	return &c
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

// databaseFault returns why the database of a node does not serve, "" if it does or nothing is known.
func databaseFault(id protocol.NodeID, c *api.Condition) string {
	if c == nil || c.Serving {
		return ""
	}
	return fmt.Sprintf("the database of node %s does not serve: %s", id, c.Fault)
}

// conditionWarnings returns the faults of all databases, then their warnings. A warning that several
// nodes have appears once.
func conditionWarnings(nodes []NodeInfo) (warnings []string) {
	var texts []string
	of := map[string][]string{}
	for _, n := range nodes {
		if n.Condition == nil {
			continue
		}
		warnings = append(warnings, some(databaseFault(n.NodeID, n.Condition))...)
		for _, text := range n.Condition.Warnings {
			if of[text] == nil {
				texts = append(texts, text)
			}
			of[text] = append(of[text], n.NodeID.String())
		}
	}
	for _, text := range texts {
		warnings = append(warnings, fmt.Sprintf("the database of node %s warns: %s", strings.Join(of[text], ", "), text))
	}
	return warnings
}

// serverVersionWarning returns a text if the servers of the nodes have several versions.
func serverVersionWarning(nodes []NodeInfo) string {
	var each []string
	distinct := map[string]bool{}
	for _, n := range nodes {
		if c := n.Condition; c != nil && c.Version != "" {
			each, distinct[c.Version] = append(each, fmt.Sprintf("%s on node %s", c.Version, n.NodeID)), true
		}
	}
	if len(distinct) < 2 {
		return ""
	}
	return "the servers have different versions: " + strings.Join(each, ", ") +
		"; an older one may not read what a newer one writes, so finish the upgrade"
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
