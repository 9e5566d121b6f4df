package ha

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// MemberOptions are the options of a change of the cluster's members.
type MemberOptions struct {
	// Replica adds a node without a vote. Its database follows the primary, and it does not become primary. A later
	// AddMember without Replica gives it a vote, and one with Replica takes the vote from a voter. So does Move.
	Replica bool
	// AcceptRisk permits a change after which the loss of one more voter stops all writes.
	AcceptRisk bool
	// Reason is stored with the change.
	Reason string
}

func (n *Node) memberOptions(ctx context.Context, o MemberOptions) core.MemberOptions {
	return core.MemberOptions{Replica: o.Replica, AcceptRisk: o.AcceptRisk, Mark: n.mark(ctx, o.Reason)}
}

// AddMember adds the node at an HA address to the cluster, and returns its ID. That node runs with
// Config.Join and an empty state directory. AddMember returns when a quorum has stored the order.
// The node gets its vote when its log and its database have caught up.
//
// The error is a *fsm.RefusedError if the new voters would have no quorum. It is one too if they
// would have none without one more of them, unless o accepts that, or a node with data comes while a voter is
// down. That also holds for RemoveMember and ReplaceNode. Changes are carried out one after the other.
func (n *Node) AddMember(ctx context.Context, address string, o MemberOptions) (protocol.NodeID, error) {
	if err := n.Err(); err != nil {
		return protocol.NoNode, err
	}
	if err := checkDialable(address); err != nil {
		return protocol.NoNode, &fsm.RefusedError{Reason: err.Error()}
	}
	found := transport.CheckPeers(ctx, n.mux, []string{address})
	id := found.Nodes[address]
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		return id, fmt.Errorf("add the node at %s: %w", address, ctx.Err())
	case found.Errors[address] != nil:
		return id, &fsm.RefusedError{Reason: "start the new node first, or use `aiondb-ha move` for a member that is " +
			"down: " + found.Errors[address].Error()}
	case len(found.Self) > 0:
		return id, &fsm.RefusedError{Reason: address + " is the address of this node: run the command on another node"}
	case id == protocol.NoNode:
		return id, &fsm.RefusedError{Reason: "the node at " + address + " is starting: try again"}
	}
	if dry.Run(ctx) {
		defer n.addresses.Borrow(id, address)()
	} else {
		n.addresses.Learn(map[protocol.NodeID]string{id: address})
	}
	return id, n.core.Members.Add(ctx, id, n.memberOptions(ctx, o))
}

// RemoveMember removes a node from the cluster for good, and returns when that is done. A primary
// hands over first. The node stops taking part by itself, and its ID is never used again. Its shard
// assignments go with it, so a node that has any is removed only with AcceptRisk.
func (n *Node) RemoveMember(ctx context.Context, id protocol.NodeID, o MemberOptions) error {
	shards := 0
	if _, err := n.core.Read(ctx, fsm.Linearizable, func(s *fsm.State) {
		shards = len(slices.DeleteFunc(s.Shards(), func(shard fsm.Shard) bool { return shard.NodeID != id }))
	}); err != nil {
		return err
	}
	if shards > 0 && !o.AcceptRisk {
		return &fsm.RefusedError{Reason: fmt.Sprintf("node %s has shard assignments (%d), which would be dropped: move "+
			"them with `aiondb-ha shard transfer`, or repeat the command with --yes", id, shards)}
	}
	return n.core.Members.Remove(ctx, id, n.memberOptions(ctx, o))
}

// ReplaceNode makes a node that has lost its state directory a voter again. The node must run
// with an empty directory. The primary takes the vote from the lost directory, and gives it to
// the new one when that has caught up. If no primary appears in half of the time that ctx has
// left, the order needs MemberOptions.AcceptRisk: the lost directory may be needed to get one.
func (n *Node) ReplaceNode(ctx context.Context, id protocol.NodeID, reason string) error {
	return n.ReplaceMember(ctx, id, MemberOptions{Reason: reason})
}

// ReplaceMember is ReplaceNode with options.
func (n *Node) ReplaceMember(ctx context.Context, id protocol.NodeID, o MemberOptions) error {
	return n.core.Members.Replace(ctx, id, n.memberOptions(ctx, o))
}

// ReplaceMember implements httpapi.Backend.
func (b backend) ReplaceMember(ctx context.Context, m api.Replace) error {
	return b.Node.ReplaceMember(ctx, m.Node, MemberOptions{AcceptRisk: m.AcceptRisk, Reason: m.Reason})
}

// Move orders that exactly some members vote, and that one of them is primary. The others go on as replicas without a
// vote, and no write is lost. Move returns when a quorum has stored the order, which replaces an earlier one.
// Status.Move is set until the order is carried out. The errors are those of AddMember, and o.Replica has no effect.
func (n *Node) Move(ctx context.Context, to []protocol.NodeID, o MemberOptions) error {
	return n.core.Members.Move(ctx, to, n.memberOptions(ctx, o))
}

// Move implements httpapi.Backend.
func (b backend) Move(ctx context.Context, m api.Move) error {
	return b.Node.Move(ctx, m.To, MemberOptions{AcceptRisk: m.AcceptRisk, Reason: m.Reason})
}

// others returns the IDs of all other nodes that this one can look up.
func (n *Node) others() []protocol.NodeID {
	ids := n.addresses.Learned()
	for i := range n.config.Nodes {
		ids = append(ids, protocol.NodeID(i+1))
	}
	for _, m := range n.gossip.Members() {
		ids = append(ids, m.NodeID)
	}
	slices.Sort(ids)
	return slices.DeleteFunc(slices.Compact(ids), func(id protocol.NodeID) bool { return id == n.config.NodeID })
}

// locate lets messages and gossip use the addresses in Raft's configuration.
func (n *Node) locate(members map[protocol.NodeID]string) {
	if core.Relocated(n.config.Nodes, members) { // clones must not find their originals
		return
	}
	n.addresses.Learn(members)
	n.gossip.SetMembers(slices.Collect(maps.Values(members)))
}
