package core

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/protocol"
)

// resignTimeout bounds how long Close prepares a handover, and how long it waits for another node to take over.
const resignTimeout = 3 * time.Second

// Handovers starts every handover that a node asks of its driver: for an operator, for a change of the timing, for a
// major upgrade, and at the shutdown. The driver itself starts those that its planner decides, and drains for a new
// write quorum.
type Handovers struct{ *env }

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
		ctx, cancel = context.WithTimeout(ctx, h.distance().Work()+drain+drain/3)
		defer cancel()
	}
	if h.mayStart(ops.Switchover) != nil { // the leader asks too, but its refusal would arrive as a plain error
		_, err := h.leader.latest(ctx)
		if err = cmp.Or(err, h.mayStart(ops.Switchover)); err != nil {
			return err
		}
	}
	return h.leader.do(ctx, request{
		what: "switchover",
		here: func(ctx context.Context) error { return h.obey(ctx, to) },
		forward: protocol.ForwardRequest{Kind: protocol.ForwardSwitchover,
			Payload: binary.LittleEndian.AppendUint64(nil, uint64(to))},
	})
}

func (h *Handovers) resign() { h.driver.Resign(context.Background()) }

// giveUp ends the primacy of this node in an epoch, without a successor.
func (h *Handovers) giveUp(epoch protocol.Epoch, why error) { h.driver.GiveUp(epoch, why) }

// afterDrain is like interrupt, but act does not run without a drain.
func (h *Handovers) afterDrain(ctx context.Context, why string, act func(context.Context) error) error {
	return h.driver.Interrupt(ctx, why, act)
}

// interrupt runs act, which ends the primacy of this node, after a drain. act also runs if there can be no drain,
// unless another handover is in progress or ctx has ended.
func (h *Handovers) interrupt(ctx context.Context, why string, act func(context.Context) error) error {
	ran := false
	err := h.afterDrain(ctx, why, func(ctx context.Context) error {
		ran = true
		return act(ctx)
	})
	if ran || errors.Is(err, failover.ErrBusy) || ctx.Err() != nil {
		return err
	}
	return act(ctx)
}
