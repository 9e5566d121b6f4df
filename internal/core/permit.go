package core

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/protocol"
)

// PermitLifetime is how long a permit waits for its promotion.
const PermitLifetime = 5 * time.Minute

// Orders checks and commits what an operator orders about disks: permits, and the discarding of data. It is safe for
// concurrent use.
type Orders struct {
	*env
	ledger   *ledger
	roster   *Roster
	proposer *proposer
}

// permitInForce returns the permit to succeed the primary of epoch last, nil if there is none or it has lapsed.
func permitInForce(s *fsm.State, last protocol.Epoch, now time.Time) *fsm.Permit {
	p := s.Rules().Permit
	if p == nil || p.After != last || !p.Expires.IsZero() && now.After(p.Expires) {
		return nil
	}
	return p
}

// PendingPermit returns the permit that the next promotion may use, nil if there is none.
func (o *Orders) PendingPermit() *fsm.Permit {
	s := o.state()
	return permitInForce(s, lastFork(s).Epoch, time.Now())
}

// Permit lets a node become primary with the data that it has now. ha.Node.PermitFailover has the whole contract.
func (o *Orders) Permit(ctx context.Context, id protocol.NodeID, mark fsm.Mark) error {
	ctx, cancel := o.bounded(ctx)
	defer cancel()
	s, err := o.leader.latest(ctx)
	if err != nil {
		return err
	}
	f, rules := committedFacts(s, allEpochs, time.Now()), s.Rules()
	_, term := s.Applied()
	is := func(m fsm.NodeMark) bool { return m.NodeID == id }
	switch {
	case !slices.Contains(o.raft.Voters(), id):
		return refuse("node %d is not a voter of this cluster", id)
	case slices.ContainsFunc(rules.Witnesses, is):
		return refuse("node %d is a witness, which has no data", id)
	case slices.ContainsFunc(rules.Maintenance, is):
		return refuse("node %d is in maintenance: end that first", id)
	}
	held, unknown := o.ask(ctx, id)
	kept := *cmp.Or(held.Unread, held.Copy) // data that was changed by hand has no position
	if f.Excluded(id, kept) != nil {
		f.Others = o.copies(ctx)
	}
	if err := f.Permissible(term, id, kept); err != nil {
		return refuse("%s", err)
	}
	if unknown != nil {
		return unknown
	}
	write, err := fsm.PermitCommand(fsm.Permit{NodeID: id, After: f.LastEpoch(), Mark: mark,
		Position: held.Copy.Position, Expires: time.Now().UTC().Add(PermitLifetime)})
	return o.proposer.commitRule(ctx, write, err)
}

// ask returns the current report of any node. Its Copy is never nil. The error is a refusal.
func (o *Orders) ask(ctx context.Context, id protocol.NodeID) (report, error) {
	ctx, cancel := context.WithTimeout(ctx, o.distance(id).Answer())
	defer cancel()
	held := report{Copy: &custody.Copy{}}
	other, err := o.roster.introduction(), error(nil)
	if id != o.cfg.Local {
		other, err = o.roster.introduceTo(ctx, id)
	}
	switch {
	case err != nil:
		return held, refuseSilent(ctx, "node %s does not answer, so what it holds is unknown: start it first (%s)", id, err)
	case !other.Joined:
		return held, refuse("node %s takes no part in the cluster: `aiondb-ha status` there says why", id)
	case other.Custody == nil: // an older version
		held.Copy.Position = o.positions(o.life, o.glance(id), id)[id]
		return held, nil
	case other.Custody.Copy == nil:
		held.Discards, held.Unread = other.Custody.Discards, other.Custody.Unread
		return held, refuse("the database of node %s does not say what it holds: see the log of that node, and try again", id)
	}
	return *other.Custody, nil
}
