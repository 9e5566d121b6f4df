package core

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/ledger"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/remains"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Recoverer lets the running nodes go on after their cluster has lost its majority, and the lost nodes return. It is
// safe for concurrent use. A recovery has these steps:
//
//  1. The node that gets the order passes it to the custody.Author, which plans.
//  2. Each remaining node takes a custody.Pledge. Its log and its database grow no more, so the best position is final.
//  3. The author gives its Raft a snapshot with the new members, and with a permit for that position.
//  4. It wins the next election, and Raft sends the snapshot to the others. An ordinary failover follows.
//
// After an interruption, the pledges hold until the operator repeats the order.
type Recoverer struct {
	local      protocol.NodeID
	cfg        *Config
	log        hclog.Logger
	life       upkeep.Life
	database   failover.Database
	raft       *consensus.Consensus
	driver     *failover.Driver
	dir        *directory.Directory
	cluster    *metadata.Cluster
	calls      *peers.Caller
	peers      *peers.Tracker
	ledger     *ledger.Ledger
	proposer   *route.Proposer
	roster     *Roster
	upgrades   *Upgrades
	operations *operations

	pledging chan struct{}        // semaphore: held while the pledge changes, and while the author relies on it
	fault    upkeep.Shared[error] // why the last pledge is not stored
	ordered  atomic.Bool          // this node carries out an order as the author
}

// RecoveryOrder is an operator's order to go on with the nodes that run.
type RecoveryOrder struct {
	Confirm bool              `json:"confirm"` // false: only plan
	Lost    []protocol.NodeID `json:"lost"`    // see custody.Plan.Confirmed
	Alone   bool              `json:"alone"`
	Mark    fsm.Mark          `json:"mark"`
}

// Recovered is the outcome of a RecoveryOrder.
type Recovered struct {
	custody.Plan
	Author protocol.NodeID
	Nodes  map[protocol.NodeID]custody.Remnant
	Seen   protocol.Position // the highest that the author remembers of a lost node
	Shards []fsm.Shard       // those of the lost nodes, which lose their assignment
	Undone int               // the version of an upgrade that is taken back; 0: there is none
	// Held has the positions of those of Plan.Stateless that have the cluster's database.
	Held map[protocol.NodeID]protocol.Position `json:",omitempty"`
}

// recoveryStep is the payload of protocol.ForwardRecover. The answer to an order is a Recovered. That to all others is
// a custody.Remnant.
type recoveryStep struct {
	Order   *RecoveryOrder    `json:"order,omitempty"`
	Running []protocol.NodeID `json:"running,omitempty"` // have answered the node that got the order
	Pledge  *custody.Pledge   `json:"pledge,omitempty"`
	Seen    custody.Remnant   `json:"seen,omitzero"` // see custody.Pledge.Takes
}

// Recover plans a recovery, and carries it out if the order confirms it. It returns when the author has the new state.
func (r *Recoverer) Recover(ctx context.Context, o RecoveryOrder) (Recovered, error) {
	if dry.Run(ctx) && o.Confirm {
		return r.rehearse(ctx, o)
	}
	ctx, cancel := context.WithTimeout(ctx, route.MaxRequestTimeout)
	defer cancel()
	if why := r.dir.Waits(); why != "" {
		return Recovered{}, route.Refuse("this node takes no part in the cluster, so ask another one: %s", why)
	}
	if len(o.Mark.Reason) > fsm.MaxReasonLen {
		return Recovered{}, route.Refuse("the reason has %d bytes, at most %d are possible: shorten it", len(o.Mark.Reason),
			fsm.MaxReasonLen)
	}
	if err := r.operations.mayStart(ops.Recovery); err != nil {
		return Recovered{}, err
	}
	nodes, err := r.survey(ctx, r.running(ctx))
	switch author, running := custody.Author(nodes), slices.Sorted(maps.Keys(nodes)); {
	case err != nil:
		return Recovered{}, err
	case author == protocol.NoNode:
		return Recovered{}, route.Refuse("only witnesses run, which have no data: start a node that has")
	case author == r.local:
		return r.author(ctx, o, running)
	default:
		return askStep[Recovered](ctx, r.calls, author, recoveryStep{Order: &o, Running: running})
	}
}

// rehearse asks the author only for its plan, and checks the order against that.
func (r *Recoverer) rehearse(ctx context.Context, o RecoveryOrder) (Recovered, error) {
	planned, err := r.Recover(ctx, RecoveryOrder{Mark: o.Mark})
	if err != nil {
		return planned, err
	}
	if err := planned.Confirmed(o.Lost, o.Alone); err != nil {
		return planned, route.Refuse("%s", err)
	}
	return planned, nil
}

// running returns the other nodes that run in this cluster, and that no recovery has left behind.
func (r *Recoverer) running(ctx context.Context) (running []protocol.NodeID) {
	for id, other := range r.peers.AskAll(ctx, 2*r.calls.Distance().Answer()) {
		if other.Joined && other.Dismissed == nil && !r.dir.Own().Side().Supersedes(other.Side()) ||
			other.Pledged.Epoch != 0 {
			running = append(running, id)
		}
	}
	return running
}

// survey returns what some nodes have, and this one.
func (r *Recoverer) survey(ctx context.Context, running []protocol.NodeID) (
	map[protocol.NodeID]custody.Remnant, error) {
	nodes, failed := peers.AskEach(r.local, running, func(id protocol.NodeID) (custody.Remnant, error) {
		ctx, cancel := context.WithTimeout(ctx, r.calls.Distance(id).Work())
		defer cancel()
		return askStep[custody.Remnant](ctx, r.calls, id, recoveryStep{})
	})
	for _, id := range slices.Sorted(maps.Keys(failed)) {
		if !r.peers.Removed(id) { // it may be about to return
			return nil, route.Refuse("node %s runs, and takes no part in a recovery (%s): upgrade it if its version is "+
				"older, or stop it to go on without it", id, failed[id])
		}
	}
	own, err := r.look(ctx)
	nodes[r.local] = own
	return nodes, err
}

// look is remnant with a position that is current.
func (r *Recoverer) look(ctx context.Context) (custody.Remnant, error) {
	ctx, cancel := context.WithTimeout(ctx, pace.PatienceShort)
	defer cancel()
	_, _ = r.ledger.ReadPosition(ctx) // remnant has the result
	return r.remnant()
}

// plan returns the plan for some nodes, with the whole log of this one.
func (r *Recoverer) plan(nodes map[protocol.NodeID]custody.Remnant) (Recovered, remains.Survey, error) {
	s, err := r.remains().Survey()
	if err != nil {
		return Recovered{}, s, route.Refuse("%s", err)
	}
	d := custody.Disaster{Facts: metadata.Facts(s.State, metadata.AllEpochs, time.Now()), Author: r.local,
		Members: slices.Sorted(maps.Keys(s.Members())), Voters: s.Voters, Nodes: nodes, MaxVoters: MaxVoters}
	d.Stateless = r.roster.stateless()
	done := Recovered{Author: r.local, Nodes: nodes, Held: map[protocol.NodeID]protocol.Position{}}
	done.Plan, err = d.Plan()
	if former := s.FormerDatabase(); errors.Is(err, custody.ErrNoDatabase) && former != nil {
		d.Database, s.Former = former, true // far replicas get a new version last
		done.Plan, err = d.Plan()
	}
	if err != nil {
		return done, s, route.Refuse("%s", err)
	}
	if o, undone := metadata.LastUpgrade(s.State).AfterRecovery(s.Former); undone {
		done.Undone = o.Version
	}
	known, _, _ := r.ledger.Facts(metadata.AllEpochs)
	for _, id := range done.Lost {
		done.Seen = custody.Later(done.Seen, known.Confirmed[id])
		if c, runs := d.Stateless[id]; runs && d.Excluded(id, c) == nil {
			done.Held[id], done.Seen = c.Position, custody.Later(done.Seen, c.Position)
		}
	}
	done.Shards = slices.DeleteFunc(s.Shards,
		func(shard fsm.Shard) bool { return !slices.Contains(done.Lost, shard.NodeID) })
	return done, s, nil
}

// author plans a recovery, and takes its steps if the order confirms it.
func (r *Recoverer) author(ctx context.Context, o RecoveryOrder, running []protocol.NodeID) (Recovered, error) {
	if o.Confirm { // a second order would see some pledges of the first, and both would fail
		if !r.ordered.CompareAndSwap(false, true) {
			return Recovered{}, route.Refuse("node %s is carrying out another recovery: see `aiondb-ha status`", r.local)
		}
		defer r.ordered.Store(false)
	}
	nodes, err := r.survey(ctx, running) // the author must reach them too
	if err != nil {
		return Recovered{}, err
	}
	if custody.Author(nodes) != r.local {
		return Recovered{}, route.Refuse("the logs of the nodes still grow, so there may be a leader: see `aiondb-ha status`")
	}
	planned, _, err := r.plan(nodes)
	if err != nil || !o.Confirm {
		return planned, err
	}
	if err := cmp.Or(planned.Confirmed(o.Lost, o.Alone), ctx.Err()); err != nil {
		return planned, route.Refuse("%s", err)
	}
	r.log.Warn("beginning a recovery on an operator's order", "remaining", planned.Remaining(),
		"lost", planned.Lost,
		"by", o.Mark.By, "reason", o.Mark.Reason)
	pledged := map[protocol.NodeID]custody.Remnant{}
	for _, id := range planned.Remaining() { // in one order, so that of two recoveries at once one gets all nodes
		ctx, cancel := context.WithTimeout(r.life, 2*r.calls.Distance(id).Work()) // a client that has gone interrupts nothing
		if step := (recoveryStep{Pledge: &planned.Pledge, Seen: nodes[id]}); id == r.local {
			pledged[id], err = r.take(ctx, step)
		} else {
			pledged[id], err = askStep[custody.Remnant](ctx, r.calls, id, step)
		}
		if cancel(); err != nil {
			return planned, interrupted(fmt.Errorf("node %s: %w", id, err))
		}
	}
	done, err := r.found(planned.Pledge, pledged, o.Mark)
	if err != nil {
		return done, interrupted(err)
	}
	r.log.Warn("recovered the cluster", "voters", done.Voters, "lost", done.Lost,
		"writes_may_be_missing_after", done.Position, "raft_term", pledged[r.local].LogTerm,
		"raft_index", pledged[r.local].Index)
	return done, nil
}

func interrupted(cause error) error {
	return route.Refuse("the recovery was interrupted, and no data has changed. Some nodes may have left the old "+
		"cluster, so repeat the command: %s", cause)
}

// take pledges this node to a recovery that keeps it, and returns what it has from then on.
func (r *Recoverer) take(ctx context.Context, step recoveryStep) (custody.Remnant, error) {
	r.pledging <- struct{}{}
	defer func() { <-r.pledging }()
	p := *step.Pledge
	now, err := r.remnant()
	if err := cmp.Or(err, p.Takes(step.Seen, now)); err != nil {
		return now, err
	}
	unfenced := r.withdraw(ctx, p)
	err = r.storePledge(p)
	if r.fault.Store(err); err != nil {
		return now, err
	}
	if err := r.upgrades.halt(ctx); err != nil {
		return now, err
	}
	for unfenced != nil && upkeep.Pause(ctx, pace.Retry.First) {
		unfenced = r.driver.Promise(ctx, p.Epoch)
	}
	if unfenced != nil {
		return now, unfenced
	}
	return r.look(ctx) // a task of the upgrade may have ended after the fence
}

// found gives this node the state of the recovery to which nodes are pledged.
func (r *Recoverer) found(p custody.Pledge, nodes map[protocol.NodeID]custody.Remnant, mark fsm.Mark) (
	Recovered, error) {
	r.pledging <- struct{}{}
	defer func() { <-r.pledging }()
	if r.dir.Pledge() != p || custody.Author(nodes) != r.local {
		return Recovered{}, errors.New("another recovery has begun meanwhile, or the log of another node has grown")
	}
	done, s, err := r.plan(nodes)
	if done.Pledge = p; err != nil {
		return done, err
	}
	recovery := custody.Recovery{Node: r.local, At: mark.At, Epoch: p.Epoch, Index: p.Index, From: done.Position}.
		After(s.Side.Recovery)
	next, err := s.Refound(recovery, fsm.Permit{NodeID: done.Best, Position: done.Position, Mark: mark},
		changesFor(s, done, mark))
	if err != nil {
		return done, err
	}
	ctx, cancel := context.WithTimeout(r.life, pace.PatienceLong)
	defer cancel()
	if err := r.raft.Replace(ctx, next.Index, uint64(p.Epoch), next.Members, next.State.WriteSnapshot); err != nil {
		return done, err
	}
	// After a fault the Custodian stores it, because the state has it.
	r.life.Delayed("storing the recovery", r.dir.Amend(func(i *Identity) { i.Recovered(recovery) }))
	return done, nil
}

// changesFor returns the change of each member in a recovery.
func changesFor(s remains.Survey, done Recovered, mark fsm.Mark) (all []fsm.MemberChange) {
	for _, id := range done.Remaining() {
		all = append(all, fsm.MemberChange{NodeID: id, Identity: done.Nodes[id].Identity, Address: done.Nodes[id].Address,
			Removed: true, Replica: !slices.Contains(done.Voters, id), Mark: mark})
	}
	addresses, earlier := s.Members(), s.State.MemberChanges()
	for _, id := range done.Lost {
		c := fsm.MemberChange{NodeID: id, Address: addresses[id], Removed: true, Replica: true, Lost: done.Pledge.Epoch,
			Mark: mark}
		if slices.ContainsFunc(earlier, func(c fsm.MemberChange) bool { return c.NodeID == id && c.Identity == "" }) {
			c = fsm.MemberChange{NodeID: id, Removed: true, Mark: mark} // an operator was removing it
		}
		all = append(all, c)
	}
	return all
}

// askStep asks another node to take a step.
func askStep[T any](ctx context.Context, nodes failover.Peers, id protocol.NodeID, step recoveryStep) (
	answer T, _ error) {
	payload, err := json.Marshal(step)
	if err != nil {
		return answer, err
	}
	message, err := nodes.Call(ctx, id,
		peers.Timed(ctx, protocol.ForwardRequest{Kind: protocol.ForwardRecover, Payload: payload}))
	switch reply, is := message.(protocol.ForwardReply); {
	case err != nil && step.Order != nil && step.Order.Confirm:
		return answer, fmt.Errorf("%w: node %s has the order, and does not answer: %w", failover.ErrOutcomeUnknown, id, err)
	case err != nil:
		return answer, route.RefuseSilent(ctx, "node %s does not answer: %s", id, err)
	case !is || reply.Status != protocol.ForwardOK:
		return answer, route.Refuse("%s", cmp.Or(string(reply.Payload), "it refuses"))
	default:
		err = json.Unmarshal(reply.Payload, &answer)
		return answer, err
	}
}

// serve answers protocol.ForwardRecover.
func (r *Recoverer) serve(ctx context.Context, payload []byte) ([]byte, error) {
	var step recoveryStep
	var answer any
	err := json.Unmarshal(payload, &step)
	switch {
	case err != nil:
	case step.Order != nil:
		answer, err = r.author(ctx, *step.Order, step.Running)
	case step.Pledge != nil:
		answer, err = r.take(ctx, step)
	default:
		answer, err = r.look(ctx)
	}
	if refused, is := errors.AsType[*fsm.RefusedError](err); is {
		err = errors.New(refused.Reason) // the sender makes a refusal of it again
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(answer)
}
