package findings

import (
	"fmt"
	"maps"
	"slices"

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
type Verdict struct {
	Tone    string   `json:"tone"`
	Title   string   `json:"title"`
	Next    string   `json:"next"` // what to do; set if writes do not work
	Reasons []string `json:"reasons"`
}

// Judge returns the verdict of one node. warnings has the Firsthand findings of every node that has answered.
func Judge(s api.Status, nodes []api.NodeInfo, warnings map[protocol.NodeID][]Finding) Verdict {
	list, blocker := reasons(nodes, warnings)
	v := Verdict{Tone: Bad, Reasons: list}
	if v.Title, v.Next = outage(s, nodes, blocker); v.Title != "" {
		return v
	}
	v.Title = fmt.Sprintf("Node %s is primary", s.Primary)
	switch spare := min(s.Quorum.Reachable, working(nodes, warnings)) - s.Quorum.Needed; {
	case spare < 0:
		v.Title, v.Next = v.Title+", but writes may have stopped", "Too few nodes work. Read the logs of those below."
	case spare == 0 && s.Quorum.Voters > 1:
		v.Tone, v.Title = Warn, v.Title+": one more loss stops writes"
	case len(v.Reasons) > 0:
		v.Tone, v.Title = Warn, v.Title+", with warnings"
	default:
		v.Tone = Good
	}
	return v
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
	case i < 0 && blocker != "":
		return "No primary: writes are paused", "Waiting may not help: " + blocker
	case i < 0:
		return "No primary: writes are paused",
			"Wait for the election. If this stays, `aiondb-ha events` shows what holds it up."
	case !serves(nodes[i]):
		return fmt.Sprintf("The database of the primary, node %s, does not serve", s.Primary),
			"Read the log of that node. If the fault is only there, run `aiondb-ha switchover`."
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
		if n.Maintenance {
			list = append(list, fmt.Sprintf("node %s is in maintenance", n.NodeID))
		}
		found, answered := warnings[n.NodeID]
		if n.Alive && !answered && !n.Voter {
			list = append(list, fmt.Sprintf("node %s runs, but has no vote and sends no report: if it is new, "+
				"run `aiondb-ha node add %s`; if it has lost its directory, `aiondb-ha node replace %[1]s`",
				n.NodeID, n.Address))
			continue
		}
		if !n.Alive || !answered {
			list = append(list, fmt.Sprintf("node %s does not answer", n.NodeID))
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
