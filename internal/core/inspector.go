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
	"github.com/aiondb/aiondb-ha/protocol"
)

var _ failover.Inspector = (*Custodian)(nil)

// candidacy is this node's last attempt to become primary.
type candidacy struct {
	epoch   protocol.Epoch
	refusal error                            // why it has asked for no ballots
	counted map[protocol.NodeID]custody.Copy // the voters whose answers were passed on
}

// Candidate implements failover.Inspector.
func (c *Custodian) Candidate(ctx context.Context, epoch protocol.Epoch, at protocol.Position) (
	successor protocol.NodeID, err error) {
	f, own, _ := c.facts(epoch)
	own.Position = at
	if err = f.Candidate(c.cfg.Local, own); err != nil {
		_, copies := c.census(ctx)
		successor = c.successor(epoch, copies)
	} else if f.Founds(own) {
		nodes, copies := c.census(ctx)
		copies[c.cfg.Local] = own
		successor, err = f.First(c.cfg.Local, nodes, copies)
	}
	c.locked(func() { c.candidacy = candidacy{epoch, err, map[protocol.NodeID]custody.Copy{}} })
	return successor, err
}

// census returns the voters that are no witnesses, and the copies of the others among them that answer now.
func (c *Custodian) census(ctx context.Context) (nodes []protocol.NodeID, copies map[protocol.NodeID]custody.Copy) {
	answers := c.roster.introduce(ctx, c.times.Load().Ballot)
	copies = map[protocol.NodeID]custody.Copy{}
	var older []protocol.NodeID
	for _, id := range protocol.NewWriteQuorum(c.raft.Voters(), c.rules().Witnesses).Nodes {
		switch other, answered := answers[id]; {
		case c.roster.last(id).Witness: // it may not have registered yet
			continue
		case !answered:
		case other.Custody == nil:
			older = append(older, id)
		case other.Custody.Copy != nil:
			copies[id] = *other.Custody.Copy
		}
		nodes = append(nodes, id)
	}
	for id, position := range c.positions(c.life, writeSetInterval, older...) {
		copies[id] = custody.Copy{Position: position}
	}
	return nodes, copies
}

// successor returns the best of the nodes that may be promoted, NoNode if there is none. Ready nodes come first,
// because a node with a full disk never takes the leadership that it is offered.
func (c *Custodian) successor(epoch protocol.Epoch, copies map[protocol.NodeID]custody.Copy) (best protocol.NodeID) {
	f, _, _ := c.facts(epoch)
	rules := c.rules()
	candidates := slices.DeleteFunc(slices.Sorted(maps.Keys(copies)), func(id protocol.NodeID) bool {
		eligible := rules.Permit.Permits(id, f.LastEpoch()) || !rules.Paused && !rules.WriteSet.Lacks(id)
		barred := slices.Contains(rules.Maintenance, id) && !slices.Contains(rules.Leaving, id)
		return !eligible || barred || !c.roster.last(id).Joined || f.Candidate(id, copies[id]) != nil
	})
	unready := func(id protocol.NodeID) bool { return c.roster.reports.Obstacle(id) != "" }
	if ready := slices.DeleteFunc(slices.Clone(candidates), unready); len(ready) > 0 {
		candidates = ready
	}
	for _, id := range candidates {
		if best == protocol.NoNode || copies[id].Position.Compare(copies[best].Position) > 0 {
			best = id
		}
	}
	return best
}

// Call implements failover.Inspector. The answer to a ballot has no room for more, so the voter is asked for its
// introduction at the same time. The candidate judges it, because only a leader surely has the whole history.
func (c *Custodian) Call(ctx context.Context, to protocol.NodeID, m protocol.Message) (protocol.Message, error) {
	var other introduction
	var unknown error
	var asked sync.WaitGroup
	asked.Go(func() { other, unknown = c.roster.introduceTo(ctx, to) })
	reply, err := c.cfg.Peers.Call(ctx, to, m)
	asked.Wait()
	request, _ := m.(protocol.BallotRequest)
	answer, is := reply.(protocol.BallotAnswer)
	if err != nil || !is || answer.Refusal != protocol.BallotGranted && answer.Refusal != protocol.BallotBetter {
		return reply, err
	}
	if unknown != nil || other.Custody != nil && other.Custody.Copy == nil { // the ballot has read the position since
		if other, err = c.roster.introduceTo(ctx, to); err != nil {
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
	f, _, _ := c.facts(request.Epoch)
	if answer.Position, err = f.Voter(to, voter, custody.Copy{Position: request.Position}); err != nil {
		return nil, err
	}
	if answer.Position != voter.Position { // a permit has set its data aside
		answer.Refusal = protocol.BallotGranted
	}
	c.locked(func() {
		if c.candidacy.epoch == request.Epoch {
			c.candidacy.counted[to] = voter
		}
	})
	return answer, nil
}

// Fork implements failover.Inspector. It judges all again, because one voter may have remembered more of another.
func (c *Custodian) Fork(ctx context.Context, fork protocol.Fork) error {
	var counted map[protocol.NodeID]custody.Copy
	c.locked(func() { counted = maps.Clone(c.candidacy.counted) })
	f, own, _ := c.facts(fork.Epoch)
	own.Position = protocol.Position{Timeline: fork.Parent, LSN: fork.LSN}
	err := f.Candidate(fork.NodeID, own)
	for id, voter := range counted {
		_, refusal := f.Voter(id, voter, own)
		err = cmp.Or(err, refusal)
	}
	if err != nil {
		return err
	}
	return c.storeDatabase(ctx, fork.Epoch, f.Promoting(fork.Epoch, own))
}

// commitDatabase commits the identity of a database that this primary has created, or had before an upgrade.
func (c *Custodian) commitDatabase() error {
	status := c.driver.Status()
	if status.Role != protocol.RolePrimary {
		return nil
	}
	f, own, _ := c.facts(allEpochs)
	return c.storeDatabase(c.life, status.Epoch, f.Serving(status.Epoch, own))
}

// storeDatabase commits the identity of the database from epoch on, unless it is nil. The first one waits for the
// end of an upgrade.
func (c *Custodian) storeDatabase(ctx context.Context, epoch protocol.Epoch, d *custody.Database) error {
	if d == nil || d.Since != epoch && c.roster.lacksCommand(custodyGate) != protocol.NoNode {
		return nil
	}
	write, err := factCommand(numberedKey(databasePrefix, epoch), storedDatabase{*d, epoch})
	if err != nil {
		return err
	}
	if err := c.proposer.commitHere(ctx, write, entry{}); err != nil {
		return fmt.Errorf("commit the identity of the database: %w", err)
	}
	return nil
}

// Follow implements failover.Inspector.
func (c *Custodian) Follow(ctx context.Context, d failover.Demotion) error {
	local := c.cfg.Local
	var followed bool
	c.locked(func() { followed = c.followed })
	f, own, unread := c.facts(allEpochs)
	var primary custody.Copy
	if !followed || unread != nil || f.Lacks(local, own) != nil {
		var err error
		if primary, err = c.meet(ctx, d.Primary); err != nil {
			return err
		}
		f, own, unread = c.facts(allEpochs)
	}
	if f.Database == nil && !primary.Empty() { // it is about to be committed
		f.Database = primary.Identity()
	}
	own.Refusal = "" // the engine may decide otherwise for another primary
	switch err := f.Foreign(local, own); {
	case err != nil:
		return err
	case errors.Is(unread, failover.ErrStarting) && !followed && f.Confirmed[local].LSN == 0 && own.Rewind == 0 &&
		!own.Upgraded:
		return unread // nothing is known of this data. Any other database may need its primary to start
	case unread == nil && f.Lacks(local, own) != nil:
		if f.Owns(primary) {
			c.confirm(primary.Position)
		}
	case d.Established && own.Position.Timeline < d.Epoch && (unread == nil || followed):
		c.locked(func() { c.memo.Rewind, c.copy.Rewind = d.Epoch, d.Epoch })
	}
	c.locked(func() { c.followed = true })
	return nil
}

// meet learns what a primary remembers of this node, reads this node's position, and returns the primary's copy.
func (c *Custodian) meet(ctx context.Context, primary protocol.NodeID) (custody.Copy, error) {
	ctx, cancel := context.WithTimeout(ctx, max(c.times.Load().Ballot, joinTimeout))
	defer cancel()
	other, err := c.roster.introduceTo(ctx, primary)
	if err != nil {
		return custody.Copy{}, err
	}
	_, _ = c.Position(ctx) // facts returns the result
	if other.Custody == nil || other.Custody.Copy == nil {
		return custody.Copy{}, nil
	}
	return *other.Custody.Copy, nil
}

// withoutForeign removes the position of another database from the answer to a heartbeat. It would pass for that
// of a node that has caught up.
func (c *Custodian) withoutForeign(reply protocol.Message) protocol.Message {
	if ack, is := reply.(protocol.HeartbeatAck); is {
		if f, own, _ := c.facts(allEpochs); f.Excluded(ack.NodeID, own) != nil {
			return protocol.HeartbeatAck{NodeID: ack.NodeID}
		}
	}
	return reply
}
