package failover

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// maxPreparation bounds a preparation for which no caller has a deadline, so that a database that hangs in it
	// does not prevent all later handovers. The next attempt profits from the work that is done.
	maxPreparation = 30 * time.Minute
	// minDrain is the time that open transactions get even if a proxy has used up the drain's time. They get drainTrips
	// round trips besides, for their commits.
	minDrain   = 200 * time.Millisecond
	drainTrips = 3
	// handoverPoll is the interval at which a handover looks at what it waits for, while clients continue.
	handoverPoll = 2 * pace.Tick
	// promotionNotice is how long the driver may take on a busy machine to learn that Promote has returned.
	promotionNotice = 200 * time.Millisecond
	// lateShares divides the time that a caller has left. One share is kept for the later steps.
	lateShares = 4
)

var (
	errShuttingDown = errors.New("this node is shutting down")
	errUnprepared   = errors.New("the primary serves on, because its preparation has not finished")
	errStopWrites   = errors.New("hold back writes")
	errPrimacyEnded = fmt.Errorf("%w: its primacy ended meanwhile", ErrNotPrimary)
)

// handovers carries out the planned ends of this primary's sessions, one at a time. It is safe for concurrent use.
type handovers struct {
	cfg      *DriverConfig
	times    *pacer
	board    *board
	surveyor *surveyor
	post     func(machine.Input)
	record   func(machine.Event)

	life    context.Context // ends with Close
	leaving context.Context // ends with Resign
	leave   context.CancelFunc
	turn    chan struct{} // semaphore: one handover at a time

	// switched is set from the switch of a handover until the next change of leadership, which may come after its end.
	switched atomic.Bool

	// Owned by the holder of the turn:
	attempts  ops.Attempts
	attempted protocol.Epoch // that of attempts
}

// handover is a planned end of the primary's sessions. It has four steps: prepare, drain, switch, and resume.
type handover struct {
	epoch protocol.Epoch
	to    protocol.NodeID // NoNode: no other node takes over
	why   string          // for operators
	// inevitable means that the sessions end anyway, so a preparation that fails does not stop the handover.
	inevitable bool
	// final means that the node shuts down. Timeouts.Resign then bounds the preparation.
	final bool

	kind    ops.Kind // its row in the table of operations; "": no operation holds it up
	spares  ops.Spares
	purpose string // of one that spares something, for operators

	// act is the switch. It runs when the database has stopped its writes.
	act func(context.Context) error
}

// Interrupt runs act at a moment when it disturbs the clients of this primary least: after the preparation and the
// drain of a switchover, while the database has stopped its writes. If this node is still primary in the same epoch
// afterwards, writes continue. why tells operators the reason, such as "a restart of the database".
//
// The error is that of act, or else act has not run: a *NotPrimaryError, ErrBusy, or why an earlier step has failed.
func (d *Driver) Interrupt(ctx context.Context, why string, act func(context.Context) error) error {
	return d.handovers.interrupt(ctx, handover{why: why, act: act})
}

func (s *handovers) interrupt(ctx context.Context, h handover) error {
	return s.inTurn(ctx, func(ctx context.Context, epoch protocol.Epoch) error {
		h.epoch = epoch
		if err := s.admit(ctx, &h); err != nil {
			return err
		}
		return s.carryOut(ctx, h)
	})
}

// inTurn runs f if no other handover runs.
func (s *handovers) inTurn(ctx context.Context, f func(context.Context, protocol.Epoch) error) error {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
		return s.asPrimary(ctx, f)
	default:
		return ErrBusy
	}
}

// asPrimary runs f if this node is primary. The context of f also ends with Close.
func (s *handovers) asPrimary(ctx context.Context, f func(context.Context, protocol.Epoch) error) error {
	status := s.settled(ctx)
	if status.Role != protocol.RolePrimary {
		return &NotPrimaryError{Primary: status.Primary, Address: status.PrimaryAddress}
	}
	ctx, cancel := within(ctx, s.life)
	defer cancel()
	return f(ctx, status.Epoch)
}

// settled returns the status, after a brief wait for a promotion that is under way. A database serves a moment before
// the driver learns that Promote has returned, and needs its drain from then on.
func (s *handovers) settled(ctx context.Context) DriverStatus {
	ctx, cancel := context.WithTimeout(ctx, promotionNotice)
	defer cancel()
	s.board.await(ctx, func(now DriverStatus) bool {
		_, open := s.cfg.Guard.Epoch()
		return !open || now.Role == protocol.RolePrimary
	})
	return s.board.read()
}

// carryOut takes the four steps. The caller has the turn.
func (s *handovers) carryOut(ctx context.Context, h handover) (err error) {
	defer func() { s.noteAttempt(h, err); s.reportProgress(h, "") }()
	serving, stop := cancelAfter(ctx, errPrimacyEnded, func(ctx context.Context) {
		s.board.await(ctx, func(now DriverStatus) bool { return !now.primaryOf(h.epoch) })
	})
	defer stop()
	if err := s.prepare(serving, h); err != nil {
		return err
	}
	if err := s.checkMoment(serving, h); err != nil {
		return err
	}

	ends := time.Now().Add(s.cfg.Timeouts.Drain)
	if s.cannotCommit() {
		ends = time.Now()
	} else if h.inevitable {
		ends = time.Now().Add(min(s.cfg.Timeouts.Drain, s.share(ctx, s.cfg.Timeouts.Drain)))
	}
	s.board.announce(announcement{h.epoch, ends})
	defer s.board.announce(announcement{})
	stopper, stops := s.cfg.Database.(WriteStopper)
	_, holds := s.cfg.Database.(Drainer) // any other database expects no ResumeWrites without StopWrites
	defer func() {
		if holds && (err != nil || s.board.read().primaryOf(h.epoch)) {
			stopper.ResumeWrites()
		}
	}()
	if err := s.drainSessions(serving, h, ends); err != nil {
		return err
	}
	if err := s.mayStep(h); err != nil {
		return err
	}

	s.reportProgress(h, "switching")
	stopping := ctx
	if holds && !h.final { // a Drainer lets its last transactions end in StopWrites, even if the caller has given up
		stopping = s.life
	}
	if holds = stops; stops {
		ctx, cancel := context.WithTimeout(stopping, max(0, time.Until(ends))+s.times.far().Handover)
		defer cancel()
		if err := stopper.StopWrites(ctx); err != nil {
			return fmt.Errorf("%w: %w", errStopWrites, err)
		}
	}
	s.switched.Store(true)
	if err = h.act(ctx); err != nil {
		s.switched.Store(false)
	}
	return err
}

// share returns how long a step may take, so that the later steps or a refusal fit before the deadline of ctx.
// Without a deadline it returns otherwise.
func (s *handovers) share(ctx context.Context, otherwise time.Duration) time.Duration {
	deadline, has := ctx.Deadline()
	if !has {
		return otherwise
	}
	left := time.Until(deadline)
	return left - min(left/lateShares, s.times.far().Handover)
}

// prepare makes the successor and the database ready, while clients continue.
func (s *handovers) prepare(ctx context.Context, h handover) error {
	limit := s.share(ctx, maxPreparation)
	if h.final && s.cfg.Timeouts.Resign > 0 {
		limit = min(limit, s.times.far().Resign)
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if !h.final {
		defer context.AfterFunc(s.leaving, cancel)()
	}
	if h.to != protocol.NoNode {
		if err := s.awaitFollower(limited, h); err != nil {
			return err
		}
	}
	err := s.prepareDatabase(limited, h)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case !h.final && s.leaving.Err() != nil:
		return errShuttingDown
	case err != nil && h.inevitable:
		s.cfg.Logger.Warn("the database is not prepared, so clients may wait longer", "for", h.why, "reason", err)
	case err != nil:
		return fmt.Errorf("%w: %w", errUnprepared, err)
	}
	if err := s.checkTarget(ctx, h); err != nil {
		return err
	}
	if h.final {
		_ = s.awaitStream(limited, h) // this node cannot serve on
		return nil
	}
	return s.awaitStream(ctx, h)
}

func (s *handovers) prepareDatabase(ctx context.Context, h handover) error {
	drainer, drains := s.cfg.Database.(Drainer)
	if !drains || s.cannotCommit() {
		return nil
	}
	// Without commits nothing is left to protect, and the preparation may hang for the same reason.
	ctx, stop := cancelAfter(ctx, nil, func(ctx context.Context) { pollUntil(ctx, s.cannotCommit) })
	defer stop()
	err := drainer.PrepareHandover(ctx, Handover{To: h.to,
		Progress: func(what string) { s.reportProgress(h, "preparing: "+what) }})
	if s.cannotCommit() {
		return nil
	}
	return err
}

// drainSessions waits until the proxies have parked their sessions, and then until the open transactions have ended.
// The database comes second, because it may hold back requests that a proxy needs to park.
func (s *handovers) drainSessions(ctx context.Context, h handover, ends time.Time) error {
	began, commits := time.Now(), s.commitTime()
	if !began.Before(ends) {
		return context.Cause(ctx)
	}
	request := ctx
	ctx, stop := s.whileCallerWaits(request, h)
	defer stop()
	if err := s.awaitProxies(ctx, h, ends); err != nil {
		return err
	}
	late := false
	if drainer, drains := s.cfg.Database.(Drainer); drains {
		s.reportProgress(h, "draining: waiting for open transactions")
		limited, cancel := context.WithTimeout(ctx, max(time.Until(ends), minDrain+commits))
		defer cancel()
		drainer.Drain(limited)
		if late = limited.Err() != nil && ctx.Err() == nil; late {
			s.noteLate(h, "transactions are still open")
		}
	}
	err := context.Cause(ctx)
	if err == nil && time.Since(began) > handoverPoll+commits { // clients wait for the check too
		err = s.checkTarget(request, h)
	}
	if err != nil {
		return err
	}
	return s.checkDrained(request, h, late)
}

// awaitProxies waits until the proxies have parked their sessions. A handover that spares work does not hold their
// clients back for a long transaction.
func (s *handovers) awaitProxies(ctx context.Context, h handover, ends time.Time) error {
	s.reportProgress(h, "draining: waiting for proxies to park their sessions")
	parks := func(limit time.Duration) bool {
		parking, cancel := context.WithTimeout(ctx, min(limit, time.Until(ends)))
		defer cancel()
		return s.board.await(parking, s.board.parked)
	}
	if h.spares == ops.Work && !parks(ops.ShortTransaction+s.commitTime()) {
		if err := s.checkParked(ctx, h); err != nil {
			return err
		}
	}
	if parked := parks(time.Until(ends)); ctx.Err() != nil {
		return context.Cause(ctx)
	} else if !parked {
		s.noteLate(h, "a proxy has not parked its sessions")
	}
	return s.checkParked(ctx, h)
}

// whileCallerWaits returns the context of a drain. It is canceled when the caller has no time left for the switch, so
// the handover fails. It has no deadline, because the database would take that for the end of the drain.
func (s *handovers) whileCallerWaits(ctx context.Context, h handover) (_ context.Context, stop func()) {
	if _, has := ctx.Deadline(); !has || h.inevitable {
		return ctx, func() {}
	}
	limited, cancel := context.WithTimeoutCause(ctx, s.share(ctx, 0), fmt.Errorf(
		"the primary serves on, because its drain has not finished: allow the request more than the drain's %v: %w",
		s.cfg.Timeouts.Drain, context.DeadlineExceeded))
	draining, release := within(context.WithoutCancel(ctx), limited)
	return draining, func() { release(); cancel() }
}

func (s *handovers) noteLate(h handover, what string) {
	s.record(machine.Event{Name: machine.EventDrainTimedOut, Epoch: h.epoch, At: time.Now(),
		Detail: fmt.Sprintf("%s at the end of the drain for %s", what, h.why)})
}

func (s *handovers) cannotCommit() bool { return s.cfg.condition().CannotCommit }

// reportProgress sets DriverStatus.Handover. An empty step ends the report.
func (s *handovers) reportProgress(h handover, step string) {
	if step != "" {
		step = h.why + ": " + step
	}
	s.board.change(func() { s.board.progress = step })
}
