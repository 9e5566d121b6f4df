package core

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/ledger"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/protocol"
)

// PermitLifetime is how long a permit waits for its promotion.
const PermitLifetime = 5 * time.Minute

// Orders checks and commits what an operator orders about disks: permits, and the discarding of data. It is safe for
// concurrent use.
type Orders struct {
	local    protocol.NodeID
	log      hclog.Logger
	life     upkeep.Life
	database failover.Database
	raft     *consensus.Consensus
	cluster  *metadata.Cluster
	calls    *peers.Caller
	peers    *peers.Tracker
	ledger   *ledger.Ledger
	leader   *route.Router
	proposer *route.Proposer
	roster   *Roster
}

// PendingPermit returns the permit that the next promotion may use, nil if there is none.
func (o *Orders) PendingPermit() *fsm.Permit {
	s := o.cluster.State()
	return metadata.PermitInForce(s, metadata.LastFork(s).Epoch, time.Now())
}

// forcedAfter returns the epoch after which the last permit accepts a loss, also when that permit has ended, or 0.
func (o *Orders) forcedAfter() protocol.Epoch {
	if p := o.cluster.State().Rules().Permit; p != nil && !p.Lossless {
		return p.After
	}
	return 0
}

// Permit lets a node become primary with the data that it has now. ha.Node.PermitFailover has the whole contract.
func (o *Orders) Permit(ctx context.Context, id protocol.NodeID, mark fsm.Mark) error {
	ctx, cancel := o.calls.Bounded(ctx)
	defer cancel()
	s, err := o.leader.Latest(ctx)
	if err != nil {
		return err
	}
	f, rules := metadata.Facts(s, metadata.AllEpochs, time.Now()), s.Rules()
	_, term := s.Applied()
	is := func(m fsm.NodeMark) bool { return m.NodeID == id }
	switch {
	case !slices.Contains(o.raft.Voters(), id):
		return route.Refuse("node %d is not a voter of this cluster", id)
	case slices.ContainsFunc(rules.Witnesses, is):
		return route.Refuse("node %d is a witness, which has no data", id)
	case slices.ContainsFunc(rules.Maintenance, is):
		return route.Refuse("node %d is in maintenance: end that first", id)
	}
	held, unknown := o.ask(ctx, id)
	kept := *cmp.Or(held.Unread, held.Copy) // data that was changed by hand has no position
	if f.Excluded(id, kept) != nil {
		f.Others = o.copies(ctx)
	}
	if err := f.Permissible(term, id, kept); err != nil {
		return route.Refuse("%s", err)
	}
	if unknown != nil {
		return unknown
	}
	if outcome := dry.Of(ctx); outcome != nil {
		outcome.Position = held.Copy.Position
	}
	write, err := fsm.PermitCommand(fsm.Permit{NodeID: id, After: f.LastEpoch(), Mark: mark,
		Position: held.Copy.Position, Expires: time.Now().UTC().Add(PermitLifetime)})
	return o.proposer.CommitRule(ctx, write, err)
}

// ask returns the current report of any node. Its Copy is never nil. The error is a refusal.
func (o *Orders) ask(ctx context.Context, id protocol.NodeID) (peers.Holdings, error) {
	ctx, cancel := context.WithTimeout(ctx, o.calls.Distance(id).Answer())
	defer cancel()
	held := peers.Holdings{Copy: &custody.Copy{}}
	other, err := o.roster.introduction(), error(nil)
	if id != o.local {
		other, err = o.peers.Ask(ctx, id)
	}
	switch {
	case err != nil:
		return held, route.RefuseSilent(ctx, "node %s does not answer, so what it holds is unknown: start it first (%s)",
			id, err)
	case !other.Joined:
		return held, route.Refuse("node %s takes no part in the cluster: `aiondb-ha status` there says why", id)
	case other.Custody == nil: // an older version
		held.Copy.Position = o.calls.Positions(o.life, o.calls.Glance(id), id)[id]
		return held, nil
	case other.Custody.Copy == nil:
		held.Discards, held.Unread = other.Custody.Discards, other.Custody.Unread
		return held, route.Refuse("the database of node %s does not say what it holds: see the log of that node, "+
			"and try again", id)
	}
	return *other.Custody, nil
}
