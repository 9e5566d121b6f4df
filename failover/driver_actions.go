package failover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// perform starts an action. It does not block.
func (d *Driver) perform(action machine.Action) {
	switch a := action.(type) {
	case machine.CloseGuard:
		d.cfg.Guard.CloseBelow(a.Below, errors.New(a.Cause))
	case machine.Event:
		d.record(a)
	case machine.Demote:
		d.databaseCalls.demote(a)
	case machine.Promote:
		d.databaseCalls.promote(a)
	case machine.Send:
		for _, m := range a.Messages {
			d.call(maxNotifications*d.times.far().BallotTimeout, func(ctx context.Context) { d.notify(ctx, m) })
		}
	case machine.SendBallots:
		for _, m := range a.Messages {
			d.call(d.times.far().BallotTimeout, func(ctx context.Context) { d.post(d.askVoter(ctx, a.Round, m)) })
		}
	case machine.CommitNoop:
		d.attempt(d.times.far().Commit, a.Attempt, func(ctx context.Context) (machine.Input, error) {
			d.calls.Go(d.promiseEarly)
			epoch, err := d.cfg.Raft.CommitNoop(ctx)
			previous := d.previous(epoch)
			in, t := machine.EpochBegun{Attempt: a.Attempt, Epoch: epoch, Rules: d.cfg.rules(),
				Previous: machine.Primary{Node: previous.NodeID, Epoch: previous.Epoch}}, d.surveyor.table()
			d.surveyor.plan(func(p *succession.Planner) { in.Reachable = p.Offerable(t) })
			return in, err
		})
	case machine.Prepare:
		// The deadline is that of a ballot, not of a promotion: a node whose disk or database
		// stalls must hand leadership on soon.
		d.attempt(2*d.times.far().BallotTimeout, a.Attempt, func(ctx context.Context) (machine.Input, error) {
			if err := d.databaseCalls.ready(); err != nil {
				return nil, err
			}
			position, durable, err := d.promise(ctx, a.Epoch, d.cfg.Local)
			if errors.Is(err, ErrStarting) {
				failed := machine.Failed{Attempt: a.Attempt, Reason: err.Error(), Starting: true}
				t := d.surveyor.survey(ctx, d.surveyor.table().Candidates())
				d.surveyor.plan(func(p *succession.Planner) { failed.Successor = p.Standby(t) })
				return failed, nil
			}
			// Foreign data may have no position. A new term would not mend that, and would only use up an epoch.
			if err != nil && !isForeign(d.cfg.Database) {
				return nil, err
			}
			if to, err := d.cfg.Inspector.Candidate(ctx, a.Epoch, position); err != nil {
				t := d.surveyor.table()
				d.surveyor.plan(func(p *succession.Planner) { to = p.Instead(t, to) })
				return unfit(a.Attempt, err, to), nil
			}
			if err != nil {
				return nil, err
			}
			previous := d.previous(a.Epoch)
			in := machine.Prepared{Attempt: a.Attempt, Durable: durable, Position: position,
				Address: d.cfg.Cluster.Address(d.cfg.Local),
				// Leaders after the previous primary have no lease: their forks were not committed
				// before this epoch began, and never will be.
				Age: d.age(a.Epoch, previous.Epoch+1), Previous: previous.NodeID,
				Lease: cmp.Or(previous.Lease, d.times.Load().Lease), MaxLag: d.cfg.MaxFailoverLag}
			d.surveyor.weigh(ctx, &in)
			return in, nil
		})
	case machine.CommitFork:
		d.attempt(d.times.far().Commit, a.Attempt, func(ctx context.Context) (machine.Input, error) {
			if err := d.cfg.Inspector.Fork(ctx, a.Fork); err != nil {
				return unfit(a.Attempt, err, protocol.NoNode), nil
			}
			return machine.ForkCommitted{Attempt: a.Attempt}, d.cfg.Raft.CommitFork(ctx, a.Fork)
		})
	case machine.AcquireToken:
		d.attempt(d.cfg.Timeouts.Database, a.Attempt, func(context.Context) (machine.Input, error) {
			return machine.TokenAcquired{Attempt: a.Attempt}, d.acquire(a.Epoch)
		})
	case machine.OfferLeadership:
		limit := d.times.far().StepDownTimeout + d.times.far().Handover // includes the time for a snapshot
		d.attempt(limit, a.Attempt, func(ctx context.Context) (machine.Input, error) {
			return machine.LeadershipOffered{Attempt: a.Attempt}, d.surveyor.offer(ctx, a.To)
		})
	case machine.NewTerm:
		d.attempt(d.times.far().StepDownTimeout, a.Attempt, func(ctx context.Context) (machine.Input, error) {
			return machine.LeadershipOffered(a), d.cfg.Raft.NewTerm(ctx)
		})
	default:
		panic(fmt.Sprintf("failover: unknown action %T", action))
	}
}

// maxNotifications is how often a message is sent whose answer does not matter.
const maxNotifications = 3

// notify sends a message until it is answered, at most maxNotifications times.
func (d *Driver) notify(ctx context.Context, m protocol.DirectedMessage) {
	for try := 1; ; try++ {
		once, cancel := context.WithTimeout(ctx, d.times.far().BallotTimeout)
		_, err := d.cfg.Peers.Call(once, m.To, m.Message)
		cancel()
		if err == nil {
			return
		}
		d.cfg.Logger.Debug("cannot notify a node", "node", m.To, "try", try, "error", err)
		if try == maxNotifications || !pause(ctx, d.times.Load().BackoffMin) {
			return
		}
	}
}

// call runs f in its own goroutine, with a deadline.
func (d *Driver) call(timeout time.Duration, f func(context.Context)) {
	d.calls.Go(func() {
		ctx, cancel := context.WithTimeout(d.ctx, timeout)
		defer cancel()
		f(ctx)
	})
}

// attempt runs f and posts exactly one input: the result of f, or Failed. If f ignores its
// deadline, Failed is posted at the deadline.
func (d *Driver) attempt(timeout time.Duration, number uint64, f func(context.Context) (machine.Input, error)) {
	d.call(timeout, func(ctx context.Context) {
		answer := make(chan machine.Input, 1)
		d.calls.Go(func() {
			in, err := f(ctx)
			if err != nil {
				in = failure(number, err)
			}
			answer <- in
		})
		select {
		case in := <-answer:
			d.post(in)
		case <-ctx.Done():
			d.post(machine.Failed{Attempt: number, Reason: fmt.Sprintf("no answer within %v", timeout)})
		}
	})
}

func failure(number uint64, err error) machine.Failed {
	failed := machine.Failed{Attempt: number, Reason: err.Error()}
	if stale, is := errors.AsType[*fencing.StaleEpochError](err); is {
		failed.Floor = stale.Floor.Epoch
	}
	return failed
}

// previous returns the last fork before epoch, zero if there was none. The history is
// complete, because an entry of the term epoch is committed.
func (d *Driver) previous(epoch protocol.Epoch) protocol.Fork {
	history := d.cfg.Cluster.History()
	for i := len(history) - 1; i >= 0; i-- {
		if history[i].Epoch < epoch {
			return history[i]
		}
	}
	return protocol.Fork{}
}

// acquire stores the fencing token of epoch and opens the guard. From then on renewals of the
// lease extend it. The length of the lease is the committed one, because the next primary
// waits for that (I1).
func (d *Driver) acquire(epoch protocol.Epoch) error {
	if err := d.cfg.Lease.Stalled(); err != nil {
		return err
	}
	fork := d.previous(epoch + 1)
	if fork.Epoch != epoch {
		return fmt.Errorf("the timeline history has no fork of epoch %d", epoch)
	}
	if err := d.cfg.Floor.Promise(epoch, d.cfg.Local, time.Now()); err != nil { // I1
		return err
	}
	if err := d.cfg.Floor.Settle(); err != nil { // others may read the token in the file
		return err
	}
	if err := d.cfg.Guard.Open(epoch); err != nil {
		return err
	}
	d.lastLed.Store(uint64(epoch))
	d.cfg.Lease.Renew(epoch, fork.Lease)
	return nil
}

// askVoter sends a ballot request to one voter.
func (d *Driver) askVoter(ctx context.Context, round uint64, m protocol.DirectedMessage) machine.Input {
	reply, err := d.cfg.Inspector.Call(ctx, m.To, m.Message)
	if err != nil {
		return machine.BallotUnanswered{Round: round, Node: m.To, Reason: err.Error()}
	}
	answer, is := reply.(protocol.BallotAnswer)
	if !is || answer.VoterID != m.To {
		return machine.BallotUnanswered{Round: round, Node: m.To,
			Reason: fmt.Sprintf("node %d sent %T instead of its ballot", m.To, reply)}
	}
	if err := d.checkEpoch(m.To, answer.Floor); err != nil {
		d.cfg.Logger.Error("ignoring the vote of a node whose floor is damaged; repair that node", "node", m.To, "error", err)
		return machine.BallotUnanswered{Round: round, Node: m.To, Reason: err.Error()}
	}
	return machine.BallotAnswered{Round: round, Answer: answer}
}

// record adds an event to the journal and to the log.
func (d *Driver) record(e machine.Event) {
	r := d.journal.add(Record{At: e.At, Event: e.Name, Epoch: e.Epoch, Node: e.Node, Detail: e.Detail,
		SinceMS: milliseconds(e.Since), StepMS: milliseconds(e.Step)})
	d.count(r)
	level := d.cfg.Logger.Info
	if e.Minor {
		level = d.cfg.Logger.Debug
	}
	level(r.Event, "epoch", r.Epoch, "node", r.Node, "detail", r.Detail, "since_ms", r.SinceMS)
}

// milliseconds returns d in ms, rounded down to the microsecond.
func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
