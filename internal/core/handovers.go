package core

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// priorityInterval is the time between two comparisons of priorities.
	priorityInterval = time.Second
	// resignTimeout bounds how long Close waits for another node to take over.
	resignTimeout = 3 * time.Second
	// commitCheckInterval is the time between two checks whether the primary can commit.
	commitCheckInterval = 500 * time.Millisecond
)

// Handovers starts every handover that a node asks of its driver: for an operator, for a change of the timing, for a
// higher priority, for a primary that cannot commit, and at the shutdown. The driver itself vacates a primary in
// maintenance, also without a Node.
type Handovers struct {
	*env
	roster  *Roster
	reports *Reports
}

// start hands the primacy of this node over. While another handover runs, the error is failover.ErrBusy.
func (h *Handovers) start(ctx context.Context, to protocol.NodeID) error {
	return h.driver.Switchover(ctx, to)
}

// Switchover hands the primacy to another node, NoNode for the best replica. It may be
// called on any node. ha.Node.Switchover has the whole contract.
func (h *Handovers) Switchover(ctx context.Context, to protocol.NodeID) error {
	return h.leader.do(ctx, request{
		what: "switchover",
		here: func(ctx context.Context) error { return h.start(ctx, to) },
		forward: protocol.ForwardRequest{Kind: protocol.ForwardSwitchover,
			Payload: binary.LittleEndian.AppendUint64(nil, uint64(to))},
	})
}

// followPriorities hands over when plan.Preference says so.
func (h *Handovers) followPriorities() {
	for preference := new(plan.Preference); pause(h.life, priorityInterval); {
		priorities := map[protocol.NodeID]int{h.cfg.Local: h.cfg.Priority}
		for _, id := range h.health.Reachable() {
			if h.reports.Obstacle(id) == "" {
				priorities[id] = h.roster.Priority(id)
			}
		}
		if to := preference.Next(h.view(), priorities); to != protocol.NoNode {
			h.cfg.Logger.Info("handing over to a node with a higher priority", "to", to)
			err := h.start(h.life, to)
			if preference.Done(time.Now(), err == nil); err != nil && h.life.Err() == nil {
				h.cfg.Logger.Warn("not handed over to the node with a higher priority", "to", to, "error", err)
			}
		}
	}
}

// watchCommits gives up the primacy when plan.Resignation says so.
func (h *Handovers) watchCommits() {
	for resignation := new(plan.Resignation); pause(h.life, commitCheckInterval); {
		v, db := h.view(), h.reports.Condition()
		if db == nil {
			return
		}
		p := plan.Prospects{CannotCommit: db.CannotCommit && db.Fault != "", Resignations: h.reports.resignations(),
			Patience: h.times.Load().StepDown}
		for _, id := range h.health.Reachable() {
			if other, known := h.reports.Of(id); id != v.Local && known && other.Obstacle == "" {
				p.Ready = append(p.Ready, id)
			}
		}
		if resignation.Due(v, p) {
			h.cfg.Logger.Warn("this primary cannot commit, and resigns", "reason", db.Fault, "ready", p.Ready)
			h.reports.noteResignation()
			h.driver.GiveUp(v.Epoch, errors.New("it cannot commit, and another node is ready: "+db.Fault))
		}
	}
}

func (h *Handovers) resign() {
	ctx, cancel := context.WithTimeout(context.Background(), resignTimeout)
	defer cancel()
	h.driver.Resign(ctx)
}
