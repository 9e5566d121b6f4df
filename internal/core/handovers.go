package core

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/protocol"
)

// resignTimeout bounds how long Close prepares a handover, and how long it waits for another node to take over.
const resignTimeout = 3 * time.Second

// Handovers starts every handover that a node asks of its driver: for an operator, for a change of the timing, for a
// major upgrade, and at the shutdown. The driver itself starts those that its planner decides, and drains for a new
// write quorum.
type Handovers struct {
	local      protocol.NodeID
	cfg        *Config
	driver     *failover.Driver
	calls      *peers.Caller
	leader     *route.Router
	ordered    *upkeep.Shared[peers.Switchover]
	operations *operations
}

// start hands the primacy of this node over. While another handover runs, the error is failover.ErrBusy.
func (h *Handovers) start(ctx context.Context, to protocol.NodeID) error {
	return h.driver.Switchover(ctx, to)
}

// Switchover hands the primacy to another node, NoNode for the best replica. It may be
// called on any node. ha.Node.Switchover has the whole contract.
func (h *Handovers) Switchover(ctx context.Context, to protocol.NodeID) error {
	if _, has := ctx.Deadline(); !has {
		var cancel context.CancelFunc
		drain := cmp.Or(h.cfg.DrainTimeout, failover.DefaultDrainTimeout)
		// The driver keeps up to a quarter of the time for the switch.
		ctx, cancel = context.WithTimeout(ctx, h.calls.Distance().Work()+drain+drain/3)
		defer cancel()
	}
	if h.operations.mayStart(ops.Switchover) != nil { // the leader asks too, but its refusal would arrive as a plain error
		_, err := h.leader.Latest(ctx)
		if err = cmp.Or(err, h.operations.mayStart(ops.Switchover)); err != nil {
			return err
		}
	}
	if dry.Run(ctx) {
		return h.rehearse(ctx, to)
	}
	return h.leader.Do(ctx, route.Request{
		What: "switchover",
		Here: func(ctx context.Context) error { return h.obey(ctx, to) },
		Forward: protocol.ForwardRequest{Kind: protocol.ForwardSwitchover,
			Payload: binary.LittleEndian.AppendUint64(nil, uint64(to))},
	})
}

// rehearse is the dry run of a switchover. The driver of any node can do that.
func (h *Handovers) rehearse(ctx context.Context, to protocol.NodeID) error {
	_, err := h.leader.Latest(ctx)
	if err = cmp.Or(err, h.operations.mayStart(ops.Switchover)); err != nil {
		return err
	}
	status := h.driver.Status()
	busy := status.Handover != ""
	if status.Primary != h.local && status.Primary != protocol.NoNode {
		primary, _ := peers.AskIntroduction(ctx, h.calls, status.Primary) // it has just answered the read
		busy = primary.Readiness != nil && primary.Readiness.Handover != ""
	}
	if err = failover.ErrBusy; !busy {
		err = h.start(ctx, to)
	}
	if err != nil {
		return fmt.Errorf("switchover: %w", err)
	}
	return nil
}

func (h *Handovers) resign() { h.driver.Resign(context.Background()) }

// giveUp ends the primacy of this node in an epoch, without a successor.
func (h *Handovers) giveUp(epoch protocol.Epoch, why error) { h.driver.GiveUp(epoch, why) }

// housekeep hands over if no client and no operation is in the way. Otherwise the error is ops.ErrPostponed.
func (h *Handovers) housekeep(ctx context.Context, k ops.Housekeeping) error {
	return h.driver.Housekeep(ctx, k, nil)
}

// afterDrain runs act after a drain, and not without one.
func (h *Handovers) afterDrain(ctx context.Context, why string, act func(context.Context) error) error {
	return h.driver.Interrupt(ctx, why, act)
}

// interrupt runs act, which ends the primacy of this node, after a drain. act also runs if there can be no drain,
// unless another handover is in progress, this one is postponed, or ctx has ended.
func (h *Handovers) interrupt(ctx context.Context, k ops.Housekeeping, act func(context.Context) error) error {
	ran := false
	err := h.driver.Housekeep(ctx, k, func(ctx context.Context) error {
		ran = true
		return act(ctx)
	})
	if ran || errors.Is(err, ops.ErrPostponed) || errors.Is(err, failover.ErrBusy) || ctx.Err() != nil {
		return err
	}
	return act(ctx)
}

// obey is start for an operator.
func (h *Handovers) obey(ctx context.Context, to protocol.NodeID) error {
	if err := h.operations.mayStart(ops.Switchover); err != nil {
		return err
	}
	s, before := h.driver.Status(), h.ordered.Load()
	if s.Role != protocol.RolePrimary {
		return h.start(ctx, to)
	}
	h.ordered.Store(peers.Switchover{Epoch: s.Epoch, To: to})
	h.operations.switchovers.Add(1)
	defer h.operations.switchovers.Add(-1)
	err := h.start(ctx, to)
	switch {
	case err == nil:
	case h.driver.Status().Role == protocol.RolePrimary:
		h.ordered.Store(before) // that of a switchover that is under way, if this one was refused for it
	case to == protocol.NoNode: // an election has chosen the successor, or will
		h.ordered.Store(peers.Switchover{Epoch: s.Epoch, To: h.local})
	}
	return err
}
