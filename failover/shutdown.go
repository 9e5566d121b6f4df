package failover

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Resign prepares a clean shutdown. It hands the primacy to the best replica, then
// leadership to another voter, and this node takes neither again. It does as much as ctx
// allows and returns no error, because the other nodes detect the rest by themselves.
//
// Resign does not wait for nodes that cannot take over. When the whole cluster shuts down, the
// last nodes have no successor. While failover is paused, the primacy is reserved for the
// return of this node.
//
// Sessions are drained first, also if there is no successor.
func (d *Driver) Resign(ctx context.Context) {
	d.resigning.Store(true)
	d.handovers.leave()
	ctx, cancel := within(ctx, d.ctx)
	defer cancel()
	limit := time.AfterFunc(math.MaxInt64, cancel)
	defer limit.Stop()
	stopped := sync.OnceFunc(func() {
		if d.cfg.Timeouts.Resign > 0 {
			limit.Reset(d.times.far().Resign)
		}
	})
	d.handovers.endSessions(ctx, stopped)
	stopped()
	d.cfg.Guard.CloseBelow(math.MaxUint64, errShuttingDown)
	d.post(machine.ShuttingDown{})
	if d.Status().Leading && d.handovers.anotherStays(ctx) {
		ctx, stop := d.handovers.whileAnotherStays(ctx)
		defer stop()
		d.board.await(ctx, func(s DriverStatus) bool { return !s.Leading })
	}
}

// Leave ends the part that this node takes in the cluster, at once and for good. Use it when the
// cluster has removed this node, so that handing over is not its task. The database is fenced, so that it takes no
// more WAL from the last primary that it knows.
func (d *Driver) Leave(reason error) {
	d.resigning.Store(true)
	d.cfg.Guard.CloseBelow(math.MaxUint64, reason)
	d.post(machine.ShuttingDown{})
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed != nil { // a WaitGroup panics if it grows from zero during Wait
		return
	}
	d.calls.Go(func() {
		ctx, cancel := context.WithTimeout(d.ctx, d.cfg.Timeouts.Database)
		defer cancel()
		next := max(d.cfg.Floor.Current().Epoch, d.Status().Epoch) + 1
		if err := d.cfg.Database.Fence(ctx, next); err != nil && d.ctx.Err() == nil {
			d.cfg.Logger.Warn("the database may still follow the primary: stop this node", "error", err)
		}
	})
}

// GiveUp ends the primacy of epoch, as Promotion.Failed does. This node offers leadership to another one, and
// begins a cool-down. GiveUp does not block.
func (d *Driver) GiveUp(epoch protocol.Epoch, reason error) {
	d.cfg.Guard.CloseBelow(epoch+1, reason)
	d.post(machine.DatabaseFailed{Epoch: epoch, Reason: reason.Error()})
}

// endSessions drains a primary that shuts down, and hands over if it can. It calls stopped when writes have stopped.
func (s *handovers) endSessions(ctx context.Context, stopped func()) {
	if s.settled(ctx).Role != protocol.RolePrimary {
		return
	}
	select {
	case s.turn <- struct{}{}: // another handover gives up its preparation, or else finishes
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return
	}
	err := s.asPrimary(ctx, func(ctx context.Context, epoch protocol.Epoch) error {
		tried := false
		if s.cfg.Cluster.Rules().Paused {
			s.cfg.Logger.Info("failover is paused: this node keeps the primacy for its return")
		} else {
			ctx, stop := s.whileAnotherStays(ctx)
			to, err := s.surveyor.target(ctx, protocol.NoNode)
			if to != protocol.NoNode { // ready or not, because this node cannot serve on
				err = s.switchTo(ctx, handover{epoch: epoch, to: to, inevitable: true, final: true},
					func() { tried = true; stopped() })
			}
			if stop(); err != nil && !errors.Is(err, ErrNotPrimary) {
				s.cfg.Logger.Warn("shutting down without a switchover; the other nodes fail over by themselves", "error", err)
			}
		}
		if tried || s.cfg.Guard.Check(epoch) != nil { // without a lease, no transaction could end
			return nil
		}
		return s.carryOut(ctx, handover{epoch: epoch, why: "the shutdown", inevitable: true, final: true,
			act: func(context.Context) error { s.cfg.Guard.CloseBelow(math.MaxUint64, errShuttingDown); return nil }})
	})
	if err != nil && !errors.Is(err, ErrNotPrimary) {
		s.cfg.Logger.Warn("shutting down without a drain", "error", err)
	}
}

// whileAnotherStays returns a context that also ends when all other nodes shut down too.
func (s *handovers) whileAnotherStays(ctx context.Context) (_ context.Context, stop func()) {
	return cancelAfter(ctx, errors.New("all other nodes are shutting down too"), func(ctx context.Context) {
		pollUntil(ctx, func() bool { return !s.anotherStays(ctx) })
	})
}

// anotherStays reports whether another voter answers and is not shutting down. It waits for no second one.
func (s *handovers) anotherStays(ctx context.Context) bool {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	answered := errors.New("another voter has answered")
	var asked sync.WaitGroup
	for _, id := range s.cfg.otherVoters() {
		asked.Go(func() {
			if _, err := s.surveyor.positionOf(ctx, id); err == nil {
				cancel(answered)
			}
		})
	}
	asked.Wait()
	return errors.Is(context.Cause(ctx), answered)
}
