package core

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// writeSetInterval is the time between two looks at the copies of the data.
	writeSetInterval = 200 * time.Millisecond
	// copyPatience is how far in time a copy may be behind before writes go on without it.
	copyPatience = 2 * time.Second
	// A copy that has returned counts again when it was at most copyLag behind for copySteady.
	copyLag    = time.Second
	copySteady = 5 * time.Second
)

// adjustWriteSet lets a cluster with witnesses write while fewer nodes with data answer than a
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
func (n *Node) adjustWriteSet() {
	check := time.NewTicker(writeSetInterval)
	defer check.Stop()
	var c copies
	for {
		select {
		case <-check.C:
		case <-n.life.Done():
			return
		}
		status, rules, voters := n.Driver.Status(), cluster{n.FSM}.Rules(), n.Consensus.Voters()
		data := protocol.NewWriteQuorum(voters, rules.Witnesses).Nodes
		if status.Role != protocol.RolePrimary || !slices.Contains(data, n.cfg.Local) ||
			len(data) == len(voters) && rules.WriteSet.Empty() {
			c = copies{}
			continue
		}
		others := slices.DeleteFunc(slices.Clone(data), func(id protocol.NodeID) bool { return id == n.cfg.Local })
		c.observe(time.Now(), status.Position, n.positions(others))
		next := c.next(time.Now(), n.cfg.Local, rules.WriteSet, len(voters)/2+1, data, n.Driver.ConfirmedQuorum())
		if next.Equal(rules.WriteSet) {
			continue
		}
		if err := n.replaceWriteSet(status.Epoch, rules.WriteSet, next); err != nil && n.life.Err() == nil {
			n.cfg.Logger.Debug("the write quorum is not changed yet", "error", err)
		}
	}
}

// positions returns where the databases of other nodes are. Those that do not answer are left out.
func (n *Node) positions(nodes []protocol.NodeID) map[protocol.NodeID]protocol.Position {
	ctx, cancel := context.WithTimeout(n.life, writeSetInterval)
	defer cancel()
	var mu sync.Mutex
	all := map[protocol.NodeID]protocol.Position{}
	var asked sync.WaitGroup
	for _, id := range nodes {
		asked.Go(func() {
			reply, err := n.cfg.Peers.Call(ctx, id, n.Driver.Heartbeat())
			if ack, is := reply.(protocol.HeartbeatAck); err == nil && is {
				mu.Lock()
				defer mu.Unlock()
				all[id] = protocol.Position{Timeline: ack.Epoch, LSN: ack.WALLSN}
			}
		})
	}
	asked.Wait()
	return all
}

// replaceWriteSet replaces the write set that this primary of epoch has decided by.
func (n *Node) replaceWriteSet(epoch protocol.Epoch, from, to machine.WriteSet) error {
	ctx, cancel := context.WithTimeout(n.life, DefaultRequestTimeout)
	defer cancel()
	write := fsm.NoWriteSetCommand()
	if !to.Empty() {
		var err error
		write, err = fsm.WriteSetCommand(fsm.WriteSet{Nodes: to.Nodes, Complete: to.Complete, Mark: n.Mark("")})
		if err != nil {
			return err
		}
	}
	return n.commitHere(ctx, write, entry{holds: func(*fsm.State) error {
		state := cluster{n.FSM}
		last := protocol.Fork{}
		if history := state.History(); len(history) > 0 {
			last = history[len(history)-1]
		}
		switch {
		case last.Epoch != epoch || last.NodeID != n.cfg.Local:
			return fmt.Errorf("node %d was promoted in epoch %d", last.NodeID, last.Epoch)
		case !state.Rules().WriteSet.Equal(from):
			return errors.New("the write quorum has changed meanwhile")
		}
		return nil
	}})
}

// copies records how well other nodes keep up with the database of this primary.
type copies struct {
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

// observe takes the position of the primary, and those of other nodes that were read afterwards.
func (c *copies) observe(now time.Time, own protocol.Position, others map[protocol.NodeID]protocol.Position) {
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
func (c *copies) of(id protocol.NodeID, now time.Time) *copyOf {
	if c.nodes[id] == nil {
		c.nodes[id] = &copyOf{reached: now, steady: now}
	}
	return c.nodes[id]
}

// next returns the write set that should replace set. The voters with data are data, local among
// them, and needed of them are a usual write quorum.
func (c *copies) next(now time.Time, local protocol.NodeID, set machine.WriteSet, needed int, data []protocol.NodeID,
	confirmed protocol.WriteQuorum) machine.WriteSet {
	keepsUp := func(id protocol.NodeID) bool {
		return id == local || slices.Contains(data, id) && now.Sub(c.of(id, now).reached) <= copyPatience
	}
	only := func(nodes []protocol.NodeID, is func(protocol.NodeID) bool) []protocol.NodeID {
		return slices.DeleteFunc(slices.Clone(nodes), func(id protocol.NodeID) bool { return !is(id) })
	}
	up := only(data, keepsUp)
	switch {
	case set.Empty() && len(up) >= needed:
		return set
	case set.Empty(), set.Lacks(local):
		return machine.WriteSet{Nodes: up, Complete: []protocol.NodeID{local}}
	}
	if left := only(set.Nodes, keepsUp); len(left) < len(set.Nodes) {
		return machine.WriteSet{Nodes: left, Complete: only(set.Complete, keepsUp)}
	}
	if confirmed.Copies == len(set.Nodes) && slices.Equal(confirmed.Nodes, set.Nodes) {
		if len(set.Nodes) >= needed {
			return machine.WriteSet{}
		}
		set.Complete = set.Nodes
	}
	back := only(up, func(id protocol.NodeID) bool {
		return slices.Contains(set.Nodes, id) || now.Sub(c.of(id, now).steady) >= copySteady
	})
	return machine.WriteSet{Nodes: back, Complete: set.Complete}
}
