package plan

import (
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// A primary hands over to a node with a higher priority when it has known that node for
// priorityDelay. After a failure it waits twice as long each time, up to priorityDelayMax.
const (
	priorityDelay    = 10 * time.Second
	priorityDelayMax = 10 * time.Minute
)

// Preference decides when a primary hands over to a node with a higher priority. An election does not regard
// priorities, because it has to be fast, and because the preferred node may lack data at that moment.
type Preference struct {
	node  protocol.NodeID
	since time.Time
	delay time.Duration
}

// Next returns the node that should take over now, or NoNode. priorities has this node and the reachable ones.
func (p *Preference) Next(v View, priorities map[protocol.NodeID]int) protocol.NodeID {
	best, highest := protocol.NoNode, priorities[v.Local]
	for _, id := range without(v.Voters, v.Rules.NeverPrimary()...) {
		if priority, reachable := priorities[id]; v.Primary && !v.Rules.Paused && reachable && priority > highest {
			best, highest = id, priority
		}
	}
	if best != p.node {
		*p = Preference{best, v.Now, priorityDelay}
	}
	if v.Now.Sub(p.since) < p.delay {
		return protocol.NoNode
	}
	return best
}

// Done takes the result of the handover.
func (p *Preference) Done(now time.Time, ok bool) {
	p.since, p.delay = now, min(2*p.delay, priorityDelayMax)
	if ok {
		*p = Preference{} // start afresh if this node becomes primary again
	}
}
