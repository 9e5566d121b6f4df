package plan

import (
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// backlogResolution is the shortest time between two marks of a Backlog, and maxBacklogMarks bounds their number.
	backlogResolution = 100 * time.Millisecond
	maxBacklogMarks   = 128

	// resignAfter is how long a primary must have been unable to commit before it resigns. Replicas that
	// reconnect or restart after a failover take less.
	resignAfter = 5 * time.Second
	// ResignWindow is the time in which at most maxResignations primaries of a cluster resign. A fault that all
	// nodes share looks like the primary's from every node.
	ResignWindow    = 10 * time.Minute
	maxResignations = 2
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

// Prospects is what a primary knows about its own commits and about the nodes that could replace it.
type Prospects struct {
	CannotCommit bool
	// Ready has the other nodes that have lately reported that they could take over.
	Ready []protocol.NodeID
	// Resignations is the number of primaries that have resigned within ResignWindow, this one included.
	Resignations int
	// Patience lengthens the wait in a cluster with long timeouts.
	Patience time.Duration
}

// Resignation decides when a primary that cannot commit gives up the primacy.
type Resignation struct {
	epoch protocol.Epoch
	since time.Time // from when another node could have done better; zero: none could
}

// Due reports whether the primary should resign now.
func (r *Resignation) Due(v View, p Prospects) bool {
	if !v.Primary || !p.CannotCommit || v.Rules.Paused || !replaceable(v, p.Ready) {
		*r = Resignation{}
		return false
	}
	if r.since.IsZero() || r.epoch != v.Epoch {
		*r = Resignation{v.Epoch, v.Now}
	}
	return v.Now.Sub(r.since) >= max(resignAfter, p.Patience) && p.Resignations < maxResignations
}

// replaceable reports whether one of the ready nodes may be primary, and would find a write quorum among them and
// this node.
func replaceable(v View, ready []protocol.NodeID) bool {
	return slices.ContainsFunc(without(v.Voters, v.Rules.NeverPrimary()...), func(id protocol.NodeID) bool {
		if !slices.Contains(ready, id) || v.Rules.WriteSet.Lacks(id) {
			return false
		}
		quorum := v.Rules.WriteQuorum(id, v.Voters)
		unready := without(without(quorum.Nodes, v.Local), ready...)
		return len(quorum.Nodes)-len(unready) >= quorum.Copies
	})
}
