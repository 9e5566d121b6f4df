package findings

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The tones of a verdict.
const (
	Good = "good" // every node answers, and none has a warning
	Warn = "warn" // writes work and something needs attention, or the cluster starts for the first time
	Bad  = "bad"  // writes do not work, or this node cannot tell
)

// Verdict is how the cluster is, in words.
type Verdict = api.Verdict

// Judge returns the verdict of one node. warnings has the Firsthand findings of every node that has answered.
func Judge(s api.Status, nodes []api.NodeInfo, warnings map[protocol.NodeID][]Finding) Verdict {
	if s.Quorum.Voters == 0 { // members owe a node outside their cluster no report, and it cannot know who votes
		told := map[protocol.NodeID][]Finding{}
		for _, n := range nodes {
			told[n.NodeID] = warnings[n.NodeID]
		}
		warnings = told
	}
	list, blocker := reasons(nodes, warnings)
	v := Verdict{Tone: Bad, Severity: critical, Reasons: list, Findings: triage(s, nodes, warnings)}
	if v.Title, v.Next = outage(s, nodes, blocker); v.Title != "" {
		return v
	}
	var first Finding
	if len(v.Findings) > 0 {
		first = v.Findings[0]
		v.Next = step(first)
	}
	v.Tone, v.Severity, v.Title = Warn, first.Severity, fmt.Sprintf("Node %s is primary", s.Primary)
	switch spare := min(s.Quorum.Reachable, working(nodes, warnings)) - s.Quorum.Needed; {
	case spare < 0:
		v.Tone, v.Severity, v.Title = Bad, critical, v.Title+", but writes may have stopped"
		v.Next = "Too few nodes work. " + cmp.Or(v.Next, "Read the logs of those below.")
	case spare == 0 && s.Quorum.Voters > 1:
		v.Title, v.Next = v.Title+": one more loss stops writes", cmp.Or(v.Next, "Add a voter with `aiondb-ha node add`.")
		if v.Severity != critical {
			v.Severity = warning
		}
	case first.Severity == critical:
		v.Title += ", with a critical finding"
	case first.Severity == warning:
		v.Title += ", with warnings"
	case len(v.Findings) == 0:
		v.Tone = Good
	}
	return v
}

// step returns the next step of a finding as a sentence.
func step(f Finding) string {
	next := []rune(strings.TrimSuffix(cmp.Or(f.Next, "see the first finding"), ".") + ".")
	if f.Node != protocol.NoNode {
		return fmt.Sprintf("For node %s: %s", f.Node, string(next))
	}
	next[0] = unicode.ToUpper(next[0])
	return string(next)
}

func serves(n api.NodeInfo) bool { return n.Condition == nil || n.Condition.Serving }

// working counts the voters that answer and whose database serves.
func working(nodes []api.NodeInfo, answers map[protocol.NodeID][]Finding) (count int) {
	for _, n := range nodes {
		if _, answered := answers[n.NodeID]; n.Voter && n.Alive && answered && serves(n) {
			count++
		}
	}
	return count
}

// outage returns why writes do not work and the next step, or "".
func outage(s api.Status, nodes []api.NodeInfo, blocker string) (title, next string) {
	i := slices.IndexFunc(nodes, func(n api.NodeInfo) bool { return n.NodeID == s.Primary && n.Alive })
	_, failed := Find(s.Findings, NodeFailed)
	outside, waits := Find(s.Findings, NotJoined)
	upgrade, upgrades := Find(s.Findings, UpgradeUnfinished)
	vacancy, vacant := Find(s.Findings, NoPrimary)
	switch q := s.Quorum; {
	case failed:
		return "This node has failed", "Use another node. Repair the disk of this one, and start it again."
	case s.Halted != "":
		return "This node has stopped applying commands",
			"Use another node. Upgrade this one, or check it with `aiondb-ha log verify`."
	case q.Voters == 0 && waits:
		return "This node is not in a cluster yet", "It waits, because " + outside.Next + "."
	case q.Voters == 0:
		return "This node is not in a cluster yet", "Start all nodes of a new cluster, or run `aiondb-ha node add`."
	case q.Reachable < q.Needed:
		return fmt.Sprintf("No quorum: %d of %d voters answer", q.Reachable, q.Voters),
			"Start the missing nodes, or repair the network. If they are lost for good, see `aiondb-ha help recover`."
	case i < 0 && s.Rules.Pause != nil:
		return "No primary, and failover is paused", "Run `aiondb-ha resume`, or choose a node with `aiondb-ha failover`."
	case i < 0 && vacant && s.Rules.WriteSet != nil && !strings.HasPrefix(vacancy.Next, kindOf(NoPrimary).next):
		return "No primary: writes are paused", step(vacancy)
	case i < 0 && blocker != "":
		return "No primary: writes are paused", "Waiting may not help: " + blocker
	case upgrades && (i < 0 || !serves(nodes[i])):
		return "Writes are paused, and a major upgrade is not finished", step(upgrade)
	case i < 0:
		return "No primary: writes are paused",
			"Wait for the election. If this stays, `aiondb-ha events` shows what holds it up" +
				endMaintenance(s.Rules, nodes) + "."
	case !serves(nodes[i]):
		next = cmp.Or(kindOf(nodes[i].Condition.FaultCode).next, kindOf(DatabaseDown).next)
		return fmt.Sprintf("The database of the primary, node %s, does not serve", s.Primary),
			step(Finding{Next: next}) + " If the fault is only there, run `aiondb-ha switchover`."
	}
	return "", ""
}

// Firsthand returns the findings in the status of a node, without those that it only repeats for another node.
func Firsthand(s api.Status) []Finding {
	return slices.DeleteFunc(slices.Clone(s.Findings), func(f Finding) bool {
		return f.Node != s.NodeID && kindOf(f.Code).relayed
	})
}

// reasons lists each warning once. It names the nodes that have it, unless all do. blocker is the first one that can
// keep the cluster without a primary, or "".
func reasons(nodes []api.NodeInfo, warnings map[protocol.NodeID][]Finding) (_ []string, blocker string) {
	blocks := map[string]bool{}
	list, by, answers := []string{}, map[string][]protocol.NodeID{}, 0
	for _, n := range nodes {
		list = append(list, Texts(maintenance(n))...)
		found, answered := warnings[n.NodeID]
		if !n.Alive || !answered {
			list = append(list, silence(n).Text)
			continue
		}
		answers++
		for _, f := range found {
			by[f.Text] = append(by[f.Text], n.NodeID)
			blocks[f.Text] = blocks[f.Text] || kindOf(f.Code).blocks && f.Severity != info
		}
	}
	for _, text := range slices.Sorted(maps.Keys(by)) {
		first := blocker == "" && blocks[text]
		if ids := by[text]; len(ids) == 1 {
			text = fmt.Sprintf("node %s: %s", ids[0], text)
		} else if len(ids) < answers {
			text = fmt.Sprintf("nodes %s: %s", protocol.ListNodes(ids), text)
		}
		if list = append(list, text); first {
			blocker = text
		}
	}
	return list, blocker
}
