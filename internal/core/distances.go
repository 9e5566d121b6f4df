package core

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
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

// obey is start for an operator. The reports tell the successor so, which then stays although it may be far.
func (h *Handovers) obey(ctx context.Context, to protocol.NodeID) error {
	s := h.driver.Status()
	if s.Role != protocol.RolePrimary {
		return h.start(ctx, to)
	}
	before := h.ordered.Swap(uint64(s.Epoch))
	err := h.start(ctx, to)
	if now := h.driver.Status(); err != nil && now.Role == protocol.RolePrimary {
		h.ordered.Store(before) // that of a switchover that is under way, if this one was refused for it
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
		if other := r.others[fork.NodeID]; other != nil && other.Ordered == fork.Epoch {
			r.chosenAfter = fork.Epoch // that node forgets it when it restarts
		}
		return r.chosenAfter == fork.Epoch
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
