package succession

import (
	"cmp"
	"fmt"
	"maps"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/protocol"
)

// OfPrimary returns the table of another node as the primary would have it. obstacle is that of the local node.
func (t Table) OfPrimary(obstacle string) Table {
	nodes := maps.Clone(t.Nodes)
	for id, n := range nodes {
		if id == t.Local {
			n.Obstacle = obstacle
		}
		if !t.linked(t.Primary, id) {
			n.Obstacle = cmp.Or(n.Obstacle, "the primary does not hear it")
		}
		nodes[id] = n
	}
	t.Local, t.Nodes = t.Primary, nodes
	return t
}

// Held describes the handover that this primary wants and cannot begin, and reports whether there is one.
func (t Table) Held() (ops.Progress, bool) {
	p := ops.Progress{Operation: ops.Operation{Kind: ops.Handover}, Step: ops.Queued}
	if t.Nodes[t.Local].Maintenance {
		p.Kind, p.Text = ops.Switchover, fmt.Sprintf("a handover for the drain of node %d", t.Local)
		p.Waiting = t.Awaited(protocol.NoNode)
	} else {
		fit := only(only(t.Candidates(), t.ready), t.keepsLease)
		step, _ := new(Planner).better(t, fit)
		if step.Do == "" {
			return p, false
		}
		if p.Text = "a handover for " + step.Purpose(); step.Spares == ops.Nothing {
			p.Text = fmt.Sprintf("a handover to node %d, which can serve more of the data", step.To)
		}
	}
	if holder, held := t.Running.Holder(p.Kind); held {
		p.Waiting = holder.String()
	}
	return p, p.Waiting != ""
}

// Awaited returns why no target of a switchover to a node or to NoNode is ready, or "".
func (t Table) Awaited(to protocol.NodeID) string {
	targets, err := t.Targets(to)
	if err != nil {
		return err.Error()
	}
	var causes []string
	for _, id := range targets {
		if t.ready(id) {
			return ""
		}
		causes = append(causes, fmt.Sprintf("node %d is not ready: %s", id,
			cmp.Or(t.Nodes[id].Obstacle, "it is down or cut off")))
	}
	return strings.Join(causes, "; ")
}
