package plan

import (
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

// Next returns the write set that should count, which may be the present one. The positions of the others were read
// after v.Position.
func (c *Copies) Next(v View, others Positions) machine.WriteSet {
	c.observe(v.Now, v.Position, others)
	set, data, needed := v.Rules.WriteSet, without(v.Voters, v.Rules.Witnesses...), majority(v.Voters)
	keepsUp := func(id protocol.NodeID) bool {
		return id == v.Local || slices.Contains(data, id) && v.Now.Sub(c.of(id, v.Now).reached) <= copyPatience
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

// observe takes the position of the primary, and those of other nodes that were read afterwards.
func (c *Copies) observe(now time.Time, own protocol.Position, others Positions) {
	if c.nodes == nil {
		c.nodes = map[protocol.NodeID]*copyOf{}
	}
	c.marks = append(c.marks, copyMark{now, own})
	c.marks = slices.DeleteFunc(c.marks, func(m copyMark) bool { return now.Sub(m.at) > copyPatience })
	for id, position := range others {
		node := c.of(id, now)
		for _, m := range c.marks {
			if position.Compare(m.position) >= 0 {
				node.reached = m.at
			}
		}
	}
	for _, node := range c.nodes {
		if now.Sub(node.reached) > copyLag {
			node.steady = now
		}
	}
}

// of returns what is known about a node. A new one counts as up to date at first.
func (c *Copies) of(id protocol.NodeID, now time.Time) *copyOf {
	if c.nodes[id] == nil {
		c.nodes[id] = &copyOf{reached: now, steady: now}
	}
	return c.nodes[id]
}
