package core

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/protocol"
)

// distance returns that of the farthest of some nodes, and without arguments that of the farthest of all.
func (e *env) distance(nodes ...protocol.NodeID) pace.Distance {
	return pace.Trips(e.cfg.Meter.Trip).To(nodes...)
}

// distanceOf returns that of the nearest nodes that make a write quorum with this one.
func (e *env) distanceOf(q protocol.WriteQuorum) pace.Distance {
	all := []pace.Distance{pace.Near}
	for _, id := range q.Nodes {
		if id != e.cfg.Local {
			all = append(all, e.distance(id))
		}
	}
	slices.Sort(all)
	return all[min(max(q.Copies, 1), len(all))-1]
}

// glance returns the wait for nodes that answer from memory and may have to be dialed, while a caller waits.
func (e *env) glance(nodes ...protocol.NodeID) time.Duration {
	return e.distance(nodes...).Extend(pace.Near.Echo())
}

// order is an operator's switchover. The reports tell the successor of it, which then stays although it may be far.
type order struct {
	Epoch protocol.Epoch  `json:"epoch"` // that it ends
	To    protocol.NodeID `json:"to"`    // NoNode: the node that the primary has chosen
}

// obey is start for an operator.
func (h *Handovers) obey(ctx context.Context, to protocol.NodeID) error {
	if err := h.mayStart(ops.Switchover); err != nil {
		return err
	}
	s, before := h.driver.Status(), h.ordered.load()
	if s.Role != protocol.RolePrimary {
		return h.start(ctx, to)
	}
	h.ordered.store(order{s.Epoch, to})
	err := h.start(ctx, to)
	switch {
	case err == nil:
	case h.driver.Status().Role == protocol.RolePrimary:
		h.ordered.store(before) // that of a switchover that is under way, if this one was refused for it
	case to == protocol.NoNode: // an election has chosen the successor, or will
		h.ordered.store(order{s.Epoch, h.cfg.Local})
	}
	return err
}

// chosen reports whether this node has become primary by an operator's switchover, and no other node has been since.
// The caller holds mu.
func (r *Reports) chosen(history protocol.History) bool {
	for _, fork := range slices.Backward(history) {
		if fork.NodeID == r.cfg.Local {
			continue
		}
		if other := r.others[fork.NodeID]; other != nil && other.Ordered.Epoch == fork.Epoch {
			r.obeyed = other.Ordered // that node forgets it when it restarts
		}
		return r.obeyed == order{fork.Epoch, r.cfg.Local} || r.obeyed == order{fork.Epoch, protocol.NoNode}
	}
	return false
}

// Distances returns the round trips between all nodes, as each has last reported them. A node that has fallen silent
// keeps its values, because it will probably return to the same place.
func (r *Reports) Distances() plan.Distances {
	all := plan.Distances{r.cfg.Local: r.cfg.Meter.Paths()}
	r.mu.Lock()
	for id, other := range r.others {
		all[id] = other.RoundTrips
	}
	r.mu.Unlock()
	maps.DeleteFunc(all, func(id protocol.NodeID, _ map[protocol.NodeID]time.Duration) bool {
		return id != r.cfg.Local && r.roster.removed(id)
	})
	return all
}
