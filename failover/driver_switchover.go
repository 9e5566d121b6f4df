package failover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Switchover hands the primacy of this node to another one, or to the ready replica with the
// best position if to is NoNode. It returns nil when that node is primary.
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
// The error is a *NotPrimaryError, ErrBusy, ErrClosed, ErrNoSuccessor with the cause, or the reason
// why the target could not take over.
func (d *Driver) Switchover(ctx context.Context, to protocol.NodeID) error {
	var unready unreadyError
	for end := time.Now().Add(d.share(ctx, d.cfg.Timeouts.Handover)); ; {
		waited := unready != ""
		err := d.inTurn(ctx, func(ctx context.Context, epoch protocol.Epoch) error {
			return d.trySwitchover(ctx, handover{epoch: epoch, to: to}, func() {})
		})
		if !errors.As(err, &unready) || time.Until(end) < readinessPoll {
			return err
		}
		if !waited {
			d.cfg.Logger.Info("the switchover waits for a ready node", "reason", err)
		}
		select {
		case <-time.After(readinessPoll):
		case <-ctx.Done():
			return err
		case <-d.ctx.Done():
			return ErrClosed
		}
	}
}

// readinessPoll is the interval at which a switchover asks a target that is not ready.
const readinessPoll = 100 * time.Millisecond

// trySwitchover is Switchover without the wait for a ready target. A node that shuts down hands over to one
// that is not ready too, because it cannot serve on. It calls stopped when the database has stopped its writes.
func (d *Driver) trySwitchover(ctx context.Context, h handover, stopped func()) error {
	to, err := d.target(ctx, h.to)
	if err != nil && (to == protocol.NoNode || !h.final) {
		return err
	}
	d.record(machine.Event{Name: machine.EventSwitchoverStarted, Epoch: h.epoch, Node: to, At: time.Now(),
		Detail: fmt.Sprintf("handing over to node %d", to)})
	h.to, h.why = to, fmt.Sprintf("the switchover to node %d", to)
	h.ready = func(ctx context.Context) error { return d.awaitFollower(ctx, h) }
	h.check = func(ctx context.Context) error { return d.checkTarget(ctx, h) }
	h.act = func(ctx context.Context) error {
		stopped()
		return d.handOver(ctx, h.epoch, to)
	}
	if err = d.carryOut(ctx, h); err == nil {
		err = d.awaitSuccessor(ctx, h.epoch, to)
	}
	if err != nil {
		d.record(machine.Event{Name: machine.EventSwitchoverFailed, Epoch: h.epoch, Node: to, At: time.Now(),
			Detail: "not handed over: " + err.Error()})
	}
	return err
}

// checkTarget asks the target again, because much can happen during a preparation or a drain.
func (d *Driver) checkTarget(ctx context.Context, h handover) error {
	if !h.final {
		if _, err := d.target(ctx, h.to); err != nil {
			return err
		}
	}
	permit := machine.Permit{Node: h.to, After: h.epoch, Lossless: true}
	if rules := d.cfg.Cluster.Rules(); rules.Paused && rules.Permit != permit { // a pause stops only automatic failovers
		if err := d.cfg.Raft.CommitPermit(ctx, permit); err != nil {
			return fmt.Errorf("permit the switchover while failover is paused: %w", err)
		}
	}
	return nil
}

// handOver waits until the target has all writes, and offers it the primacy.
func (d *Driver) handOver(ctx context.Context, epoch protocol.Epoch, to protocol.NodeID) error {
	ctx, cancel := context.WithTimeout(ctx, d.cfg.Timeouts.Handover)
	defer cancel()
	if err := d.catchUp(ctx, to); err != nil {
		return err
	}
	if err := d.cfg.Guard.Wait(ctx, epoch); err != nil { // another epoch has begun meanwhile
		return err
	}
	d.cfg.Guard.CloseBelow(epoch+1, fmt.Errorf("handing over to node %d", to)) // the point of no return
	d.post(machine.HandOver{Epoch: epoch, To: to})
	return nil
}

// awaitFollower waits until the target has what this node has written so far, while writes continue. So no session ends
// for a target that receives nothing. Soon after a failover, its database may still be changing to the present
// timeline, which can take seconds. A node that shuts down waits only for that.
func (d *Driver) awaitFollower(ctx context.Context, h handover) error {
	d.reportProgress(h, fmt.Sprintf("preparing: node %d catches up", h.to))
	if err := d.awaitTimeline(ctx, h.to); err != nil || h.final || d.cannotCommit() {
		return err
	}
	return d.catchUp(ctx, h.to)
}

// awaitTimeline waits until the target has a record of the present timeline.
func (d *Driver) awaitTimeline(ctx context.Context, to protocol.NodeID) error {
	ctx, cancel := context.WithTimeout(ctx, d.cfg.Timeouts.Handover)
	defer cancel()
	for {
		own, err := d.readPosition(ctx)
		if err != nil {
			return err
		}
		position, err := d.positionOf(ctx, to)
		if err == nil && position.Timeline >= own.Timeline {
			return nil
		}
		select {
		case <-time.After(d.times.Load().poll):
		case <-ctx.Done():
			return errors.Join(fmt.Errorf("node %d does not follow this node yet: it is at %v, this node at %v: try again later",
				to, position, own), err)
		}
	}
}

// catchUpPoll is the highest interval at which catchUp reads the target's position, because
// clients are waiting.
const catchUpPoll = 2 * time.Millisecond

// catchUp waits until the target has all that this node has now. It gives up when the target has made no progress
// for a whole ballot timeout.
func (d *Driver) catchUp(ctx context.Context, to protocol.NodeID) error {
	own, err := d.readPosition(ctx)
	if err != nil {
		return err
	}
	last, advanced := protocol.Position{}, time.Now()
	for {
		position, err := d.positionOf(ctx, to)
		if err == nil && position.Compare(own) >= 0 {
			return nil
		}
		if err == nil && position.Compare(last) > 0 {
			last, advanced = position, time.Now()
		}
		behind := func(why error) error {
			return fmt.Errorf("node %d did not catch up in time: it is at %v, this node at %v: %w", to, last, own, why)
		}
		if patience := d.times.Load().BallotTimeout; time.Since(advanced) >= patience {
			return behind(cmp.Or(err, fmt.Errorf("no progress for %v", patience)))
		}
		select {
		case <-time.After(min(d.times.Load().poll, catchUpPoll)):
		case <-ctx.Done():
			return behind(context.Cause(ctx))
		}
	}
}

// awaitSuccessor waits until a node has completed its promotion in a later epoch. An entry in
// the timeline history is not enough, because the database of that node may still refuse.
func (d *Driver) awaitSuccessor(ctx context.Context, epoch protocol.Epoch, to protocol.NodeID) error {
	ctx, cancel := context.WithTimeout(ctx, d.cfg.Timeouts.Handover)
	defer cancel()
	for {
		status, changed := d.watch()
		d.mu.Lock()
		promoted := d.promoted
		d.mu.Unlock()
		if status.Role == protocol.RolePrimary && status.Epoch > max(epoch, promoted.Epoch) {
			promoted = machine.EpochSeen{Epoch: status.Epoch, Node: d.cfg.Local}
		}
		if promoted.Epoch > epoch {
			if promoted.Node == to {
				return nil
			}
			return fmt.Errorf("node %d became primary in epoch %d instead of node %d", promoted.Node, promoted.Epoch, to)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("node %d was offered the primacy and has not become primary yet: %w", to, context.Cause(ctx))
		}
	}
}
