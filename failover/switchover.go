package failover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/internal/position"
	"github.com/aiondb/aiondb-ha/protocol"
)

// lookAtTarget is the next step if the target of a switchover is stuck. More time from the caller would not help.
const lookAtTarget = "see `aiondb-ha status` and the log of that node"

// errOverdue ends a step of a switchover whose limit does not depend on the caller.
var errOverdue = fmt.Errorf("%w: %s", context.DeadlineExceeded, lookAtTarget)

// Switchover hands the primacy of this node to another one, or to the ready replica with the
// best position if to is NoNode. A replica that has just failed to take over comes after the
// others. Switchover returns nil when the target is primary.
//
// While the target is not ready, this node serves on. Switchover waits for most of the time that
// ctx has left, or for Timeouts.Handover if ctx has no deadline. A Drainer gets most of the rest
// for its preparation.
//
// Next it drains the sessions for at most Timeouts.Drain, holds back new writes if the database
// can do that, and waits until the target has all earlier ones. Then it closes the guard for good
// in this epoch and transfers leadership. An error before the guard closes means that this node
// stays primary, and writes continue. After that, an error means that another node becomes primary
// instead, or this one again in a new epoch.
//
// ctx never shortens the drain. If ctx ends or has too little time left while sessions are busy,
// the switchover fails.
//
// The error is a *NotPrimaryError, ErrBusy, ErrClosed, ErrNoSuccessor with the cause, or the reason
// why the target could not take over.
func (d *Driver) Switchover(ctx context.Context, to protocol.NodeID) error {
	if dry.Run(ctx) {
		return d.handovers.rehearse(ctx, to)
	}
	return d.handovers.switchover(ctx, handover{to: to, kind: ops.Switchover}, func(protocol.NodeID) {})
}

// switchover is Switchover. It calls begun with the target of each attempt.
func (s *handovers) switchover(ctx context.Context, wanted handover, begun func(protocol.NodeID)) error {
	for end, waited := time.Now().Add(s.share(ctx, s.times.far().Handover)), false; ; waited = true {
		err := s.inTurn(ctx, func(ctx context.Context, epoch protocol.Epoch) error {
			h := wanted
			h.epoch = epoch
			err := s.admit(ctx, &h)
			if err == nil {
				h.to, err = s.surveyor.target(ctx, h.to)
			}
			if err != nil {
				return err
			}
			begun(h.to)
			return s.switchTo(ctx, h, func() {})
		})
		if refusal, _ := errors.AsType[noSuccessorError](err); !refusal.answered || time.Until(end) < handoverPoll {
			return err
		}
		if !waited {
			s.cfg.Logger.Info("the switchover waits for a ready node", "reason", err)
		}
		if !pause(ctx, handoverPoll) || s.life.Err() != nil {
			return cmp.Or(context.Cause(s.life), canceled(ctx), err)
		}
	}
}

// unasked carries out a switchover that the planner has decided, and tells the planner who has made it fail. This node
// stays primary until another one takes over, so a healthy database is not demoted without a successor.
func (s *handovers) unasked(step succession.Step) {
	ctx, stop := cancelAfter(s.life, nil, func(ctx context.Context) { // a preparation can outlast the maintenance
		s.board.await(ctx, func(DriverStatus) bool {
			return step.Do == succession.Vacate && !slices.Contains(s.cfg.rules().Maintenance, s.cfg.Local)
		})
	})
	defer stop()
	blamed := step.To
	begun := func(target protocol.NodeID) {
		if blamed = target; step.Do == succession.Prefer && step.Why != "" {
			s.cfg.Logger.Info("handing over to a node that would serve better", "to", step.To, "reason", step.Why)
		} else if step.Do == succession.Prefer {
			s.cfg.Logger.Info("handing over to a node with a higher priority", "to", step.To)
		}
	}
	h := handover{to: step.To, kind: ops.Switchover, spares: step.Spares, purpose: step.Purpose()}
	if step.Do == succession.Prefer {
		h.kind = ops.Handover
	}
	switch err := s.switchover(ctx, h, begun); {
	case errors.Is(err, ops.ErrPostponed):
		s.surveyor.plan((*succession.Planner).Postponed)
		return
	case err == nil || ctx.Err() != nil || errors.Is(err, ErrBusy) || errors.Is(err, ErrNotPrimary):
		return
	case blamed != protocol.NoNode && s.leaving.Err() == nil:
		s.cfg.Logger.Warn("not handed over; the next attempt waits", "to", blamed, "error", err)
		if errors.Is(err, errUnprepared) || errors.Is(err, errStopWrites) {
			blamed = s.cfg.Local
		}
		s.surveyor.plan(func(p *succession.Planner) { p.Note(time.Now(), blamed, succession.Handover) })
	}
	pause(ctx, s.times.Load().BackoffMax) // other handovers get the turn meanwhile
}

// switchTo hands over to h.to. It calls stopped when the database has stopped its writes.
func (s *handovers) switchTo(ctx context.Context, h handover, stopped func()) (err error) {
	s.record(machine.Event{Name: machine.EventSwitchoverStarted, Epoch: h.epoch, Node: h.to, At: time.Now(),
		Detail: fmt.Sprintf("handing over to node %d", h.to)})
	h.why = fmt.Sprintf("the switchover to node %d", h.to)
	h.act = func(ctx context.Context) error { stopped(); return s.handOver(ctx, h.epoch, h.to) }
	if err = s.carryOut(ctx, h); err == nil {
		err = s.awaitSuccessor(ctx, h.epoch, h.to)
	}
	if err != nil {
		s.record(machine.Event{Name: machine.EventSwitchoverFailed, Epoch: h.epoch, Node: h.to, At: time.Now(),
			Detail: "not handed over: " + err.Error()})
		return err
	}
	s.surveyor.plan(func(p *succession.Planner) { p.HandedOver(s.cfg.Local, h.to) })
	return nil
}

// checkTarget asks the table of operations and the target again, because much can happen during a preparation or a
// drain.
func (s *handovers) checkTarget(ctx context.Context, h handover) error {
	if err := s.mayStep(h); err != nil || h.to == protocol.NoNode {
		return err
	}
	if !h.final {
		if _, err := s.surveyor.target(ctx, h.to); err != nil {
			return err
		}
	}
	permit := machine.Permit{Node: h.to, After: h.epoch, Lossless: true}
	if rules := s.cfg.Cluster.Rules(); rules.Paused && rules.Permit != permit { // a pause stops only automatic failovers
		if err := s.cfg.Raft.CommitPermit(ctx, permit); err != nil {
			return fmt.Errorf("permit the switchover while failover is paused: %w", err)
		}
	}
	return nil
}

// handOver waits until the target has all writes, and offers it the primacy.
func (s *handovers) handOver(ctx context.Context, epoch protocol.Epoch, to protocol.NodeID) error {
	ctx, cancel := context.WithTimeoutCause(ctx, s.times.far().Handover, errOverdue)
	defer cancel()
	if err := s.catchUp(ctx, to); err != nil {
		return err
	}
	if err := s.cfg.Guard.Wait(ctx, epoch); err != nil { // another epoch has begun meanwhile
		return err
	}
	s.cfg.Guard.CloseBelow(epoch+1, fmt.Errorf("handing over to node %d", to)) // the point of no return
	s.post(machine.HandOver{Epoch: epoch, To: to})
	return nil
}

// awaitFollower waits until the target has what this node has written so far, while writes continue. So no session ends
// for a target that receives nothing. Soon after a failover, its database may still be changing to the present
// timeline, which can take seconds. A node that shuts down waits only for that.
func (s *handovers) awaitFollower(ctx context.Context, h handover) error {
	s.reportProgress(h, fmt.Sprintf("preparing: node %d catches up", h.to))
	limited, cancel := context.WithTimeout(ctx, s.times.far().Handover)
	defer cancel()
	for {
		own, err := s.board.readPosition(limited)
		if err != nil {
			return err
		}
		switch theirs, err := s.surveyor.positionOf(limited, h.to); {
		case err == nil && theirs.Timeline >= own.Timeline && (h.final || s.cannotCommit()):
			return nil
		case err == nil && theirs.Timeline >= own.Timeline:
			return s.catchUp(ctx, h.to)
		case !pause(limited, s.times.Load().poll):
			return errors.Join(fmt.Errorf("node %d does not follow this node yet: it is at %v, this node at %v: try again later",
				h.to, position.Text(theirs), position.Text(own)), err)
		}
	}
}

// awaitStream waits until the target has what a Drainer has written for its preparation. While clients write nothing,
// only that shows whether the target has a stream, which a database that has shut down could no longer give it.
func (s *handovers) awaitStream(ctx context.Context, h handover) error {
	if _, drains := s.cfg.Database.(Drainer); !drains || h.to == protocol.NoNode || s.cannotCommit() {
		return nil
	}
	s.reportProgress(h, fmt.Sprintf("preparing: node %d catches up", h.to))
	ctx, cancel := context.WithTimeout(ctx, s.share(ctx, maxPreparation))
	defer cancel()
	if !h.final {
		defer context.AfterFunc(s.leaving, cancel)()
	}
	if err := s.catchUp(ctx, h.to); err != nil && !s.cannotCommit() {
		return err
	}
	return nil
}

// catchUp waits until the target has all that this node has now. It gives up when the target has made no progress
// for a whole ballot timeout.
func (s *handovers) catchUp(ctx context.Context, to protocol.NodeID) error {
	own, err := s.board.readPosition(ctx)
	if err != nil {
		return err
	}
	last, advanced := protocol.Position{}, time.Now()
	for {
		theirs, err := s.surveyor.positionOf(ctx, to)
		if err == nil && theirs.Compare(own) >= 0 {
			return nil
		}
		if err == nil && theirs.Compare(last) > 0 {
			last, advanced = theirs, time.Now()
		}
		behind := func(why error) error {
			return fmt.Errorf("node %d did not catch up in time: it is at %v, this node at %v: %w", to,
				position.Text(last), position.Text(own), why)
		}
		if patience := s.times.far().BallotTimeout; time.Since(advanced) >= patience {
			return behind(fmt.Errorf("%w: %s", cmp.Or(err, fmt.Errorf("no progress for %v", patience)), lookAtTarget))
		}
		if !pause(ctx, min(s.times.Load().poll, pace.PollUrgent)) {
			return behind(context.Cause(ctx))
		}
	}
}

// awaitSuccessor waits until a node has completed its promotion in a later epoch. An entry in
// the timeline history is not enough, because the database of that node may still refuse.
func (s *handovers) awaitSuccessor(ctx context.Context, epoch protocol.Epoch, to protocol.NodeID) error {
	ctx, cancel := context.WithTimeoutCause(ctx, s.times.far().Handover, errOverdue)
	defer cancel()
	var promoted machine.EpochSeen
	succeeded := func(now DriverStatus) bool { promoted = s.board.lastPromotion(now); return promoted.Epoch > epoch }
	if !s.board.await(ctx, succeeded) {
		return fmt.Errorf("node %d was offered the primacy and has not become primary yet: %w", to, context.Cause(ctx))
	}
	if promoted.Node != to {
		return fmt.Errorf("node %d became primary in epoch %d instead of node %d", promoted.Node, promoted.Epoch, to)
	}
	return nil
}
