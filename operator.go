package ha

import (
	"context"
	"fmt"
	"slices"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Switchover hands the primacy to another node, or to the best replica if to is
// protocol.NoNode. It may be called on any node. It returns nil when the old primary knows
// that the new one is primary. This node may learn it a moment later.
//
// While no target is ready, the primary serves on and Switchover waits. Shortly before the
// deadline of ctx it returns ErrNoSuccessor with the cause. It also fails if the time ends
// during the drain. Without a deadline it allows for Config.DrainTimeout.
//
// If the job of WhileLeading calls it, it returns nil as soon as the handover has ended the job's
// context. The handover goes on when the job has returned.
func (n *Node) Switchover(ctx context.Context, to protocol.NodeID) error {
	return n.job.HandOver(ctx, func(ctx context.Context) error { return n.core.Handovers.Switchover(ctx, to) })
}

// rules returns the rules as they are stored.
func (n *Node) rules() (r fsm.Rules) {
	n.core.FSM.Read(func(s *fsm.State) { r = s.Rules() })
	return r
}

// Pause stops automatic failover until Resume: no other node replaces the primary, or the
// last one if there is none. A quorum commits the pause, so it holds on all nodes and
// survives restarts.
//
// A primary that loses its leadership for a moment becomes primary again itself, and
// Switchover still works. All safety rules hold: a primary without a lease acknowledges
// nothing. Its database is not demoted, though, until another node asks for votes as
// primary. When the primary is gone, the cluster has none until that node returns, or until
// Resume or PermitFailover.
func (n *Node) Pause(ctx context.Context, reason string) error {
	return n.core.Pause(ctx, n.mark(ctx, reason))
}

// Resume allows automatic failover again.
func (n *Node) Resume(ctx context.Context) error {
	return n.core.CommitRule(ctx, fsm.ResumeCommand(), nil)
}

// BeginMaintenance excludes a node from becoming primary. It still votes, and its database
// follows the primary. If the node is primary it hands over, and stays primary until another
// node has taken over.
func (n *Node) BeginMaintenance(ctx context.Context, id protocol.NodeID, reason string) error {
	if err := n.known(id); err != nil {
		return err
	}
	c, err := fsm.MaintenanceCommand(fsm.NodeMark{NodeID: id, Mark: n.mark(ctx, reason)})
	return n.core.CommitRule(ctx, c, err)
}

// EndMaintenance allows a node to become primary again.
func (n *Node) EndMaintenance(ctx context.Context, id protocol.NodeID) error {
	if err := n.known(id); err != nil {
		return err
	}
	return n.core.CommitRule(ctx, fsm.EndMaintenanceCommand(id), nil)
}

// PermitFailover allows one node to become primary although failover is paused, or
// although the node is further behind than Config.MaxFailoverLag. The caller accepts the
// loss of the writes that this node lacks.
//
// The permit applies only to the next promotion. It expires after five minutes, or earlier if the node loses data
// that it has now. A quorum commits it, and the journal of every node records it. It does not replace the votes of a
// quorum. The error is a *fsm.RefusedError while there is a primary, or if the node does not answer or has another
// database.
func (n *Node) PermitFailover(ctx context.Context, id protocol.NodeID, reason string) error {
	return n.core.Orders.Permit(ctx, id, n.mark(ctx, reason))
}

// DiscardData orders a node to give up data that is not the cluster's, so that it can copy the primary's: another
// database, a fork, or what a recovery has left out. It returns when a quorum has stored the order, which holds only
// for the data that the node has now. The error is a *fsm.RefusedError if the node has no such data, if it may have
// the last copy of confirmed writes and no permit accepts their loss, or if its database is no failover.Discarder.
func (n *Node) DiscardData(ctx context.Context, id protocol.NodeID, reason string) error {
	return n.core.Orders.Discard(ctx, id, n.mark(ctx, reason))
}

// mark returns the origin of a rule that is set with ctx.
func (n *Node) mark(ctx context.Context, reason string) fsm.Mark {
	m := n.core.Mark(reason)
	m.By = failover.Operator(ctx)
	return m
}

// known returns an error if a node is not a voter. Otherwise a mistyped rule would take
// effect when a node with that ID joins.
func (n *Node) known(id protocol.NodeID) error {
	if voters := n.core.Consensus.Voters(); len(voters) > 0 && !slices.Contains(voters, id) {
		return &fsm.RefusedError{Reason: fmt.Sprintf("node %d is not a voter of this cluster", id)}
	}
	return nil
}

// Events returns the events from now on, until ctx ends or the node is closed. A reader
// that is too slow misses the oldest ones, and receives a record with their number.
func (n *Node) Events(ctx context.Context) <-chan failover.Record {
	return n.core.Driver.Subscribe(ctx)
}

// Journal returns the past events with sequence numbers above after, oldest first. Only the
// newest are kept.
func (n *Node) Journal(after uint64) []failover.Record { return n.core.Driver.Journal(after) }

// RecordRequest adds the request of a person to the journal of this node. The HTTP API does that for
// its requests.
func (n *Node) RecordRequest(by, what string) { n.core.Driver.RecordRequest(by, what) }
