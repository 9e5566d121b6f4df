package findings

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// maxRestartLag is how many LSNs a node may be behind the primary when another one is restarted.
const maxRestartLag = 1 << 20

// restartRisk returns why no node should be restarted now, and the only node to which that applies, if there is one.
func (s Snapshot) restartRisk() (risk string, of protocol.NodeID) {
	if s.Primary != protocol.NoNode && credentialFault(s.Credentials) != "" {
		return fmt.Sprintf("node %s cannot use its new secrets or certificates, and would not start", s.NodeID),
			protocol.NoNode // the others have probably got the same files
	}
	if holder, held := s.Running.Holder(ops.NodeRestart); held {
		return holder.String(), protocol.NoNode
	}
	t := succession.Table{Local: s.NodeID, Primary: s.Primary, Paused: s.Rules.Pause != nil,
		Nodes: map[protocol.NodeID]succession.Node{}, Pinned: !s.Timing.Automatic,
		CheckTimeout: time.Duration(s.Timing.HealthCheckTimeoutMS) * time.Millisecond}
	for _, n := range s.Nodes {
		if n.Voter {
			t.Voters = append(t.Voters, n.NodeID)
			t.Nodes[n.NodeID] = succession.Node{Witness: n.Witness, Maintenance: n.Maintenance, Fault: nodeFault(n, s.Lost),
				Lacks: s.Rules.WriteSet != nil && !slices.Contains(s.Rules.WriteSet.Complete, n.NodeID)}
		}
	}
	distances := plan.Distances{}
	var local Report
	for _, r := range s.Reports {
		if r.Node == s.NodeID {
			local = r
		}
		t.CheckTimeout = min(t.CheckTimeout, cmp.Or(r.CheckTimeout, t.CheckTimeout)) // a change may be under way
		distances[r.Node] = r.RoundTrips
	}
	for _, r := range s.Reports {
		var slow time.Duration
		if r.CheckTimeout == 0 { // an older version, which only tells slow links from the others
			slow = t.CheckTimeout / 2
		}
		n := t.Nodes[r.Node]
		if n.Caveat = reportedRisk(r, s.Primary); r.Links != nil {
			n.Hears = r.Links(slow)
		}
		if id := r.Node; id != s.NodeID && len(local.Peers) > 0 && !slices.Contains(local.Peers, id) {
			n.Caveat = cmp.Or(n.Caveat, fmt.Sprintf("node %s has not answered lately", id)) // gossip finds that later
		}
		t.Nodes[r.Node] = n
	}
	t.Between = distances.Between
	return t.RestartRisk()
}

// nodeFault returns why a node could not stand in for one that restarts, or "".
func nodeFault(n api.NodeInfo, lost []protocol.NodeID) string {
	switch {
	case !n.Alive:
		return fmt.Sprintf("node %s does not answer", n.NodeID)
	case slices.Contains(lost, n.NodeID):
		return lostDirectory(n.NodeID)
	case n.Condition != nil && !n.Condition.Serving:
		return DatabaseFault(n.NodeID, n.Condition)
	case n.Lag != nil && *n.Lag > maxRestartLag:
		return fmt.Sprintf("node %s is %d LSNs behind the primary", n.NodeID, *n.Lag)
	}
	return ""
}

// reportedRisk returns why no node should be restarted now according to the readiness of a voter, or "".
func reportedRisk(r Report, primary protocol.NodeID) string {
	switch id := r.Node; {
	case r.Restart != "":
		return fmt.Sprintf("node %s would not come back: %s", id, r.Restart)
	case r.Storage != "":
		return fmt.Sprintf("node %s stores no entries: %s", id, r.Storage)
	case r.Primary && id != primary: // gossip finds a dead primary later than Raft
		return fmt.Sprintf("node %s has not answered since it was primary", id)
	case r.Behind > 0:
		return behindInRaft(r)
	case len(r.Narrow) > 0:
		return dropsPackets(id, r.Narrow[0])
	case len(r.Closed) > 0:
		return closedLink(id, r.Closed[0])
	}
	return ""
}
