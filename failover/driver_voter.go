package failover

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/aiondb/aiondb-ha/election"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/protocol"
)

// HandleMessage answers a message of node from, which the transport must have authenticated.
// It returns an error for messages that do not belong to failover, and after Close.
func (d *Driver) HandleMessage(ctx context.Context, from protocol.NodeID,
	m protocol.Message) (protocol.Message, error) {
	if d.ctx.Err() != nil {
		return nil, ErrClosed
	}
	if err := d.checkEpoch(from, epochOf(m)); err != nil {
		return nil, err
	}
	switch m := m.(type) {
	case protocol.BallotRequest:
		return d.vote(ctx, from, m)
	case protocol.Heartbeat:
		if d.resigning.Load() {
			return nil, errors.New("this node is shutting down")
		}
		ctx, cancel := context.WithTimeout(ctx, d.cfg.Timeouts.Database)
		defer cancel()
		position, err := d.board.readPosition(ctx)
		if err != nil {
			return nil, err
		}
		// Epoch is the timeline of the WAL, so that the answer contains a position.
		return protocol.HeartbeatAck{Epoch: position.Timeline, NodeID: d.cfg.Local, WALLSN: position.LSN}, nil
	case protocol.PromoteNotify:
		if m.NewPrimaryID != d.cfg.Local {
			d.epochBegan(m.Epoch, m.NewPrimaryID)
			d.board.notePromotion(machine.EpochSeen{Epoch: m.Epoch, Node: m.NewPrimaryID})
		}
		return d.ack(), nil
	case protocol.DemoteRequest:
		if m.TargetID != d.cfg.Local {
			return nil, fmt.Errorf("received a demote request for node %d on node %d", m.TargetID, d.cfg.Local)
		}
		d.epochBegan(m.Epoch, from)
		return d.ack(), nil
	case protocol.VoteRequest:
		// AionDB's own vote request is never granted. Elections use ballots.
		return protocol.VoteResponse{Epoch: d.cfg.Floor.Current().Epoch, VoterID: d.cfg.Local,
			VoterLSN: d.board.position.Load().LSN}, nil
	case protocol.AppendEntries, protocol.AppendEntriesResponse:
		d.post(machine.MessageReceived{From: from, Message: m})
		return d.ack(), nil
	}
	return nil, fmt.Errorf("failover does not handle messages of type %T", m)
}

// maxEpochLead is the highest credible distance between an epoch in a message and the Raft
// term that this node knows.
//
// An epoch is a term in which a leader was elected. That leader replicates to this node, so
// Raft soon learns the term, and a message that was rejected until then is sent again. A
// node that was cut off cannot be this far behind either: with pre-votes no term starts
// without a quorum, and so many elections take hours.
const maxEpochLead = 1 << 20

// checkEpoch returns an error that wraps ErrIncredibleEpoch if Raft cannot have reached the
// term epoch. A promise cannot be withdrawn, so a single wrong message could otherwise leave
// the cluster without a primary for good.
func (d *Driver) checkEpoch(from protocol.NodeID, epoch protocol.Epoch) error {
	if _, term := d.cfg.Raft.Leader(); uint64(epoch) > term && uint64(epoch)-term > maxEpochLead {
		return fmt.Errorf("%w: node %d sent epoch %d, but Raft is in term %d", ErrIncredibleEpoch, from, epoch, term)
	}
	return nil
}

// epochOf returns the epoch that m asks its receiver to respect, 0 if none.
func epochOf(m protocol.Message) protocol.Epoch {
	switch m := m.(type) {
	case protocol.BallotRequest:
		return m.Epoch
	case protocol.PromoteNotify:
		return m.Epoch
	case protocol.DemoteRequest:
		return m.Epoch
	}
	return 0
}

func (d *Driver) ack() protocol.Ack {
	return protocol.Ack{Epoch: d.cfg.Floor.Current().Epoch, NodeID: d.cfg.Local}
}

// epochBegan closes the guard in every epoch below epoch, and reports the new epoch to the
// machine. It posts the report first. An action that fails because of the closed guard then
// finds a machine that knows why.
func (d *Driver) epochBegan(epoch protocol.Epoch, node protocol.NodeID) {
	d.post(machine.EpochSeen{Epoch: epoch, Node: node})
	d.cfg.Guard.CloseBelow(epoch, fmt.Errorf("node %d has begun epoch %d", node, epoch))
}

// vote answers a ballot request. It grants only if all steps below succeed, in this order
// (I3, I5).
func (d *Driver) vote(ctx context.Context, from protocol.NodeID, req protocol.BallotRequest) (protocol.Message, error) {
	if from != req.CandidateID || from == d.cfg.Local {
		return nil, fmt.Errorf("received a ballot request of node %d from node %d", req.CandidateID, from)
	}
	if voter := d.voter(); voter.Stale(req) { // 1. refuse epochs below the floor
		return voter.Decide(req), nil
	}
	d.epochBegan(req.Epoch, req.CandidateID) // 2. close the guard (I1, I4)
	ctx, cancel := context.WithTimeout(ctx, d.cfg.Timeouts.Database)
	defer cancel()
	position, _, err := d.promise(ctx, req.Epoch, req.CandidateID) // 3. to 5.: see promiseNow
	voter := d.voter()
	if err != nil {
		if voter.Stale(req) { // this node has meanwhile promised a higher epoch
			return voter.Decide(req), nil
		}
		d.cfg.Logger.Warn("cannot answer a ballot request", "epoch", req.Epoch, "candidate", req.CandidateID, "error", err)
		return voter.Unavailable(req), nil
	}
	voter.Position = position
	if age := d.age(req.Epoch, req.Epoch); age < ageInfinite {
		voter.AgeUS = uint64(age.Microseconds())
	} else {
		voter.AgeUS = protocol.AgeInfinite
	}
	return voter.Decide(req), nil // 6.
}

// ageInfinite means that no earlier lease rests on the support of this node.
const ageInfinite time.Duration = math.MaxInt64

// age returns the time since this node last supported a leader of an epoch below below. Call
// it after the promise to epoch. It is infinite if this node itself was primary since then,
// because it had waited for all earlier leases.
func (d *Driver) age(epoch, below protocol.Epoch) time.Duration {
	age, supported := d.cfg.Lease.Age(below)
	if led := protocol.Epoch(d.lastLed.Load()); led > supported && led < epoch {
		return ageInfinite
	}
	return max(age, 0)
}

// voter returns this node as a voter. Its AgeUS is 0, which claims nothing.
func (d *Driver) voter() election.Voter {
	floor := d.cfg.Floor.Current()
	return election.Voter{ID: d.cfg.Local, Floor: floor.Epoch, PromisedTo: floor.NodeID}
}

// Promise ends every epoch below epoch on this node, as a ballot does, but for no candidate. A recovery begins with it.
// After nil, the floor is durable, the database is fenced, and the Inspector has read its position.
func (d *Driver) Promise(ctx context.Context, epoch protocol.Epoch) error {
	d.post(machine.EpochSeen{Epoch: epoch})
	d.cfg.Guard.CloseBelow(epoch, fmt.Errorf("a recovery has begun epoch %d", epoch))
	node := d.cfg.Local
	if floor := d.cfg.Floor.Current(); floor.Epoch >= epoch {
		epoch, node = floor.Epoch, floor.NodeID
	}
	_, _, err := d.promise(ctx, epoch, node)
	return err
}

// promise calls promiseNow while no other promise is in progress.
func (d *Driver) promise(ctx context.Context, epoch protocol.Epoch,
	node protocol.NodeID) (protocol.Position, time.Time, error) {
	release, err := d.lockPromise(ctx)
	if err != nil {
		return protocol.Position{}, time.Time{}, err
	}
	defer release()
	return d.promiseNow(ctx, epoch, node)
}

// lockPromise waits until no promise is in progress, and prevents others until release is
// called.
func (d *Driver) lockPromise(ctx context.Context) (release func(), err error) {
	select {
	case d.promising <- struct{}{}:
		return func() { <-d.promising }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for another promise: %w", context.Cause(ctx))
	}
}

// promiseNow promises epoch to node, which may be this node. The caller has called
// lockPromise. The steps of vote continue:
//
//  3. Store the floor, then support no leader of a lower epoch (I5).
//  4. Fence the database.
//  5. Read the position. The WAL of an older epoch can no longer grow or be truncated.
//
// The guard is already closed in lower epochs. promiseNow also returns when the floor became
// durable.
func (d *Driver) promiseNow(ctx context.Context, epoch protocol.Epoch,
	node protocol.NodeID) (position protocol.Position, durable time.Time, err error) {
	if err := d.cfg.Floor.Promise(epoch, node, time.Now()); err != nil {
		return protocol.Position{}, time.Time{}, err
	}
	durable = time.Now()
	poke(d.promised)
	d.cfg.Lease.Bar(epoch)
	if err := d.cfg.Database.Fence(ctx, epoch); err != nil {
		return protocol.Position{}, durable, fmt.Errorf("fence the database at epoch %d: %w", epoch, err)
	}
	position, err = d.board.readPosition(ctx)
	return position, durable, err
}

// settlePromises prepares the floor for the next promise after each one, so that no ballot waits
// for that.
func (d *Driver) settlePromises() {
	for {
		select {
		case <-d.promised:
			if err := d.cfg.Floor.Settle(); err != nil {
				d.cfg.Logger.Warn("cannot store the second copy of a promise; the next promise tries again", "error", err)
			}
		case <-d.ctx.Done():
			return
		}
	}
}

// promiseEarly stores this leader's promise to itself while a quorum stores its first entry. The
// epoch will be the term, if any. No other node can ask for a promise in that term, and a quorum
// has already left every leader of a lower one, so the promise does no harm if the epoch never
// begins. Errors do not matter: Prepare promises again.
func (d *Driver) promiseEarly() {
	_, term := d.cfg.Raft.Leader()
	leader, again := d.cfg.Raft.Leader()
	if leader != d.cfg.Local || again != term { // it led in term if the term was the same before and after
		return
	}
	_ = d.cfg.Floor.Promise(protocol.Epoch(term), d.cfg.Local, time.Now())
}
