package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/aiondb/aiondb-ha/failover"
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
	*env
	ledger   *ledger
	roster   *Roster
	reports  *Reports
	proposer *proposer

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
	return i.ledger.readPosition(ctx)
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
	if err := heldByUpgrade(i.state()); err != nil { // before the facts, which change when the hold ends
		return protocol.NoNode, err
	}
	f, own, _ := i.ledger.facts(epoch)
	own.Position = at
	if i.pledged() { // a single voter still leads
		err = errPledged
	} else if f.Candidate(i.cfg.Local, own) != nil {
		_, copies := i.roster.census(ctx)
		f.Others = i.otherCopies()
		successor, err = i.successor(epoch, copies), f.Candidate(i.cfg.Local, own)
	} else if f.Founds(own) {
		nodes, copies := i.roster.census(ctx)
		copies[i.cfg.Local] = own
		successor, err = f.First(i.cfg.Local, nodes, copies)
	}
	i.locked(func() { i.candidacy = candidacy{epoch, err, map[protocol.NodeID]custody.Copy{}} })
	return successor, err
}

// otherCopies returns the copies of the other voters that have answered lately, except those in maintenance.
func (i *inspector) otherCopies() map[protocol.NodeID]custody.Copy {
	copies := map[protocol.NodeID]custody.Copy{}
	for _, id := range i.raft.Voters() {
		other := i.roster.last(id)
		if id == i.cfg.Local || !other.Joined || other.Custody == nil || other.Custody.Copy == nil {
			continue
		}
		if _, answers := i.reports.Of(id); answers && !slices.Contains(i.rules().Maintenance, id) {
			copies[id] = *other.Custody.Copy
		}
	}
	return copies
}

// successor returns the best of the nodes that may be promoted, NoNode if there is none.
func (i *inspector) successor(epoch protocol.Epoch, copies map[protocol.NodeID]custody.Copy) protocol.NodeID {
	f, _, _ := i.ledger.facts(epoch)
	rules := i.rules()
	candidates := slices.DeleteFunc(slices.Sorted(maps.Keys(copies)), func(id protocol.NodeID) bool {
		eligible := rules.Permit.Permits(id, f.LastEpoch()) || !rules.Paused && !rules.WriteSet.Lacks(id)
		barred := slices.Contains(rules.Maintenance, id) && !slices.Contains(rules.Leaving, id)
		return !eligible || barred || !i.roster.last(id).Joined || f.Candidate(id, copies[id]) != nil
	})
	t := succession.Table{Nodes: map[protocol.NodeID]succession.Node{}, Voters: i.raft.Voters()}
	for id, c := range copies {
		t.Nodes[id] = succession.Node{Answered: true, Position: c.Position, Obstacle: i.reports.Obstacle(id)}
	}
	return new(succession.Planner).Best(t, candidates) // the driver's planner adds who has failed
}

// Call implements failover.Inspector. The answer to a ballot has no room for more, so the voter is asked for its
// introduction at the same time. The candidate judges it, because only a leader surely has the whole history.
func (i *inspector) Call(ctx context.Context, to protocol.NodeID, m protocol.Message) (protocol.Message, error) {
	var other introduction
	var unknown error
	var asked sync.WaitGroup
	asked.Go(func() { other, unknown = i.roster.introduceTo(ctx, to) })
	reply, err := i.cfg.Peers.Call(ctx, to, m)
	asked.Wait()
	request, _ := m.(protocol.BallotRequest)
	answer, is := reply.(protocol.BallotAnswer)
	if err != nil || !is || answer.Refusal != protocol.BallotGranted && answer.Refusal != protocol.BallotBetter {
		return reply, err
	}
	if unknown != nil || other.Custody != nil && other.Custody.Copy == nil { // the ballot has read the position since
		if other, err = i.roster.introduceTo(ctx, to); err != nil {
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
	f, _, _ := i.ledger.facts(request.Epoch)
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
	f, own, _ := i.ledger.facts(fork.Epoch)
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
	f, own, _ := i.ledger.facts(allEpochs)
	return i.storeDatabase(i.life, status.Epoch, f.Serving(status.Epoch, own))
}

// storeDatabase commits the identity of the database from epoch on, unless it is nil. The first one waits for the
// end of an upgrade.
func (i *inspector) storeDatabase(ctx context.Context, epoch protocol.Epoch, d *custody.Database) error {
	if d == nil || d.Since != epoch && i.roster.lacksCommand(custodyGate) != protocol.NoNode {
		return nil
	}
	write, err := factCommand(numberedKey(databasePrefix, epoch), storedDatabase{*d, epoch})
	if err != nil {
		return err
	}
	if err := i.proposer.commitHere(ctx, write, entry{}); err != nil {
		return fmt.Errorf("commit the identity of the database: %w", err)
	}
	return nil
}

// Follow implements failover.Inspector.
func (i *inspector) Follow(ctx context.Context, d failover.Demotion) error {
	local := i.cfg.Local
	var followed bool
	i.locked(func() { followed = i.followed })
	f, own, unread := i.ledger.facts(allEpochs)
	var primary custody.Copy
	if !followed || unread != nil || f.Lacks(local, own) != nil {
		var err error
		if primary, err = i.meet(ctx, d.Primary); err != nil {
			return err
		}
		f, own, unread = i.ledger.facts(allEpochs)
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
			i.ledger.confirm(primary.Position)
		}
	case d.Established && own.Position.Timeline < d.Epoch && (unread == nil || followed):
		i.ledger.noteRewind(d.Epoch)
	}
	if unread == nil && !f.Rewinds(own) {
		i.ledger.noteFollowed(d.Epoch)
	}
	i.locked(func() { i.followed = true })
	return nil
}

// meet learns what a primary remembers of this node, reads this node's position, and returns the primary's copy.
func (i *inspector) meet(ctx context.Context, primary protocol.NodeID) (custody.Copy, error) {
	ctx, cancel := context.WithTimeout(ctx, max(i.times.Load().Ballot, i.distance(primary).Answer()))
	defer cancel()
	other, err := i.roster.introduceTo(ctx, primary)
	if err != nil {
		return custody.Copy{}, err
	}
	_, _ = i.ledger.readPosition(ctx) // facts returns the result
	if other.Custody == nil || other.Custody.Copy == nil {
		return custody.Copy{}, nil
	}
	return *other.Custody.Copy, nil
}

// withoutForeign removes the position of another database from the answer to a heartbeat. It would pass for that
// of a node that has caught up.
func (i *inspector) withoutForeign(reply protocol.Message) protocol.Message {
	if ack, is := reply.(protocol.HeartbeatAck); is {
		if f, own, _ := i.ledger.facts(allEpochs); f.Excluded(ack.NodeID, own) != nil {
			return protocol.HeartbeatAck{NodeID: ack.NodeID}
		}
	}
	return reply
}
