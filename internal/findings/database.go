package findings

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Merge returns the findings of a database, which gives plain warnings, findings, or both. A finding that has the text
// of a warning takes its place.
func Merge(warnings []string, coded []Finding) []Finding {
	var all []Finding
	for _, text := range warnings {
		all = append(all, Finding{Text: text})
	}
	for _, f := range coded {
		if i := slices.Index(all, Finding{Text: f.Text}); i >= 0 {
			all[i] = f
		} else {
			all = append(all, f)
		}
	}
	return Complete(all, DatabaseWarning, protocol.NoNode)
}

// DatabaseFault returns why the database of a node does not serve, "" if it does or nothing is known.
func DatabaseFault(id protocol.NodeID, c *api.Condition) string {
	if c == nil || c.Serving {
		return ""
	}
	return fmt.Sprintf("the database of node %s does not serve: %s", id, c.Fault)
}

// Emptied returns the finding for a node whose database has lost its data, while there is no primary to copy from.
func Emptied(id protocol.NodeID) Finding {
	f := New(DataMissing, id, fmt.Sprintf("node %s lacks the data that it had, and cannot help to elect a primary: ", id))
	f.Next = fmt.Sprintf("start the nodes that are down, and put back any missing disk; if those are lost and no "+
		"primary is elected, stop node %s and run `aiondb-ha recover` on a node with data", id)
	f.Text += f.Next
	return f
}

// EmptiedBeforeRecovery returns the finding for such a node after a recovery without it. It waits for an operator,
// because its disk may only be missing.
func EmptiedBeforeRecovery(id protocol.NodeID) Finding {
	f := New(ForeignData, id, fmt.Sprintf("node %s lacks the data that it had before a recovery, and follows no "+
		"primary: ", id))
	f.Next = fmt.Sprintf("if that data is gone for good, run `aiondb-ha node discard %s`", id)
	f.Text += f.Next
	return f
}

// databases returns the faults of all databases, then their warnings. A warning that several nodes have appears once.
func (s Snapshot) databases() (all []Finding) {
	var distinct []Finding
	of := map[string][]protocol.NodeID{}
	for _, n := range s.Nodes {
		if n.Condition == nil {
			continue
		}
		code := cmp.Or(n.Condition.FaultCode, DatabaseDown)
		if fault := New(code, n.NodeID, DatabaseFault(n.NodeID, n.Condition)); fault.Text != "" {
			if n.NodeID == s.Primary {
				fault.Severity = critical
			}
			if code == DatabaseDown && slices.ContainsFunc(s.Running, func(o ops.Operation) bool {
				return o.Kind == ops.ServerRestart && o.Node == n.NodeID
			}) {
				fault.Next = "wait for the restart that an operator has ordered"
			}
			all = append(all, fault)
		}
		for _, f := range OfDatabase(n.Condition) {
			if of[f.Text] == nil {
				distinct = append(distinct, f)
			}
			of[f.Text] = append(of[f.Text], n.NodeID)
		}
	}
	for _, f := range distinct {
		nodes := of[f.Text]
		f.Node, f.Text = single(nodes), fmt.Sprintf("the database of node %s warns: %s", protocol.ListNodes(nodes), f.Text)
		all = append(all, f)
	}
	return all
}

// serverVersions says if the servers of the nodes have several versions.
func (s Snapshot) serverVersions() []Finding {
	var each []string
	distinct := map[string]bool{}
	for _, n := range s.Nodes {
		if c := n.Condition; c != nil && c.Version != "" {
			each, distinct[c.Version] = append(each, fmt.Sprintf("%s on node %s", c.Version, n.NodeID)), true
		}
	}
	if len(distinct) < 2 {
		return nil
	}
	return Each(VersionsDiffer, protocol.NoNode, "the servers have different versions: "+strings.Join(each, ", ")+
		"; an older one may not read what a newer one writes, so finish the upgrade")
}

// escalateUpgrade makes an unfinished upgrade critical while the primary does not serve, as the likely cause.
func escalateUpgrade(all []Finding) {
	stopped := slices.ContainsFunc(all, func(f Finding) bool { return f.Code == DatabaseDown && f.Severity == critical })
	for i, f := range all {
		if stopped && f.Code == UpgradeUnfinished {
			all[i].Severity = critical
		}
	}
}
