package findings

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/protocol"
)

// runbook is the page that has a section for each of our codes.
const runbook = "https://github.com/aiondb/aiondb-ha/blob/main/docs/runbooks/findings.md"

// Runbook returns the address of the section about a code, or "" if the code is not ours.
func Runbook(code string) string {
	if !slices.ContainsFunc(kinds, func(k kind) bool { return k.code == code }) {
		return ""
	}
	return runbook + "#" + code
}

// absences are the codes that say why a node takes no part, the most specific first.
var absences = []string{RaftLogDamaged, NodeStartFailed, StateLost, OtherCluster, LostInRecovery, MTUBlackHole,
	LinkClosed, ReplicaCutOff, NodeDown}

// precedence orders the findings of one severity: a cause comes before its effects, and a fault before a standing
// warning about the configuration. "" stands for all other codes.
var precedence = slices.Concat(
	[]string{NodeFailed, NodeHalted, RecoveryPending, CertificateExpired, codes.DatabaseDiskFull, RaftLogUnwritable,
		NoQuorum},
	absences,
	[]string{ForeignData, UpgradeUnfinished, codes.PostgresStartFailed, codes.AionDBStartFailed, TimeoutTooLong,
		NoPrimary, DatabaseDown, codes.PostgresArchiveFailing, codes.PostgresArchiveStuck, codes.PostgresSlotAbandoned,
		"", PromotionBlocked, RaftLogBehind, FindingsOmitted})

// urgency returns a higher number for a more urgent severity.
func urgency(s protocol.Severity) int {
	return slices.Index([]protocol.Severity{info, warning, critical}, s)
}

func byUrgency(a, b Finding) int {
	place := func(f Finding) int {
		if i := slices.Index(precedence, f.Code); i >= 0 {
			return i
		}
		return slices.Index(precedence, "")
	}
	return cmp.Or(urgency(b.Severity)-urgency(a.Severity), place(a)-place(b))
}

// triage returns the findings of this node, and what the answers or the silence of the others add, most urgent first.
func triage(s api.Status, nodes []api.NodeInfo, answers map[protocol.NodeID][]Finding) []Finding {
	all := append([]Finding{}, s.Findings...) // in JSON an empty list, not null
	known := slices.Clone(all)                // in the words of their nodes
	for _, n := range nodes {
		if !n.Alive {
			continue
		}
		earlier := known
		for _, f := range Complete(answers[n.NodeID], NodeWarning, protocol.NoNode) {
			// Two nodes may have different figures in their texts about the same thing.
			if slices.ContainsFunc(earlier, func(k Finding) bool {
				return k.Code == f.Code && k.Node == f.Node || k.Text == f.Text
			}) {
				continue
			}
			known = append(known, f)
			if (f.Code == NoPrimary || f.Code == NoQuorum) && s.Primary != protocol.NoNode { // only that node lacks it
				f.Severity, f.Next = warning, fmt.Sprintf("if this stays, check the links of node %s", n.NodeID)
			}
			if name := "node " + n.NodeID.String(); f.Node != n.NodeID || !strings.Contains(f.Text, name+" ") {
				f.Text = name + ": " + f.Text
			}
			all = append(all, f)
		}
	}
	for _, n := range nodes {
		all = append(all, maintenance(n)...)
		if _, answered := answers[n.NodeID]; (!n.Alive || !answered) && !slices.ContainsFunc(all, func(f Finding) bool {
			return f.Node == n.NodeID && (slices.Contains(absences, f.Code) || f.Code == NodeJoining && n.Alive)
		}) {
			all = append(all, silence(n))
		}
	}
	slices.SortStableFunc(all, byUrgency)
	return all
}

func maintenance(n api.NodeInfo) []Finding {
	if !n.Maintenance {
		return nil
	}
	f := New(NodeInMaintenance, n.NodeID, fmt.Sprintf("node %s is in maintenance", n.NodeID))
	f.Next = fmt.Sprintf("run `aiondb-ha resume --node %s` after the maintenance", n.NodeID)
	return []Finding{f}
}

// silence describes a node that has not answered.
func silence(n api.NodeInfo) Finding {
	if !n.Alive || n.Voter {
		return New(NodeDown, n.NodeID, fmt.Sprintf("node %s does not answer", n.NodeID))
	}
	f := New(NotJoined, n.NodeID, fmt.Sprintf("node %s runs, but has no vote and sends no report: ", n.NodeID))
	f.Next = fmt.Sprintf("if it is new, run `aiondb-ha node add %s`; if it has lost its directory, "+
		"`aiondb-ha node replace %s`", n.Address, n.NodeID)
	f.Text += f.Next
	return f
}
