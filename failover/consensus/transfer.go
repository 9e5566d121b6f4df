package consensus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/raft"
)

// errLag is returned if the target does not have the whole log in time.
var errLag = errors.New("the target did not catch up in time")

// snapshotLagError is errLag for a target that is being sent a snapshot, so that a later transfer can succeed.
type snapshotLagError struct{ error }

// CatchesUp marks the error for the failover driver.
func (snapshotLagError) CatchesUp() {}

func (e snapshotLagError) Unwrap() error { return e.error }

// Transfer moves leadership to a voter, or to the one with the longest log if to is NoNode.
// A nil error means that this node no longer leads. Transfer waits three times as long as a
// candidate, at most: once until all proposals are committed, once until the target has the
// whole log, and once until it is elected. Proposals wait meanwhile.
//
// It does what Raft does: wait, then tell the voter to stand. hashicorp/raft's
// LeadershipTransfer is not used, because it rejects all entries meanwhile and can do so
// forever, even in later terms. That happens if the follower has not handled one
// transfer, another one starts, and leadership ends.
func (c *Consensus) Transfer(ctx context.Context, to protocol.NodeID) error {
	r := c.Raft()
	term := r.CurrentTerm()
	if r.State() != raft.Leader {
		return c.notLeader()
	}
	epoch := protocol.Epoch(term)
	if to == protocol.NoNode {
		to = c.transport.furthest(epoch)
	}
	server, found := raft.Server{}, false
	for _, s := range c.servers() {
		if s.ID == ServerID(to) && s.Suffrage == raft.Voter && to != c.transport.local {
			server, found = s, true
		}
	}
	if !found {
		return fmt.Errorf("transfer leadership: node %d is not another voter", to)
	}
	leads := func() bool { return r.State() == raft.Leader && r.CurrentTerm() == term }
	e := c.transport.elections
	patience := e.patienceAt(max(e.quorumDistance(), e.trips.To(to))) // not Raft's, which a leader has raised; see beat
	// After one more entry, the others would refuse their votes to a target that lacks it.
	limited, cancel := context.WithTimeout(ctx, patience)
	release, err := c.proposals.hold(limited, c.done)
	cancel()
	defer release()
	if err != nil {
		return fmt.Errorf("transfer leadership to node %d: %w", to, err)
	}
	if err := c.awaitReach(ctx, patience, epoch, to, leads); err != nil {
		return fmt.Errorf("transfer leadership to node %d: %w", to, err)
	}
	if !leads() {
		return nil
	}
	asked := c.ask(func() error {
		own := ServerID(c.transport.local)
		request := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax,
			ID: []byte(own), Addr: c.transport.EncodePeer(own, c.transport.LocalAddr())}}
		return c.transport.TimeoutNow(server.ID, server.Address, request, &raft.TimeoutNowResponse{})
	})
	ctx, cancel = context.WithTimeout(ctx, patience)
	defer cancel()
	look := time.NewTicker(pace.PollUrgent)
	defer look.Stop()
	for leads() {
		select {
		case <-look.C:
		case err := <-asked:
			if err != nil {
				return fmt.Errorf("transfer leadership to node %d: %w: %w", to, failover.ErrOutcomeUnknown, err)
			}
			asked = nil
		case <-ctx.Done():
			return fmt.Errorf("transfer leadership to node %d: %w: the target has not been elected yet: %w", to,
				failover.ErrOutcomeUnknown, context.Cause(ctx))
		}
	}
	return nil
}

// awaitReach waits until a voter has the whole log of this leader. Before that, nobody
// would vote for it.
func (c *Consensus) awaitReach(ctx context.Context, patience time.Duration, epoch protocol.Epoch,
	voter protocol.NodeID, leads func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	r := c.Raft()
	look := time.NewTicker(pace.PollUrgent)
	defer look.Stop()
	for {
		if c.transport.reached(epoch, voter) >= r.LastIndex() || !leads() {
			return nil
		}
		select {
		case <-look.C:
		case <-c.done:
			return failover.ErrClosed
		case <-ctx.Done():
			if c.transport.replication.catchUps.has(ServerID(voter), uint64(epoch)) {
				return snapshotLagError{fmt.Errorf("%w, because it needs a snapshot: %w", errLag, context.Cause(ctx))}
			}
			return fmt.Errorf("%w: %w", errLag, context.Cause(ctx))
		}
	}
}
