package failover

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/protocol"
)

// databaseWorker calls Promote and Demote of the database, one at a time. A new Demote
// replaces waiting calls and cancels the running one. A Promote waits for the Demote before
// it, and fails if that fails.
type databaseWorker struct {
	d    *Driver
	wake chan struct{}

	mu        sync.Mutex
	demotion  *machine.Demote  // waiting; nil: none
	promotion *machine.Promote // waiting, after demotion
	cancel    context.CancelCauseFunc
	demoting  time.Time       // when the Demote in progress was called; zero: there is none
	last      *machine.Demote // taken last; nil if a Promote was taken after it
	unfenced  bool            // the database may have restarted, and a Fence must come before the next Demote
	informed  protocol.Epoch  // the last one that established was called with

	// Owned by run:
	promoted    bool            // Promote was called, and no Demote has succeeded since
	withheld    bool            // the Inspector has kept the primary out of the last Demote
	pendingRise *machine.Demote // the node follows this epoch, but its floor is still lower
}

// withheldBackoffs is after how many of the shortest waits the Inspector is asked again about a primary.
const withheldBackoffs = 4

var (
	errReplaced    = errors.New("replaced by a demotion")
	errDemoteHangs = errors.New("the database has not returned from Demote")
)

func (w *databaseWorker) demote(a machine.Demote) {
	w.mu.Lock()
	w.demotion, w.promotion = &a, nil
	w.cancel(errReplaced)
	w.mu.Unlock()
	poke(w.wake)
}

// again repeats the last Demote, after a Fence, when the database answers again after errors.
// A database that has restarted has forgotten both. For any other, nothing changes.
func (w *databaseWorker) again() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.last == nil || w.demotion != nil || w.promotion != nil {
		return
	}
	w.demotion, w.unfenced = w.last, true
	poke(w.wake)
}

// established repeats the last Demote if it named the primary of epoch, whose timeline is now
// on a quorum.
func (w *databaseWorker) established(epoch protocol.Epoch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.informed >= epoch {
		return
	}
	w.informed = epoch
	if w.last == nil || w.last.Epoch != epoch || w.last.Primary == protocol.NoNode ||
		w.demotion != nil || w.promotion != nil {
		return // a Demote that comes later reads it itself
	}
	w.demotion = w.last
	poke(w.wake)
}

func (w *databaseWorker) promote(a machine.Promote) {
	w.mu.Lock()
	w.promotion = &a
	if w.hangs() {
		w.failPromotion(errDemoteHangs)
	}
	w.mu.Unlock()
	poke(w.wake)
}

// failPromotion fails the Promote that waits, if there is one. The caller holds mu.
func (w *databaseWorker) failPromotion(err error) {
	if w.promotion != nil {
		w.d.post(machine.Failed{Attempt: w.promotion.Attempt,
			Reason: "the database could not be demoted first: " + err.Error()})
		w.promotion = nil
	}
}

// hangs reports whether a Demote has not returned by its deadline. Such a node votes, but it
// cannot become primary. The caller holds mu.
func (w *databaseWorker) hangs() bool {
	return !w.demoting.IsZero() && time.Since(w.demoting) >= w.d.cfg.Timeouts.Database
}

// deadline is called at the deadline of a Demote.
func (w *databaseWorker) deadline() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.hangs() {
		w.failPromotion(errDemoteHangs)
		w.d.cfg.Logger.Error("this node votes, but cannot become primary", "error", errDemoteHangs)
	}
}

func (w *databaseWorker) setDemoting(since time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.demoting = since
}

// ready returns an error if the database cannot be promoted now.
func (w *databaseWorker) ready() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.hangs() {
		return errDemoteHangs
	}
	return nil
}

// take returns the next call, at most one of the two, and a context that a later Demote
// cancels.
func (w *databaseWorker) take() (ctx context.Context, demotion *machine.Demote, promotion *machine.Promote) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if demotion = w.demotion; demotion != nil {
		w.demotion, w.last = nil, demotion
	} else if w.promotion != nil {
		promotion, w.promotion, w.last = w.promotion, nil, nil
	}
	ctx, w.cancel = context.WithCancelCause(w.d.ctx)
	return ctx, demotion, promotion
}

func (w *databaseWorker) run() {
	failures := 0
	retry, raise := time.NewTimer(math.MaxInt64), time.NewTimer(math.MaxInt64)
	retry.Stop()
	defer retry.Stop()
	defer raise.Stop()
	for {
		if raise.Stop(); w.withheld {
			raise.Reset(withheldBackoffs * w.d.times.Load().BackoffMin)
		} else if w.pendingRise != nil {
			raise.Reset(w.d.times.Load().BackoffMax)
		}
		select {
		case <-w.wake:
		case <-retry.C:
		case <-raise.C:
			if w.withheld {
				w.withheld = false
				w.again()
			} else {
				w.raiseFloor()
			}
		case <-w.d.ctx.Done():
			w.demoteAtEnd()
			return
		}
		for ctx, demotion, promotion := w.take(); demotion != nil || promotion != nil; ctx, demotion, promotion = w.take() {
			if promotion != nil {
				w.tryPromote(ctx, *promotion)
				continue
			}
			err := w.tryDemote(ctx, *demotion)
			if err == nil {
				failures = 0
				continue
			}
			if failures++; ctx.Err() == nil && failures == 1 {
				w.d.cfg.Logger.Error("cannot demote the database; trying again", "error", err)
			}
			if w.retry(*demotion, err) {
				retry.Reset(min(w.d.times.Load().BackoffMax, time.Duration(failures)*w.d.times.Load().BackoffMin))
				break
			}
		}
	}
}

// retry queues a failed Demote again, unless a newer one waits, and fails the Promote that
// waited for it.
func (w *databaseWorker) retry(a machine.Demote, err error) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.demotion != nil {
		return false
	}
	w.demotion = &a
	w.failPromotion(err)
	return true
}

// tryPromote posts exactly one answer, at the latest when a Demote replaces the promotion. It
// returns only when the database has returned, so that calls never overlap.
//
// There is no deadline: a database may have much to replay before it is primary. If it stops
// answering, pollDatabase ends the promotion.
func (w *databaseWorker) tryPromote(ctx context.Context, a machine.Promote) {
	d := w.d
	lineage, err := d.cfg.Cluster.History().Lineage(a.Epoch)
	if err != nil {
		d.post(machine.Failed{Attempt: a.Attempt,
			Reason: fmt.Sprintf("the timeline history has no lineage for epoch %d: %v", a.Epoch, err)})
		return
	}
	w.promoted = true
	answer := make(chan error, 1)
	promotion := Promotion{Epoch: a.Epoch, Guard: d.cfg.Guard, Lineage: lineage, Quorum: a.Quorum,
		Acknowledging: sync.OnceFunc(func() { d.post(machine.Acknowledging{Epoch: a.Epoch}) }),
		Failed:        func(err error) { d.GiveUp(a.Epoch, fmt.Errorf("the database has failed: %w", err)) },
		Restart: func(ctx context.Context) error {
			return d.handovers.interrupt(ctx, handover{why: "a restart of the database", kind: ops.ServerRestart,
				act: func(context.Context) error { return nil }})
		}}
	d.calls.Go(func() {
		for {
			err := d.cfg.Database.Promote(ctx, promotion)
			if !errors.Is(err, ErrStarting) || ctx.Err() != nil {
				answer <- err
				return
			}
			pause(ctx, d.times.Load().BackoffMin)
		}
	})
	select {
	case err = <-answer:
	case <-ctx.Done():
		d.post(machine.Failed{Attempt: a.Attempt,
			Reason: fmt.Sprintf("the database did not finish its promotion: %v", context.Cause(ctx))})
		<-answer //nolint:errcheck // Failed is posted already
		return
	}
	if err != nil {
		d.post(machine.Failed{Attempt: a.Attempt, Reason: "the database refused: " + err.Error()})
		return
	}
	d.post(machine.DatabasePromoted{Attempt: a.Attempt})
}

// tryDemote makes the database a replica.
//
// No promise waits for Demote, because a node whose database hangs there must still vote.
// Following a primary may truncate the WAL, and that must not happen between a promise to a
// later epoch and the use of the position that was read with it (I3). The database ensures
// that: it truncates nothing for an epoch below its fence, and Fence waits for a truncation.
func (w *databaseWorker) tryDemote(ctx context.Context, a machine.Demote) error {
	d := w.d
	ctx, cancel := context.WithTimeout(ctx, d.cfg.Timeouts.Database)
	defer cancel()
	w.pendingRise, w.withheld = nil, false
	demotion := Demotion{Epoch: a.Epoch}
	if a.Primary != protocol.NoNode {
		var err error
		if demotion, err = w.follow(ctx, a); err != nil {
			return err
		}
	}
	if demotion.Primary != protocol.NoNode {
		if err := d.cfg.Inspector.Follow(ctx, demotion); err != nil {
			d.cfg.Logger.Debug("the database does not follow the primary yet", "reason", err)
			demotion, w.withheld = Demotion{Epoch: demotion.Epoch}, true
		}
	}
	w.setDemoting(time.Now())
	defer w.setDemoting(time.Time{})
	defer time.AfterFunc(d.cfg.Timeouts.Database, w.deadline).Stop()
	if err := w.fenceAgain(ctx); err != nil {
		return err
	}
	if err := d.cfg.Database.Demote(ctx, demotion); err != nil {
		return err
	}
	w.promoted = false
	return nil
}

// fenceAgain fences the database if it may have restarted.
func (w *databaseWorker) fenceAgain(ctx context.Context) error {
	w.mu.Lock()
	unfenced := w.unfenced
	w.unfenced = false
	w.mu.Unlock()
	if !unfenced {
		return nil
	}
	err := w.d.cfg.Database.Fence(ctx, w.d.cfg.Floor.Current().Epoch)
	if err != nil {
		w.mu.Lock()
		w.unfenced = true
		w.mu.Unlock()
	}
	return err
}

// follow returns the argument of a Demote that names a primary. The timeline history proves
// that the epoch of the primary was won. So this node promises itself to that epoch too, if
// it did not take part in the ballot. If the floor has risen above a.Epoch while the Demote
// waited, the database is given no primary to follow.
func (w *databaseWorker) follow(ctx context.Context, a machine.Demote) (Demotion, error) {
	d := w.d
	release, err := d.lockPromise(ctx)
	if err != nil {
		return Demotion{}, err
	}
	defer release()
	floor := d.cfg.Floor.Current().Epoch
	if a.Epoch < floor {
		return Demotion{Epoch: floor}, nil
	}
	lineage, err := d.cfg.Cluster.History().Lineage(a.Epoch)
	if err != nil {
		return Demotion{}, fmt.Errorf("lineage of epoch %d: %w", a.Epoch, err)
	}
	if a.Epoch > floor {
		d.cfg.Guard.CloseBelow(a.Epoch, fmt.Errorf("node %d is primary of epoch %d", a.Primary, a.Epoch))
		if _, _, err := d.promiseNow(ctx, a.Epoch, a.Primary); err != nil {
			d.cfg.Logger.Warn("cannot raise the floor to the epoch of the new primary; trying again",
				"epoch", a.Epoch, "error", err)
			w.pendingRise = &a
		}
	}
	return Demotion{Epoch: a.Epoch, Primary: a.Primary, Address: a.Address, Lineage: lineage,
		Established: d.cfg.Cluster.Established() == a.Epoch}, nil
}

// raiseFloor repeats a promise to the epoch of the primary that failed before, on a full disk
// for example. The database follows that primary anyway. But as long as the floor is lower,
// this node could take part in epochs that are over after a restart.
func (w *databaseWorker) raiseFloor() {
	d, a := w.d, *w.pendingRise
	ctx, cancel := context.WithCancelCause(d.ctx)
	defer cancel(nil)
	w.mu.Lock()
	replaced := w.demotion != nil || w.promotion != nil
	w.cancel = cancel
	w.mu.Unlock()
	if replaced {
		return // the waiting call raises the floor itself, or comes back here
	}
	bounded, stop := context.WithTimeout(ctx, d.cfg.Timeouts.Database)
	defer stop()
	_, _, err := d.promise(bounded, a.Epoch, a.Primary)
	switch {
	case err == nil:
		w.pendingRise = nil
		d.cfg.Logger.Info("raised the floor to the epoch of the primary", "epoch", a.Epoch)
	case errors.Is(err, fencing.ErrStaleEpoch): // the floor is higher by now
		w.pendingRise = nil
	case errors.Is(err, fencing.ErrFloorFailed):
		w.pendingRise = nil
		d.cfg.Logger.Error("cannot raise the floor until this node is restarted", "epoch", a.Epoch, "error", err)
	}
}

// demoteAtEnd makes the database a replica when the driver closes.
func (w *databaseWorker) demoteAtEnd() {
	if !w.promoted {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(w.d.ctx), w.d.cfg.Timeouts.Database)
	defer cancel()
	if err := w.d.cfg.Database.Demote(ctx, Demotion{Epoch: w.d.cfg.Floor.Current().Epoch}); err != nil {
		w.d.cfg.Logger.Error("cannot demote the database while closing", "error", err)
	}
}
