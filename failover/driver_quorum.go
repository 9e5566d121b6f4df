package failover

import (
	"context"
	"errors"
	"slices"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/protocol"
)

// drainsForQuorum reports whether the machine must not learn of the voters yet, because it would begin a new epoch
// before the sessions are drained. It starts that drain. The delay is safe, because the next change of the voters or
// of the write set waits until the database has confirmed this one.
func (d *Driver) drainsForQuorum(voters []protocol.NodeID) bool {
	status := d.machine.Status()
	if protocol.Epoch(d.drainedFor.Load()) == status.Epoch ||
		!plannedChange(status, voters, d.cfg.rules().WriteQuorum(d.cfg.Local, voters)) || d.cfg.condition().CannotCommit {
		return false
	}
	if d.resigning.Load() || !d.renewing.CompareAndSwap(false, true) { // a shutdown drains, and ends the epoch
		return true
	}
	d.calls.Go(func() {
		defer d.renewing.Store(false)
		err := d.handovers.inTurn(d.ctx, func(ctx context.Context, epoch protocol.Epoch) error {
			if epoch != status.Epoch {
				return errPrimacyEnded
			}
			return d.handovers.carryOut(ctx, handover{epoch: epoch, why: "a change of the write quorum", inevitable: true,
				act: func(ctx context.Context) error { return d.beginEpoch(ctx, epoch) }})
		})
		// After any other error, the next poll begins the epoch without a drain.
		if !errors.Is(err, ErrBusy) && !errors.Is(err, errShuttingDown) {
			d.drainedFor.Store(uint64(status.Epoch))
		}
	})
	return true
}

// plannedChange reports whether a primary needs a new epoch for other voters or for more copies, and can commit
// meanwhile. A write set that loses a node is no planned change, because commits wait for that node.
func plannedChange(status machine.Status, voters []protocol.NodeID, next protocol.WriteQuorum) bool {
	old := status.ConfirmedBy
	lacks := func(in, of []protocol.NodeID) bool {
		return slices.ContainsFunc(of, func(id protocol.NodeID) bool { return !slices.Contains(in, id) })
	}
	switch {
	case status.Confirmed == nil:
		return false
	case !slices.Equal(voters, status.Confirmed):
		return true
	case next.Copies < old.Copies || lacks(next.Nodes, old.Nodes):
		return false
	}
	return next.Copies > old.Copies || lacks(old.Nodes, next.Nodes)
}

// beginEpoch lets the machine act on the committed voters, and waits until it has ended the primacy of epoch.
func (d *Driver) beginEpoch(ctx context.Context, epoch protocol.Epoch) error {
	d.drainedFor.Store(uint64(epoch))
	d.post(machine.VotersCommitted{Voters: d.cfg.Raft.CommittedVoters()})
	ctx, cancel := context.WithTimeout(ctx, d.times.Load().BallotTimeout) // the change may have been taken back
	defer cancel()
	if !d.board.await(ctx, func(s DriverStatus) bool { return !s.primaryOf(epoch) }) {
		return context.Cause(ctx)
	}
	return nil
}
