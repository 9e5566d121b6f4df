package plan

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// copyPatience is how far in time a copy may be behind before writes go on without it.
	copyPatience = pace.PatienceShort
	// A copy that has returned counts again when it was at most copyLag behind for copySteady.
	copyLag    = copyPatience / 2
	copySteady = pace.Patience
	// Both copyPatience and copyLag grow by copyTrips round trips.
	copyTrips = 2
	// A copy that keeps advancing may fall behind by backlogTrips round trips more, up to maxCopyBacklog. The log of a
	// bulk load fills the queue of a thin link, so its round trips are long just when the link is to blame.
	backlogTrips   = 200
	maxCopyBacklog = time.Minute
)

// Copies lets a cluster with witnesses write while fewer nodes with data answer than a
// write quorum needs. Without witnesses, Raft stops at the same moment as the writes.
//
// Only the primary does that, because it has every acknowledged write. In this order, no other node
// can become primary without them:
//
//  1. It commits a machine.WriteSet of the nodes that keep up, in which only it is complete.
//  2. It begins a new epoch, in which the database counts by that set; see machine.VotersCommitted.
//  3. When all nodes of the set have confirmed that epoch, they are complete.
//  4. A node that returns and has caught up is added in the same way.
//  5. When a usual write quorum is complete, the set is removed.
type Copies struct {
	// Distance is that of the farthest node with data, and Silent has since when nodes have failed to report. The caller
	// keeps both up to date.
	Distance pace.Distance
	Silent   map[protocol.NodeID]time.Time

	marks []copyMark // where the primary was, oldest first
	nodes map[protocol.NodeID]*copyOf
}

type copyMark struct {
	at       time.Time
	position protocol.Position
}

type copyOf struct {
	reached time.Time // when the primary was where this node is now
	steady  time.Time // since when it has kept up

	position protocol.Position // the furthest that it has told
	advanced time.Time         // when that has last grown while it counted
}

// Watch returns the other nodes whose positions Next needs. If there is nothing to plan, it forgets all.
func (c *Copies) Watch(v View) (others []protocol.NodeID, plans bool) {
	data := without(v.Voters, v.Rules.Witnesses...)
	if !v.Primary || !slices.Contains(data, v.Local) || len(data) == len(v.Voters) && v.Rules.WriteSet.Empty() {
		*c = Copies{}
		return nil, false
	}
	return without(data, v.Local), true
}

// Next returns the write set that should count, which may be the present one. The positions of the others may be
// older than v.Position, which only makes them seem further behind.
func (c *Copies) Next(v View, others Positions) machine.WriteSet {
	c.observe(v.Now, v.Position, others)
	set, data, needed := v.Rules.WriteSet, without(v.Voters, v.Rules.Witnesses...), majority(v.Voters)
	keepsUp := func(id protocol.NodeID) bool {
		return id == v.Local || slices.Contains(data, id) && c.counts(c.of(id, v.Now), v.Now)
	}
	up := only(data, keepsUp)
	switch {
	case set.Empty() && len(up) >= needed:
		return set
	case set.Empty(), set.Lacks(v.Local):
		return machine.WriteSet{Nodes: up, Complete: []protocol.NodeID{v.Local}}
	}
	if left := only(set.Nodes, keepsUp); len(left) < len(set.Nodes) {
		return machine.WriteSet{Nodes: left, Complete: only(set.Complete, keepsUp)}
	}
	if v.Confirmed.Copies == len(set.Nodes) && slices.Equal(v.Confirmed.Nodes, set.Nodes) {
		if len(set.Nodes) >= needed {
			return machine.WriteSet{}
		}
		set.Complete = set.Nodes
	}
	back := only(up, func(id protocol.NodeID) bool {
		return slices.Contains(set.Nodes, id) || v.Now.Sub(c.of(id, v.Now).steady) >= copySteady
	})
	return machine.WriteSet{Nodes: back, Complete: set.Complete}
}

// MayCommit returns an error if a write set that was planned in v must not follow a state, which has the given last
// promotion and write set.
func (v View) MayCommit(last protocol.Fork, set machine.WriteSet) error {
	switch {
	case last.Epoch != v.Epoch || last.NodeID != v.Local:
		return fmt.Errorf("node %d was promoted in epoch %d", last.NodeID, last.Epoch)
	case !set.Equal(v.Rules.WriteSet):
		return errors.New("the write quorum has changed meanwhile")
	}
	return nil
}

// counts reports whether writes should wait for a copy: it is not far behind, or works off a backlog.
func (c *Copies) counts(node *copyOf, now time.Time) bool {
	behind, patience := now.Sub(node.reached), c.atDistance(copyPatience)
	return behind <= patience || now.Sub(node.advanced) <= patience && behind <= c.backlog()
}

// backlog returns how far in time a copy that advances may be behind.
func (c *Copies) backlog() time.Duration {
	return min(c.atDistance(copyPatience)+backlogTrips*time.Duration(c.Distance), maxCopyBacklog)
}

func (c *Copies) atDistance(floor time.Duration) time.Duration {
	return floor + copyTrips*time.Duration(c.Distance)
}

// observe takes the position of the primary, and those of other nodes.
func (c *Copies) observe(now time.Time, own protocol.Position, others Positions) {
	if c.nodes == nil {
		c.nodes = map[protocol.NodeID]*copyOf{}
	}
	c.marks = append(c.marks, copyMark{now, own})
	c.marks = slices.DeleteFunc(c.marks, func(m copyMark) bool { return now.Sub(m.at) > c.backlog() })
	for id, position := range others {
		node := c.of(id, now)
		if position.Compare(node.position) > 0 {
			if node.position = position; c.counts(node, now) {
				node.advanced = now
			}
		}
		for _, m := range c.marks {
			if position.Compare(m.position) >= 0 && m.at.After(node.reached) {
				node.reached = m.at
			}
		}
	}
	for _, node := range c.nodes {
		if now.Sub(node.reached) > c.atDistance(copyLag) {
			node.steady = now
		}
	}
}

// of returns what is known about a node. A new one counts as up to date at first, or until it fell silent. So the
// time of a failover counts toward the wait for the dead primary.
func (c *Copies) of(id protocol.NodeID, now time.Time) *copyOf {
	if c.nodes[id] == nil {
		c.nodes[id] = &copyOf{reached: cmp.Or(c.Silent[id], now), steady: now}
	}
	return c.nodes[id]
}
