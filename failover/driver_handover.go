package failover

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// maxPreparation bounds a preparation for which no caller has a deadline, so that a database that hangs in it
	// does not prevent all later handovers. The next attempt profits from the work that is done.
	maxPreparation = 30 * time.Minute
	// minDrain is the time that open transactions get even if a proxy has used up the drain's time.
	minDrain = 200 * time.Millisecond
	// lateShares divides the time that a caller has left. One share is kept for the later steps.
	lateShares = 4
)

var (
	errShuttingDown = errors.New("this node is shutting down")
	errPrimacyEnded = fmt.Errorf("%w: its primacy ended meanwhile", ErrNotPrimary)
)

// handover is a planned end of the primary's sessions. It has four steps: prepare, drain, switch, and resume.
type handover struct {
	epoch protocol.Epoch
	to    protocol.NodeID // NoNode: no other node takes over
	why   string          // for operators
	// inevitable means that the sessions end anyway, so a preparation that fails does not stop the handover.
	inevitable bool
	// final means that the node shuts down. Timeouts.Resign then bounds the preparation.
	final bool

	// ready is the first part of the preparation, and check runs before the drain and after a long one. An error of
	// either stops the handover. Both may be nil.
	ready, check func(context.Context) error
	// act is the switch. It runs when the database has stopped its writes.
	act func(context.Context) error
}

// Interrupt runs act at a moment when it disturbs the clients of this primary least: after the preparation and the
// drain of a switchover, while the database has stopped its writes. If this node is still primary in the same epoch
// afterwards, writes continue. why tells operators the reason, such as "a restart of the database".
//
// The error is that of act, or else act has not run: a *NotPrimaryError, ErrBusy, or why an earlier step has failed.
func (d *Driver) Interrupt(ctx context.Context, why string, act func(context.Context) error) error {
	return d.inTurn(ctx, func(ctx context.Context, epoch protocol.Epoch) error {
		return d.carryOut(ctx, handover{epoch: epoch, why: why, act: act})
	})
}

// inTurn runs f if no other handover runs.
func (d *Driver) inTurn(ctx context.Context, f func(context.Context, protocol.Epoch) error) error {
	select {
	case d.switching <- struct{}{}:
		defer func() { <-d.switching }()
		return d.asPrimary(ctx, f)
	default:
		return ErrBusy
	}
}

// asPrimary runs f if this node is primary. The context of f also ends with Close.
func (d *Driver) asPrimary(ctx context.Context, f func(context.Context, protocol.Epoch) error) error {
	status := d.Status()
	if status.Role != protocol.RolePrimary {
		return &NotPrimaryError{Primary: status.Primary, Address: status.PrimaryAddress}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(d.ctx, func() { cancel(ErrClosed) })()
	return f(ctx, status.Epoch)
}

// carryOut takes the four steps. The caller holds switching.
func (d *Driver) carryOut(ctx context.Context, h handover) (err error) {
	defer d.reportProgress(h, "")
	serving, stop := d.whilePrimary(ctx, h.epoch)
	defer stop()
	if err := d.prepare(serving, h); err != nil {
		return err
	}

	ends := time.Now().Add(min(d.cfg.Timeouts.Drain, d.share(ctx, d.cfg.Timeouts.Drain)))
	if d.cannotCommit() {
		ends = time.Now()
	}
	parked := d.announce(h.epoch, ends)
	defer d.endAnnouncement()
	stopper, stops := d.cfg.Database.(WriteStopper)
	_, holds := d.cfg.Database.(Drainer) // any other database expects no ResumeWrites without StopWrites
	defer func() {
		if holds && (err != nil || d.isPrimary(h.epoch)) {
			stopper.ResumeWrites()
		}
	}()
	if err := d.drainSessions(serving, h, parked, ends); err != nil {
		return err
	}

	d.reportProgress(h, "switching")
	if holds = stops; stops {
		ctx, cancel := context.WithTimeout(ctx, max(0, time.Until(ends))+d.cfg.Timeouts.Handover)
		defer cancel()
		if err := stopper.StopWrites(ctx); err != nil {
			return fmt.Errorf("hold back writes: %w", err)
		}
	}
	return h.act(ctx)
}

// share returns how long a step may take, so that the later steps or a refusal fit before the deadline of ctx.
// Without a deadline it returns otherwise.
func (d *Driver) share(ctx context.Context, otherwise time.Duration) time.Duration {
	deadline, has := ctx.Deadline()
	if !has {
		return otherwise
	}
	left := time.Until(deadline)
	return left - min(left/lateShares, d.cfg.Timeouts.Handover)
}

// prepare makes the successor and the database ready, while clients continue.
func (d *Driver) prepare(ctx context.Context, h handover) error {
	limit := d.share(ctx, maxPreparation)
	if h.final && d.cfg.Timeouts.Resign > 0 {
		limit = min(limit, d.cfg.Timeouts.Resign)
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if !h.final {
		defer context.AfterFunc(d.leaving, cancel)()
	}
	if h.ready != nil {
		if err := h.ready(limited); err != nil {
			return err
		}
	}
	err := d.prepareDatabase(limited, h)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case !h.final && d.leaving.Err() != nil:
		return errShuttingDown
	case err != nil && h.inevitable:
		d.cfg.Logger.Warn("the database is not prepared, so clients may wait longer", "for", h.why, "reason", err)
	case err != nil:
		return fmt.Errorf("the primary serves on, because its preparation has not finished: %w", err)
	}
	if h.check != nil {
		return h.check(ctx)
	}
	return nil
}

func (d *Driver) prepareDatabase(ctx context.Context, h handover) error {
	drainer, drains := d.cfg.Database.(Drainer)
	if !drains || d.cannotCommit() {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	d.spawn(func() {
		for pause(ctx, readinessPoll) {
			if d.cannotCommit() { // nothing is left to protect, and the preparation may hang for the same reason
				cancel()
			}
		}
	})
	err := drainer.PrepareHandover(ctx, Handover{To: h.to,
		Progress: func(what string) { d.reportProgress(h, "preparing: "+what) }})
	if d.cannotCommit() {
		return nil
	}
	return err
}

// drainSessions waits until the proxies have parked their sessions, and then until the open transactions have ended.
// The database comes second, because it may hold back requests that a proxy needs to park.
func (d *Driver) drainSessions(ctx context.Context, h handover, parked <-chan struct{}, ends time.Time) error {
	began := time.Now()
	if !began.Before(ends) {
		return context.Cause(ctx)
	}
	d.reportProgress(h, "draining: waiting for proxies to park their sessions")
	select {
	case <-parked:
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(time.Until(ends)):
		d.noteLate(h, "a proxy has not parked its sessions")
	}
	if drainer, drains := d.cfg.Database.(Drainer); drains {
		d.reportProgress(h, "draining: waiting for open transactions")
		limited, cancel := context.WithTimeout(ctx, max(time.Until(ends), minDrain))
		defer cancel()
		if drainer.Drain(limited); limited.Err() != nil && ctx.Err() == nil {
			d.noteLate(h, "transactions are still open")
		}
	}
	if ctx.Err() == nil && h.check != nil && time.Since(began) > readinessPoll {
		return h.check(ctx)
	}
	return context.Cause(ctx)
}

func (d *Driver) noteLate(h handover, what string) {
	d.record(machine.Event{Name: machine.EventDrainTimedOut, Epoch: h.epoch, At: time.Now(),
		Detail: fmt.Sprintf("%s at the end of the drain for %s", what, h.why)})
}

func (d *Driver) cannotCommit() bool {
	reporter, reports := d.cfg.Database.(ConditionReporter)
	return reports && reporter.Condition().CannotCommit
}

func (d *Driver) isPrimary(epoch protocol.Epoch) bool {
	status := d.Status()
	return status.Role == protocol.RolePrimary && status.Epoch == epoch
}

// whilePrimary returns a context that also ends with the primacy of epoch.
func (d *Driver) whilePrimary(ctx context.Context, epoch protocol.Epoch) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	d.spawn(func() {
		for ctx.Err() == nil {
			status, changed := d.watch()
			if status.Role != protocol.RolePrimary || status.Epoch != epoch {
				cancel(errPrimacyEnded)
			}
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	})
	return ctx, func() { cancel(nil) }
}

// pause waits, and reports false if ctx ends first.
func pause(ctx context.Context, length time.Duration) bool {
	select {
	case <-time.After(length):
		return true
	case <-ctx.Done():
		return false
	}
}

// reportProgress sets DriverStatus.Handover. An empty step ends the report.
func (d *Driver) reportProgress(h handover, step string) {
	if step != "" {
		step = h.why + ": " + step
	}
	d.progress.Store(&step)
}
