package findings

import (
	"fmt"
	"slices"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// reported returns what the other voters have reported about their files, credentials and logs. Those that have lost
// their state directories take no log, and have a finding of their own.
func (s Snapshot) reported() (all []Finding) {
	for _, r := range s.Reports {
		if r.Node == s.NodeID {
			continue
		}
		for _, f := range append(Each(RaftLogUnwritable, r.Node, r.Storage), r.Findings...) {
			f.Node, f.Text = r.Node, fmt.Sprintf("node %s warns: %s", r.Node, f.Text)
			all = append(all, f)
		}
		if r.Behind > 0 && !slices.Contains(s.Lost, r.Node) {
			all = append(all, advised(RaftLogBehind, r.Node, behindInRaft(r)))
		}
	}
	return all
}

func behindInRaft(r Report) string {
	return fmt.Sprintf("node %s is %d entries behind in Raft's log", r.Node, r.Behind)
}

// detour says what a commit takes, if another node is clearly nearer to a write quorum than the primary.
func (s Snapshot) detour() []Finding {
	for _, r := range s.Reports {
		if r.Node == s.Primary && r.Detour != "" {
			return Each(PrimaryFar, r.Node, "the primary is far from a write quorum: "+r.Detour)
		}
	}
	return nil
}

// postponed says which handover of the primary waits for its clients.
func (s Snapshot) postponed() []Finding {
	for _, r := range s.Reports {
		if r.Node == s.Primary && r.Postponed != "" {
			return []Finding{advised(HandoverWaiting, r.Node, "a handover waits for a quiet moment: "+r.Postponed)}
		}
	}
	return nil
}

// links names the links that drop large packets, and the other voters that live but accept no new connection.
func (s Snapshot) links() (all []Finding) {
	for _, r := range s.Reports {
		for _, to := range r.Narrow {
			if f := BlackHole(r.Node, to); !slices.Contains(all, f) {
				all = append(all, f)
			}
		}
	}
	for _, r := range s.Reports {
		for _, to := range r.Closed {
			if !slices.Contains(all, BlackHole(r.Node, to)) {
				all = append(all, advised(LinkClosed, to, closedLink(r.Node, to)))
			}
		}
	}
	return all
}

// BlackHole returns the finding for a link that drops large packets. It is the same in both directions.
func BlackHole(a, b protocol.NodeID) Finding {
	return advised(MTUBlackHole, protocol.NoNode, dropsPackets(a, b)+", although small ones pass")
}

func dropsPackets(a, b protocol.NodeID) string {
	return fmt.Sprintf("the link between node %s and node %s drops large packets", min(a, b), max(a, b))
}

func closedLink(from, to protocol.NodeID) string {
	return fmt.Sprintf("node %s accepts no new connection from node %s", to, from)
}

// resignations says when the limit of resignations keeps a primary that cannot commit.
func (s Snapshot) resignations() []Finding {
	stalled, resigned := protocol.NoNode, 0
	for _, r := range s.Reports {
		if r.Resigned {
			resigned++
		}
		if r.Primary && r.CannotCommit {
			stalled = r.Node
		}
	}
	if stalled == protocol.NoNode || resigned < succession.MaxResignations {
		return nil
	}
	return Each(ResignationLimit, stalled, fmt.Sprintf("the primary will not resign although it cannot commit, because "+
		"%d primaries have resigned within %.0f minutes: look for a cause that all nodes share, or stop node %s to "+
		"replace it", resigned, succession.Window.Minutes(), stalled))
}

// unstarted says why members do not start, unless they have given a sign of life since.
func (s Snapshot) unstarted() (all []Finding) {
	for _, n := range s.Nodes {
		for _, u := range s.Unstarted {
			switch {
			case u.Node != n.NodeID || n.Alive || n.LastSeenMS >= 0 && n.LastSeenMS < s.Now.Sub(u.At).Milliseconds():
			case u.Damaged:
				all = append(all, New(RaftLogDamaged, u.Node,
					fmt.Sprintf("node %s has a damaged Raft log or state, and does not start: %s", u.Node, u.Cause)))
			default:
				all = append(all, New(NodeStartFailed, u.Node, fmt.Sprintf("node %s does not start: %s", u.Node, u.Cause)))
			}
		}
	}
	return all
}

// silent names the voters that gossip has found dead, and those that answer only by TCP.
func (s Snapshot) silent() (all []Finding) {
	var tcpOnly []protocol.NodeID
	for _, m := range s.Gossip {
		i := slices.IndexFunc(s.Reports, func(r Report) bool { return r.Node == m.NodeID })
		switch {
		case !slices.Contains(s.Voters, m.NodeID):
		case slices.ContainsFunc(s.Reports, func(r Report) bool { return slices.Contains(r.Narrow, m.NodeID) }):
		// It runs, and links has the cause.
		case i >= 0 && min(s.Reports[i].At.Sub(s.Reports[i].Since), s.Reports[i].At.Sub(m.Reported)) > pace.Patience:
			tcpOnly = append(tcpOnly, m.NodeID)
		case !m.Alive && s.Now.Sub(m.Seen) > pace.Patience:
			all = append(all, advised(NodeDown, m.NodeID, fmt.Sprintf("node %s does not answer", m.NodeID)))
		}
	}
	if len(tcpOnly) > 0 {
		all = append(all, advised(UDPBlocked, single(tcpOnly),
			fmt.Sprintf("no UDP packet arrives from node %s, although TCP works", protocol.ListNodes(tcpOnly))))
	}
	return all
}

// single returns the only node of a list, or NoNode.
func single(nodes []protocol.NodeID) protocol.NodeID {
	if len(nodes) == 1 {
		return nodes[0]
	}
	return protocol.NoNode
}
