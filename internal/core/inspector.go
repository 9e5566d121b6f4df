package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/internal/core/ledger"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

var _ failover.Inspector = (*inspector)(nil)

// candidacy is this node's last attempt to become primary.
type candidacy struct {
	epoch   protocol.Epoch
	refusal error                            // why it has asked for no ballots
	counted map[protocol.NodeID]custody.Copy // the voters whose answers were passed on
}

// inspector keeps nodes with a wrong disk out of ballots, and keeps this node from following with one. It is safe for
// concurrent use.
type inspector struct {
	local    protocol.NodeID
	life     upkeep.Life
	raft     *consensus.Consensus
	driver   *failover.Driver
	cluster  *metadata.Cluster
	calls    *peers.Caller
	peers    *peers.Tracker
	ledger   *ledger.Ledger
	proposer *route.Proposer
	times    *atomic.Pointer[times]
	roster   *Roster
	reports  *Reports

	mu        sync.Mutex
	followed  bool // the database was given a primary since the start
	candidacy candidacy
}

func (i *inspector) locked(f func()) {
	i.mu.Lock()
	defer i.mu.Unlock()
	f()
}

// Position implements failover.Inspector.
func (i *inspector) Position(ctx context.Context) (protocol.Position, error) {
	return i.ledger.ReadPosition(ctx)
}

// refusal returns why this node has asked for no ballots in an epoch, if it was a candidate then.
func (i *inspector) refusal(epoch protocol.Epoch) (err error) {
	i.locked(func() {
		if i.candidacy.epoch == epoch {
			err = i.candidacy.refusal
		}
	})
	return err
}

// Candidate implements failover.Inspector.
func (i *inspector) Candidate(ctx context.Context, epoch protocol.Epoch, at protocol.Position) (
	successor protocol.NodeID, err error) {
	if err := heldByUpgrade(i.cluster.State()); err != nil { // before the facts, which change when the hold ends
		return protocol.NoNode, err
	}
	f, own, _ := i.ledger.Facts(epoch)
	own.Position = at
	if i.cluster.Pledged() { // a single voter still leads
		err = route.ErrPledged
	} else if f.Candidate(i.local, own) != nil {
		_, copies := i.roster.census(ctx)
		f.Others, f.Stateless = i.otherCopies(), i.roster.stateless()
		successor, err = i.successor(epoch, copies), f.Candidate(i.local, own)
	} else if f.Founds(own) {
		nodes, copies := i.roster.census(ctx)
		copies[i.local] = own
		successor, err = f.First(i.local, nodes, copies)
	}
	i.locked(func() { i.candidacy = candidacy{epoch, err, map[protocol.NodeID]custody.Copy{}} })
	return successor, err
}

// otherCopies returns the copies of the other voters that have answered lately. Those in maintenance count, or
// the advice would give up the data that they have.
func (i *inspector) otherCopies() map[protocol.NodeID]custody.Copy {
	copies, others := map[protocol.NodeID]custody.Copy{}, i.peers.Snapshot()
	for _, id := range i.raft.Voters() {
		other := others.Of(id).Introduction
		if id == i.local || !other.Joined || other.Custody == nil || other.Custody.Copy == nil {
			continue
		}
		if _, answers := others.Report(id); answers {
			copies[id] = *other.Custody.Copy
		}
	}
	return copies
}

// successor returns the best of the nodes that may be promoted, NoNode if there is none.
func (i *inspector) successor(epoch protocol.Epoch, copies map[protocol.NodeID]custody.Copy) protocol.NodeID {
	f, _, _ := i.ledger.Facts(epoch)
	rules := i.cluster.Rules()
	candidates := slices.DeleteFunc(slices.Sorted(maps.Keys(copies)), func(id protocol.NodeID) bool {
		eligible := rules.Permit.Permits(id, f.LastEpoch()) || !rules.Paused && !rules.WriteSet.Lacks(id)
		barred := slices.Contains(rules.Maintenance, id) && !slices.Contains(rules.Leaving, id)
		return !eligible || barred || !i.peers.Snapshot().Of(id).Introduction.Joined || f.Candidate(id, copies[id]) != nil
	})
	t := i.reports.table()
	for id, c := range copies {
		n := t.Nodes[id]
		n.Answered, n.Position = true, c.Position
		t.Nodes[id] = n
	}
	return new(succession.Planner).Best(t, candidates) // the driver's planner adds who has failed
}

// Call implements failover.Inspector. The answer to a ballot has no room for more, so the voter is asked for its
// introduction at the same time. The candidate judges it, because only a leader surely has the whole history.
func (i *inspector) Call(ctx context.Context, to protocol.NodeID, m protocol.Message) (protocol.Message, error) {
	var other peers.Introduction
	var unknown error
	var asked sync.WaitGroup
	asked.Go(func() { other, unknown = i.peers.Ask(ctx, to) })
	reply, err := i.calls.Call(ctx, to, m)
	asked.Wait()
	request, _ := m.(protocol.BallotRequest)
	answer, is := reply.(protocol.BallotAnswer)
	if err != nil || !is || answer.Refusal != protocol.BallotGranted && answer.Refusal != protocol.BallotBetter {
		return reply, err
	}
	if unknown != nil || other.Custody != nil && other.Custody.Copy == nil { // the ballot has read the position since
		if other, err = i.peers.Ask(ctx, to); err != nil {
			return nil, err
		}
	}
	var voter custody.Copy
	if other.Custody != nil {
		if other.Custody.Copy == nil {
			return nil, fmt.Errorf("the database of node %s does not answer", to)
		}
		voter = *other.Custody.Copy
	}
	voter.Position = answer.Position
	f, _, _ := i.ledger.Facts(request.Epoch)
	if answer.Position, err = f.Voter(to, voter, custody.Copy{Position: request.Position}); err != nil {
		return nil, err
	}
	if answer.Position != voter.Position { // a permit has set its data aside
		answer.Refusal = protocol.BallotGranted
	}
	i.locked(func() {
		if i.candidacy.epoch == request.Epoch {
			i.candidacy.counted[to] = voter
		}
	})
	return answer, nil
}

// Fork implements failover.Inspector. It judges all again, because one voter may have remembered more of another.
func (i *inspector) Fork(ctx context.Context, fork protocol.Fork) error {
	var counted map[protocol.NodeID]custody.Copy
	i.locked(func() { counted = maps.Clone(i.candidacy.counted) })
	f, own, _ := i.ledger.Facts(fork.Epoch)
	own.Position = protocol.Position{Timeline: fork.Parent, LSN: fork.LSN}
	err := f.Candidate(fork.NodeID, own)
	for id, voter := range counted {
		_, refusal := f.Voter(id, voter, own)
		err = cmp.Or(err, refusal)
	}
	if err != nil {
		return err
	}
	return i.storeDatabase(ctx, fork.Epoch, f.Promoting(fork.Epoch, own))
}

// commitDatabase commits the identity of a database that this primary has created, or had before an upgrade.
func (i *inspector) commitDatabase() error {
	status := i.driver.Status()
	if status.Role != protocol.RolePrimary {
		return nil
	}
	f, own, _ := i.ledger.Facts(metadata.AllEpochs)
	return i.storeDatabase(i.life, status.Epoch, f.Serving(status.Epoch, own))
}

// storeDatabase commits the identity of the database from epoch on, unless it is nil. The first one waits for the
// end of an upgrade.
func (i *inspector) storeDatabase(ctx context.Context, epoch protocol.Epoch, d *custody.Database) error {
	if d == nil || d.Since != epoch &&
		i.peers.Snapshot().Lacks(metadata.CustodyGate, i.cluster.Listed()) != protocol.NoNode {
		return nil
	}
	write, err := metadata.DatabaseCommand(epoch, *d)
	if err != nil {
		return err
	}
	if err := i.proposer.CommitHere(ctx, write, route.Entry{}); err != nil {
		return fmt.Errorf("commit the identity of the database: %w", err)
	}
	return nil
}

// Follow implements failover.Inspector.
func (i *inspector) Follow(ctx context.Context, d failover.Demotion) error {
	local := i.local
	var followed bool
	i.locked(func() { followed = i.followed })
	f, own, unread := i.ledger.Facts(metadata.AllEpochs)
	var primary custody.Copy
	if !followed || unread != nil || f.Lacks(local, own) != nil {
		var err error
		if primary, err = i.meet(ctx, d.Primary); err != nil {
			return err
		}
		f, own, unread = i.ledger.Facts(metadata.AllEpochs)
	}
	if f.Database == nil && !primary.Empty() { // it is about to be committed
		f.Database = primary.Identity()
	}
	own.Refusal = "" // the engine may decide otherwise for another primary
	switch err := f.Foreign(local, own); {
	case err != nil && !f.Rewinds(own):
		return err
	case errors.Is(unread, failover.ErrStarting) && !followed && f.Confirmed[local].LSN == 0 && own.Rewind == 0 &&
		!own.Upgraded:
		return unread // nothing is known of this data. Any other database may need its primary to start
	case unread == nil && f.Lacks(local, own) != nil:
		if f.Owns(primary) {
			i.ledger.Confirm(primary.Position)
		}
	case d.Established && own.Position.Timeline < d.Epoch && (unread == nil || followed):
		i.ledger.NoteRewind(d.Epoch)
	}
	if unread == nil && !f.Rewinds(own) {
		i.ledger.NoteFollowed(d.Epoch)
	}
	i.locked(func() { i.followed = true })
	return nil
}

// meet learns what a primary remembers of this node, reads this node's position, and returns the primary's copy.
func (i *inspector) meet(ctx context.Context, primary protocol.NodeID) (custody.Copy, error) {
	ctx, cancel := context.WithTimeout(ctx, max(i.times.Load().Ballot, i.calls.Distance(primary).Answer()))
	defer cancel()
	other, err := i.peers.Ask(ctx, primary)
	if err != nil {
		return custody.Copy{}, err
	}
	_, _ = i.ledger.ReadPosition(ctx) // facts returns the result
	if other.Custody == nil || other.Custody.Copy == nil {
		return custody.Copy{}, nil
	}
	return *other.Custody.Copy, nil
}

// withoutForeign removes the position of another database from the answer to a heartbeat. It would pass for that
// of a node that has caught up.
func (i *inspector) withoutForeign(reply protocol.Message) protocol.Message {
	if ack, is := reply.(protocol.HeartbeatAck); is {
		if f, own, _ := i.ledger.Facts(metadata.AllEpochs); f.Excluded(ack.NodeID, own) != nil {
			return protocol.HeartbeatAck{NodeID: ack.NodeID}
		}
	}
	return reply
}
