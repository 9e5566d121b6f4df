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
// ctx has left, or for Timeouts.Handover if ctx has no deadline.
//
// Next it holds back new writes, if the database can do that, and waits until the target has all
// earlier ones. Then it closes the guard for good in this epoch and transfers leadership. An
// error before the guard closes means that nothing has changed, and writes continue. After
// that, an error means that another node becomes primary instead, or this one again in a new
// epoch.
//
// The error is a *NotPrimaryError, ErrBusy, ErrClosed, ErrNoSuccessor with the cause, or the reason
// why the target could not take over.
func (d *Driver) Switchover(ctx context.Context, to protocol.NodeID) error {
	patience := d.cfg.Timeouts.Handover
	if deadline, has := ctx.Deadline(); has {
		left := time.Until(deadline)
		patience = left - min(left/4, d.cfg.Timeouts.Handover) // the rest is for the handover, or for the refusal
	}
	var unready unreadyError
	for end := time.Now().Add(patience); ; {
		err, waited := d.trySwitchover(ctx, to), unready != ""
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
// that is not ready too, because it cannot serve on.
func (d *Driver) trySwitchover(ctx context.Context, to protocol.NodeID) error {
	select {
	case d.switching <- struct{}{}:
		defer func() { <-d.switching }()
	default:
		return ErrBusy
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(d.ctx, func() { cancel(ErrClosed) })()

	status := d.Status()
	if status.Role != protocol.RolePrimary {
		return &NotPrimaryError{Primary: status.Primary, Address: status.PrimaryAddress}
	}
	to, err := d.target(ctx, to)
	if err != nil && (to == protocol.NoNode || !d.resigning.Load()) {
		return err
	}
	d.record(machine.Event{Name: machine.EventSwitchoverStarted, Epoch: status.Epoch, Node: to, At: time.Now(),
		Detail: fmt.Sprintf("handing over to node %d", to)})
	if err := d.handOver(ctx, status.Epoch, to); err != nil {
		d.record(machine.Event{Name: machine.EventSwitchoverFailed, Epoch: status.Epoch, Node: to, At: time.Now(),
			Detail: "not handed over: " + err.Error()})
		return err
	}
	return nil
}

func (d *Driver) handOver(ctx context.Context, epoch protocol.Epoch, to protocol.NodeID) error {
	if d.cfg.Cluster.Rules().Paused { // a pause stops automatic failovers, not this one
		if err := d.cfg.Raft.CommitPermit(ctx, machine.Permit{Node: to, After: epoch, Lossless: true}); err != nil {
			return fmt.Errorf("permit the switchover while failover is paused: %w", err)
		}
	}
	if err := d.awaitFollower(ctx, to); err != nil {
		return err
	}
	if !d.resigning.Load() { // the change to this timeline may have restarted its database
		if _, err := d.target(ctx, to); err != nil {
			return err
		}
	}
	if err := d.catchUp(ctx, epoch, to); err != nil {
		return err
	}
	d.cfg.Guard.CloseBelow(epoch+1, fmt.Errorf("handing over to node %d", to)) // the point of no return
	d.post(machine.HandOver{Epoch: epoch, To: to})
	return d.awaitSuccessor(ctx, epoch, to)
}

// awaitFollower waits until the target has a record of the present timeline. Soon after a failover, its
// database may still be changing to it, which can take seconds. Writes continue meanwhile.
func (d *Driver) awaitFollower(ctx context.Context, to protocol.NodeID) error {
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

// catchUp holds back writes and waits until the target has all earlier ones. If it fails,
// writes continue. It gives up when the target has made no progress for a whole ballot timeout.
func (d *Driver) catchUp(ctx context.Context, epoch protocol.Epoch, to protocol.NodeID) (err error) {
	ctx, cancel := context.WithTimeout(ctx, d.cfg.Timeouts.Handover)
	defer cancel()
	if stopper, can := d.cfg.Database.(WriteStopper); can {
		defer func() {
			if err != nil {
				stopper.ResumeWrites()
			}
		}()
		if err := stopper.StopWrites(ctx); err != nil {
			return fmt.Errorf("hold back writes: %w", err)
		}
	}
	own, err := d.readPosition(ctx)
	if err != nil {
		return err
	}
	last, advanced := protocol.Position{}, time.Now()
	for {
		position, err := d.positionOf(ctx, to)
		if err == nil && position.Compare(own) >= 0 {
			return d.cfg.Guard.Wait(ctx, epoch) // fails if another epoch has begun meanwhile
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
