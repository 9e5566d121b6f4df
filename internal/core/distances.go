package core

import (
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

// distance returns that of the farthest of some nodes, and without arguments that of the farthest of all.
func (e *env) distance(nodes ...protocol.NodeID) pace.Distance {
	return pace.Trips(e.cfg.Meter.Trip).To(nodes...)
}

// Distances returns the round trips between all nodes, as each has last reported them. A node that has fallen silent
// keeps its values, because it will probably return to the same place.
func (r *Reports) Distances() plan.Distances {
	all := plan.Distances{r.cfg.Local: r.cfg.Meter.Paths()}
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, other := range r.others {
		all[id] = other.RoundTrips
	}
	return all
}
