package plan

import (
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// backlogResolution is the shortest time between two marks of a Backlog, and maxBacklogMarks bounds their number.
	backlogResolution = 100 * time.Millisecond
	maxBacklogMarks   = 128

	// ResignAfter is how long a node must have been unable to commit, while another one was ready, before it resigns.
	// A replica that restarts or rewinds is not ready, so this only has to outlast a reconnection.
	ResignAfter = 2 * time.Second
	// ResignWindow is the time in which at most MaxResignations primaries of a cluster resign. A fault that all
	// nodes share looks like the primary's from every node.
	ResignWindow    = 10 * time.Minute
	MaxResignations = 2
	// maxDoublings limits the wait of a node that resigns again and again.
	maxDoublings = 8
)

// Backlog measures how far the consumer of a log is behind, in time. A distance in the log says little: it is
// large on a busy node that keeps up.
type Backlog struct{ marks []backlogMark }

// backlogMark records where the log ended at some time.
type backlogMark struct {
	at  time.Time
	end uint64
}

// Observe takes the end of the log and how far it is consumed. It returns for how long the oldest entry that
// is not consumed has waited at least.
func (b *Backlog) Observe(now time.Time, end, consumed uint64) time.Duration {
	b.marks = slices.DeleteFunc(b.marks, func(m backlogMark) bool { return m.end <= consumed || m.end > end })
	if consumed >= end {
		return 0
	}
	n := len(b.marks)
	if n == 0 || n < maxBacklogMarks && end > b.marks[n-1].end && now.Sub(b.marks[n-1].at) >= backlogResolution {
		b.marks = append(b.marks, backlogMark{now, end})
	}
	return now.Sub(b.marks[0].at)
}

// Ready has the other nodes that have just reported that they could take over, each with the nodes that it hears
// and this node does not.
type Ready map[protocol.NodeID][]protocol.NodeID

// Followers are the other nodes that report to a primary.
type Followers struct {
	Late   []protocol.NodeID // their round trips are too long for the timeouts
	Still  []protocol.NodeID // they answer in time, but their logs stand still behind the primary's
	Prompt []protocol.NodeID // the others
}

// DependOnLate reports whether commits need a late node only because logs stand still. Another primary that those
// nodes can follow would not need it.
func (f Followers) DependOnLate(q protocol.WriteQuorum) bool {
	counting := func(nodes []protocol.NodeID) int {
		return len(only(nodes, func(id protocol.NodeID) bool { return slices.Contains(q.Nodes, id) }))
	}
	missing := q.Copies - 1 - counting(f.Prompt)
	return missing > 0 && counting(f.Late) > 0 && counting(f.Still) >= missing
}

// Prospects is what a primary, or a node that is being promoted, knows about its own commits and about the nodes that
// could replace it.
type Prospects struct {
	CannotCommit bool
	Replaying    bool // the promotion of this node waits for the replay of a backlog
	Ready        Ready
	// Resignations is the number of nodes that have resigned within ResignWindow, this one included. Own is how often
	// this one has. That alone is no sign of a shared fault: its successor may have died, or not have taken over.
	Resignations, Own int
	// Patience lengthens the wait in a cluster with long timeouts.
	Patience time.Duration
}

// Resignation decides when a primary that cannot commit gives up the primacy, and when a node with a backlog gives up
// its promotion.
type Resignation struct {
	epoch protocol.Epoch
	since time.Time // from when another node could have done better; zero: none could
}

// Due reports whether this node has waited long enough to resign. It then resigns if Replaceable agrees.
func (r *Resignation) Due(v View, p Prospects) bool {
	stalled := p.Replaying || v.Primary && p.CannotCommit
	if !stalled || v.Rules.Paused || len(successors(v, p.Ready)) == 0 {
		*r = Resignation{}
		return false
	}
	if r.since.IsZero() || r.epoch != v.Epoch {
		*r = Resignation{v.Epoch, v.Now}
	}
	doublings := min(max(p.Own-1, 0), maxDoublings)
	return v.Now.Sub(r.since) >= max(ResignAfter, p.Patience)<<doublings && p.Resignations < MaxResignations
}

// Replaceable reports whether a successor would win its ballot, by the positions of the other voters. Otherwise
// leadership would come back, and the resignation would only cost a restart of the database or of its replay.
func Replaceable(v View, ready Ready, others Positions) bool {
	all := Positions{v.Local: v.Position}
	maps.Copy(all, others)
	return slices.ContainsFunc(successors(v, ready), func(candidate protocol.NodeID) bool {
		own, answered := others[candidate]
		grants := only(v.Voters, func(id protocol.NodeID) bool {
			position, known := all[id]
			if !known { // if it is ahead, it can take over itself
				return slices.Contains(ready[candidate], id)
			}
			return position.Compare(own) <= 0
		})
		complete := slices.Contains(v.Rules.WriteSet.Complete, candidate) // then nodes that are ahead count too
		if !answered {
			// Witnesses may hear it, and they grant every ballot.
			hearing := only(v.Rules.Witnesses, func(id protocol.NodeID) bool { return slices.Contains(ready[id], candidate) })
			return len(hearing) > 0 && (complete || 1+len(hearing) >= majority(v.Voters))
		}
		return complete || len(grants) >= majority(v.Voters)
	})
}

// successors returns the ready nodes that may be primary, and would find a write quorum among the ready nodes and
// this one.
func successors(v View, ready Ready) []protocol.NodeID {
	return only(without(v.Voters, v.Rules.NeverPrimary()...), func(id protocol.NodeID) bool {
		peers, isReady := ready[id]
		if !isReady || v.Rules.WriteSet.Lacks(id) {
			return false
		}
		quorum := v.Rules.WriteQuorum(id, v.Voters)
		copies := only(quorum.Nodes, func(other protocol.NodeID) bool {
			_, isReady := ready[other]
			return isReady || other == v.Local || slices.Contains(peers, other)
		})
		return len(copies) >= quorum.Copies
	})
}
