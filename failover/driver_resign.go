package failover

import (
	"context"
	"errors"
	"math"
	"slices"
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
	d.leave()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	limit := time.AfterFunc(math.MaxInt64, cancel)
	defer limit.Stop()
	stopped := sync.OnceFunc(func() {
		if d.cfg.Timeouts.Resign > 0 {
			limit.Reset(d.cfg.Timeouts.Resign)
		}
	})
	d.endSessions(ctx, stopped)
	stopped()
	d.cfg.Guard.CloseBelow(math.MaxUint64, errShuttingDown)
	d.post(machine.ShuttingDown{})
	poll := time.NewTicker(resignPoll)
	defer poll.Stop()
	for {
		status, changed := d.watch()
		if !status.Leading || !d.anotherStays(ctx) {
			return
		}
		select {
		case <-changed:
		case <-poll.C:
		case <-ctx.Done():
			return
		case <-d.ctx.Done():
			return
		}
	}
}

// Leave ends the part that this node takes in the cluster, at once and for good. Use it when the
// cluster has removed this node, so that handing over is not its task. The database is fenced, so that it takes no
// more WAL from the last primary that it knows.
func (d *Driver) Leave(reason error) {
	d.resigning.Store(true)
	d.cfg.Guard.CloseBelow(math.MaxUint64, reason)
	d.post(machine.ShuttingDown{})
	d.spawn(func() {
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
func (d *Driver) GiveUp(epoch protocol.Epoch, reason error) { d.databaseFailed(epoch, reason) }

// resignPoll is the interval at which a node that shuts down checks for a successor.
const resignPoll = 100 * time.Millisecond

// endSessions drains a primary that shuts down, and hands over if it can. It calls stopped when writes have stopped.
func (d *Driver) endSessions(ctx context.Context, stopped func()) {
	if d.Status().Role != protocol.RolePrimary {
		return
	}
	select {
	case d.switching <- struct{}{}: // another handover gives up its preparation, or else finishes
		defer func() { <-d.switching }()
	case <-ctx.Done():
		return
	}
	err := d.asPrimary(ctx, func(ctx context.Context, epoch protocol.Epoch) error {
		h, tried := handover{epoch: epoch, why: "the shutdown", inevitable: true, final: true}, false
		if d.cfg.Cluster.Rules().Paused {
			d.cfg.Logger.Info("failover is paused: this node keeps the primacy for its return")
		} else {
			d.handOverBeforeShutdown(ctx, h, func() { tried = true; stopped() })
		}
		if tried || d.cfg.Guard.Check(epoch) != nil { // without a lease, no transaction could end
			return nil
		}
		h.act = func(context.Context) error {
			d.cfg.Guard.CloseBelow(math.MaxUint64, errShuttingDown)
			return nil
		}
		return d.carryOut(ctx, h)
	})
	if err != nil && !errors.Is(err, ErrNotPrimary) {
		d.cfg.Logger.Warn("shutting down without a drain", "error", err)
	}
}

func (d *Driver) handOverBeforeShutdown(ctx context.Context, h handover, stopped func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		d.cancelWithoutSuccessor(ctx, cancel)
	}()
	err := d.trySwitchover(ctx, h, stopped)
	cancel(nil)
	<-watched
	if err != nil && !errors.Is(err, ErrNotPrimary) {
		d.cfg.Logger.Warn("shutting down without a switchover; the other nodes fail over by themselves", "error", err)
	}
}

// cancelWithoutSuccessor cancels a switchover when all other nodes shut down too.
func (d *Driver) cancelWithoutSuccessor(ctx context.Context, cancel context.CancelCauseFunc) {
	poll := time.NewTicker(resignPoll)
	defer poll.Stop()
	for {
		select {
		case <-poll.C:
			if !d.anotherStays(ctx) {
				cancel(errors.New("all other nodes are shutting down too"))
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// anotherStays reports whether another voter answers and is not shutting down.
func (d *Driver) anotherStays(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, d.times.Load().BallotTimeout)
	defer cancel()
	others := slices.DeleteFunc(slices.Clone(d.cfg.Raft.Voters()),
		func(id protocol.NodeID) bool { return id == d.cfg.Local })
	answers := make(chan error, len(others))
	for _, id := range others {
		d.spawn(func() {
			_, err := d.positionOf(ctx, id)
			answers <- err
		})
	}
	for range others {
		if <-answers == nil {
			return true
		}
	}
	return false
}
