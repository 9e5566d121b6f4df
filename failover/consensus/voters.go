package consensus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/raft"
)

// ErrVotersUnconfirmed means that the voters cannot be changed now. No primary has confirmed
// that a write quorum of the current voters has all acknowledged writes.
var ErrVotersUnconfirmed = errors.New("no primary has confirmed the write quorum of the current voters yet: try again")

// VoterChange asks Raft for a new configuration. Raft refuses unless at is the index of its
// latest one.
type VoterChange func(r *raft.Raft, at uint64, timeout time.Duration) raft.IndexFuture

// ChangeVoters commits a change that gives one node a vote or takes one away. This node must
// be primary. confirmed returns the voters that may be changed; see
// failover.Driver.ConfirmedVoters. If they are not the current ones, nothing is done, and the
// error wraps ErrVotersUnconfirmed.
//
// Between the check and the change, other nodes may lead, and this node may lead again. If
// one of them has changed the voters, Raft refuses this change, because the index differs.
// Otherwise the voters are still those of the check, and one change is safe.
func (c *Consensus) ChangeVoters(ctx context.Context, confirmed func() []protocol.NodeID, change VoterChange) error {
	at, err := c.configurationIndex()
	if err != nil {
		return err
	}
	if voters, safe := c.CommittedVoters(), confirmed(); len(safe) == 0 || !slices.Equal(safe, voters) {
		return fmt.Errorf("%w: the voters are %v", ErrVotersUnconfirmed, c.Voters())
	}
	timeout := defaultTimeout
	if deadline, bounded := ctx.Deadline(); bounded {
		timeout = max(time.Until(deadline), pace.PollUrgent)
	}
	return c.await(ctx, change(c.Raft(), at, timeout))
}

// configurationIndex returns the index of the latest committed configuration that this node
// knows. Raft reports only its contents.
func (c *Consensus) configurationIndex() (uint64, error) {
	at := c.changedAt.Load()
	snapshots, err := c.stores.Snapshots.List() // the log may begin after the configuration
	if err != nil {
		return 0, fmt.Errorf("read the configuration of the latest snapshot: %w", err)
	}
	for _, s := range snapshots {
		at = max(at, s.ConfigurationIndex)
	}
	if at == 0 {
		return 0, fmt.Errorf("%w: this node knows no committed configuration", ErrVotersUnconfirmed)
	}
	return at, nil
}

// CommittedVoters returns the voters of the latest configuration if it is known to be
// committed, otherwise nil.
func (c *Consensus) CommittedVoters() []protocol.NodeID {
	l := c.transport.lease
	l.mu.Lock()
	defer l.mu.Unlock()
	if all := l.voters(); len(all) == 1 {
		return all[0]
	}
	return nil
}

// Suffrage returns whether a node has a vote. listed is false for nodes that get no entries.
func (c *Consensus) Suffrage(id protocol.NodeID) (suffrage raft.ServerSuffrage, listed bool) {
	for _, s := range c.servers() {
		if s.ID == ServerID(id) {
			return s.Suffrage, true
		}
	}
	return 0, false
}

// Addresses returns the HA addresses that Raft's latest configuration has. Nodes may have moved
// since they were added.
func (c *Consensus) Addresses() map[protocol.NodeID]string {
	all := map[protocol.NodeID]string{}
	for _, s := range c.servers() {
		all[ParseServerID(s.ID)] = string(s.Address)
	}
	return all
}

// Reached returns the index up to which a node has the log of this leader, 0 if unknown.
func (c *Consensus) Reached(id protocol.NodeID) uint64 {
	return c.transport.reached(protocol.Epoch(c.Raft().CurrentTerm()), id)
}

// watchedFSM notes the index of every configuration that Raft has committed, and restores
// received snapshots that have been read already.
type watchedFSM struct {
	raft.FSM
	c *Consensus
}

var _ raft.ConfigurationStore = watchedFSM{}

// StoreConfiguration implements raft.ConfigurationStore.
func (f watchedFSM) StoreConfiguration(index uint64, _ raft.Configuration) {
	f.c.changedAt.Store(index)
}

// Restore implements raft.FSM.
func (f watchedFSM) Restore(from io.ReadCloser) error {
	if r := f.c.transport.snapshots.complete.Load(); r != nil && r.restore != nil {
		return errors.Join(from.Close(), r.restore())
	}
	return f.FSM.Restore(from)
}

// votersOf returns the voters of Raft's latest configuration, ascending.
func votersOf(r *raft.Raft) []protocol.NodeID {
	future := r.GetConfiguration()
	if future.Error() != nil {
		return nil
	}
	return votersIn(future.Configuration())
}

// votersIn returns the voters of a configuration, ascending.
func votersIn(c raft.Configuration) []protocol.NodeID {
	var voters []protocol.NodeID
	for _, s := range c.Servers {
		if id := ParseServerID(s.ID); s.Suffrage == raft.Voter && id != protocol.NoNode {
			voters = append(voters, id)
		}
	}
	slices.Sort(voters)
	return voters
}
