package torture

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// spareMachines is how many nodes the cluster grows by at most. It limits the number of processes.
	spareMachines = 1
	// changeTimeout limits a change of a member. A new one first gets the Raft log and a copy of all data.
	changeTimeout = 3 * wholeTimeout
	// duringFor is how long another fault lasts in the middle of a change of the voters.
	duringFor = 700 * time.Millisecond
)

// members returns the IDs of all nodes.
func (j *injector) members() (ids []protocol.NodeID) {
	for _, n := range j.cluster.Nodes() {
		ids = append(ids, n.ID)
	}
	return ids
}

// voting records which sets of nodes may be the voters from now on.
func (j *injector) voting(sets ...[]protocol.NodeID) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.voters = append(j.voters, electorate{From: j.load.Now(), Sets: sets})
}

// add starts a new node and makes it a voter.
func (j *injector) add(ctx context.Context, s Step) error {
	before := j.members()
	node, err := j.cluster.Join()
	if err != nil {
		return err
	}
	j.voting(before, j.members())
	if err := j.change(ctx, s, node.ID, j.cluster.AddMember); err != nil {
		return err
	}
	j.voting(j.members())
	j.load.SetNodes(j.cluster.DataNodes())
	return nil
}

// remove removes a node for good, and empties its machine for the next one. If the node is killed
// meanwhile, it does not return.
func (j *injector) remove(ctx context.Context, s Step, id protocol.NodeID) error {
	node, before := j.cluster.Node(id), j.members()
	after := slices.DeleteFunc(slices.Clone(before), func(other protocol.NodeID) bool { return other == id })
	j.voting(before, after)
	j.leaving = id
	err := j.change(ctx, s, id, j.cluster.RemoveMember)
	j.leaving = protocol.NoNode
	if err != nil {
		return err
	}
	j.voting(after)
	if j.cluster.Running(id) {
		if err := j.terminate(id); err != nil {
			return err
		}
	}
	if end := j.down[id]; end != nil {
		end()
		delete(j.down, id)
	}
	j.cluster.Leave(id)
	j.load.SetNodes(j.cluster.DataNodes())
	j.checkOutput(node)
	return removeContents(node.DataDir)
}

// change changes a member, and injects another fault in the middle of that. The end of the run does
// not interrupt the change, because the data of all nodes is compared then.
func (j *injector) change(ctx context.Context, s Step, id protocol.NodeID,
	order func(context.Context, protocol.NodeID) error) error {
	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), j.scaled(changeTimeout))
	defer cancel()
	var changed error
	var under sync.WaitGroup
	under.Go(func() { defer cancel(); changed = order(limited, id) })
	under.Go(func() { j.readOnWhenAdvised(limited) })
	var err error
	if s.During != "" {
		hold(ctx, s.For)
		err = j.disturb(ctx, s, id)
	}
	under.Wait()
	return errors.Join(err, changed)
}

// disturb injects a fault while a member changes. It hits that member, or the primary, or a node
// that is neither.
func (j *injector) disturb(ctx context.Context, s Step, id protocol.NodeID) error {
	node := id
	if !s.Variant {
		limited, cancel := context.WithTimeout(ctx, j.scaled(successorTimeout))
		defer cancel()
		primary, err := j.primary(limited)
		if err != nil {
			j.note("no %s during the change of node %d: %v", s.During, id, err)
			return nil
		}
		if node = primary.NodeID; s.Pick > 0 {
			node = j.other(id, node)
		}
	}
	fault := Step{N: s.N, Fault: s.During, Target: s.Target, For: duringFor}
	if err := j.inject(ctx, fault, node, j.other(id, node)); err != nil {
		return fmt.Errorf("%s of node %d: %w", s.During, node, err)
	}
	return nil
}

// nodeWithDisk returns the node on the machine whose disk can be filled. If there is none, it adds one.
func (j *injector) nodeWithDisk(ctx context.Context) (protocol.NodeID, error) {
	with := func(n localcluster.Node) bool { return n.Machine == j.diskMachine }
	if !slices.ContainsFunc(j.cluster.Nodes(), with) {
		if err := j.add(ctx, Step{}); err != nil {
			return protocol.NoNode, err
		}
	}
	return j.cluster.Nodes()[slices.IndexFunc(j.cluster.Nodes(), with)].ID, nil
}
