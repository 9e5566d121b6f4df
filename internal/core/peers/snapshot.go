package peers

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Snapshot has the records of all other nodes at one moment. Its methods use no clock and no I/O.
type Snapshot struct {
	records map[protocol.NodeID]*Record
	now     time.Time
	local   protocol.NodeID
}

var unknown Record

// Of returns the record of a node. It is empty for this node, and for one that was never asked.
func (s Snapshot) Of(id protocol.NodeID) *Record { return cmp.Or(s.records[id], &unknown) }

// Report returns the readiness of another node, and false if that node has reported none lately.
func (s Snapshot) Report(id protocol.NodeID) (Readiness, bool) {
	if r := s.Of(id); r.report != nil && r.counts(s.now, r.report.At) {
		return r.report.Readiness, true
	}
	return Readiness{}, false
}

// ArchiveNotes returns Readiness.Archive of the nodes that have reported lately.
func (s Snapshot) ArchiveNotes() map[protocol.NodeID][]byte {
	notes := map[protocol.NodeID][]byte{}
	for id, r := range s.reporters() {
		if r.counts(s.now, r.report.At) {
			notes[id] = r.report.Archive
		}
	}
	return notes
}

// reporters returns the records that have a report, however old.
func (s Snapshot) reporters() iter.Seq2[protocol.NodeID, *Record] {
	return func(yield func(protocol.NodeID, *Record) bool) {
		for id, r := range s.records {
			if r.report != nil && !yield(id, r) {
				return
			}
		}
	}
}

// where returns the nodes whose records meet a condition, ascending.
func (s Snapshot) where(is func(*Record) bool) (nodes []protocol.NodeID) {
	for id, r := range s.records {
		if is(r) {
			nodes = append(nodes, id)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// Lacks returns a member that may not know a later command, NoNode if there is none. The last answer of each node
// decides, also while it is down.
func (s Snapshot) Lacks(command string, members []protocol.NodeID) protocol.NodeID {
	for _, id := range members {
		if id != s.local && !slices.Contains(s.Of(id).Introduction.Commands, command) {
			return id
		}
	}
	return protocol.NoNode
}

// Trailing returns the nodes whose databases advance, well behind that of this node.
func (s Snapshot) Trailing() []protocol.NodeID {
	return s.where(func(r *Record) bool { return r.report != nil && r.report.trails })
}

// Waits returns the longest recent wait for an answer of each node.
func (s Snapshot) Waits() map[protocol.NodeID]time.Duration {
	waits := map[protocol.NodeID]time.Duration{}
	for id, r := range s.records {
		if s.now.Sub(r.waitedAt) <= plan.StallShown {
			waits[id] = r.waited
		}
	}
	return waits
}

// SilentSince returns, for each node that has answered before, when its next answer was due if that is over.
func (s Snapshot) SilentSince() map[protocol.NodeID]time.Time {
	since := map[protocol.NodeID]time.Time{}
	for id, r := range s.records {
		if due := r.Answered.Add(Interval); !r.Answered.IsZero() && s.now.After(due) {
			since[id] = due
		}
	}
	return since
}

// Publish adds the links of this node to its readiness. A round trip above slow counts as slow.
func (s Snapshot) Publish(own *Readiness, slow time.Duration) {
	own.Peers = s.where(func(r *Record) bool { return r.heard(s.now) })
	own.Closed = s.where(func(r *Record) bool { return r.link.dials.Closed() })
	own.Narrow = s.where(func(r *Record) bool { return r.link.blackHole })
	for _, id := range own.Peers {
		other := s.records[id].report
		if other.Obstacle == "" || other.AwaitsLeader {
			own.Candidates = append(own.Candidates, id)
		}
		if other.roundTrip > slow {
			own.Slow = append(own.Slow, id)
		}
	}
}

// ShutOut returns the obstacle of a node that lacks new connections with too many voters, "" if it has enough.
// Another node counts as hearing none, because this is asked only if its report does not arrive.
func (s Snapshot) ShutOut(id protocol.NodeID, voters func() []protocol.NodeID) string {
	links, blackHole := plan.ClosedLinks{}, false
	for node, r := range s.records {
		if other := r.report; other != nil && len(other.Closed) > 0 && r.counts(s.now, other.At) {
			links[node], blackHole = other.Closed, blackHole || slices.Contains(other.Narrow, id)
		}
		if r.link.dials.Closed() {
			links[s.local] = append(links[s.local], node)
		}
		blackHole = blackHole || r.link.blackHole && (id == node || id == s.local)
	}
	if len(links) == 0 {
		return ""
	}
	nodes := links.ShutOut(id, voters(), s.where(func(r *Record) bool { return id == s.local && r.heard(s.now) }))
	if nodes == nil {
		return ""
	}
	cause := "check the firewalls of the HA port"
	if blackHole {
		cause = "large packets are dropped"
	}
	return fmt.Sprintf("new connections between it and the nodes %v fail; %s", nodes, cause)
}

// Describe adds what the other nodes have reported to a table that has the voters and the timeout.
func (s Snapshot) Describe(t *succession.Table, history protocol.History) {
	own := t.Nodes[t.Local]
	own.Hears = map[protocol.NodeID]succession.Link{}
	for id, r := range s.reporters() {
		n, other := t.Nodes[id], r.report
		t.Upgrading = t.Upgrading || other.CheckTimeout == 0 && slices.Contains(t.Voters, id)
		if len(other.Resigned) > 0 { // it counts even if the node is silent by now
			n.Resigned = other.At.Add(-slices.Min(other.Resigned))
		}
		if r.heard(s.now) {
			own.Hears[id] = succession.Link{RoundTrip: other.roundTrip}
			n.Alive = n.Alive || other.deadToGossip                 // behind a slow link or a firewall
			if other.AwaitsLeader && t.Primary == protocol.NoNode { // the node that asks is that leader
				n.Obstacle = ""
			}
			n.Hears, n.CoolsDown, n.CatchesUp = other.Links(t.CheckTimeout), other.CoolsDown, other.catchesUp
			n.Still = other.Database != nil && !other.stillSince.IsZero() &&
				other.At.Sub(other.stillSince) >= r.distance.Extend(maxLogStill)
			n.Trails = other.trails
			n.BacksUp, n.Slots = other.BacksUp, other.Slots
			n.Loses = other.Database != nil && slices.ContainsFunc(other.Database.Findings, findings.LosesInPromotion)
		}
		t.Nodes[id] = n
	}
	t.Nodes[t.Local], t.Chosen = own, s.chosen(history)
}

// chosen reports whether this node has become primary by an operator's switchover, and no other node has been since.
func (s Snapshot) chosen(history protocol.History) bool {
	for _, fork := range slices.Backward(history) {
		if order := s.Of(fork.NodeID).ordered; fork.NodeID != s.local {
			return order == Switchover{fork.Epoch, s.local} || order == Switchover{fork.Epoch, protocol.NoNode}
		}
	}
	return false
}
