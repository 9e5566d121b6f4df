package plan

import (
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A stall is a moment in which no voter hears a majority, although all run: a spike on all links, or a pause of all
// machines. It can be longer than the timeout, and no other primary would have outlasted it. That all voters have
// waited at once tells it from the outage of a node.
const (
	// StallShown is how long a node reports a wait, so that the reports of one stall overlap.
	StallShown = 3 * pace.PollSlow
	// shortestStall is the least wait beyond the round trip that counts.
	shortestStall = Shortest / 2
	// stallsPerTimeout is how many stalls fit into a chosen timeout. One that would not fit into any is an outage.
	stallsPerTimeout = 2
	// recurringStalls is how many stalls within pace.MemoryLong show a pattern.
	recurringStalls = 3
)

// Stall returns how long this node has had to wait for a majority, given its recent waits for each node. It is 0 if
// that was short, or an outage.
func (m Measurements) Stall(waits map[protocol.NodeID]time.Duration) time.Duration {
	return nth(majority(m.Voters)-1, without(m.Voters, m.Local), func(id protocol.NodeID) time.Duration {
		trip, _ := m.Distances.Between(m.Local, id)
		if wait := waits[id]; wait >= trip+shortestStall && stallsPerTimeout*wait <= MaxUnattended {
			return wait
		}
		return 0
	})
}

// stalled notes the stall that all voters report now, and returns the need that follows from recurring ones.
func (c *Chooser) stalled(s Situation) Need {
	shared := nth(1, s.Voters, func(id protocol.NodeID) time.Duration { return s.Strains[id].Stall })
	if shared > 0 && len(s.Arriving) == 0 {
		c.stalls.note(s.Now, shared)
	}
	stall := c.stalls.within(pace.MemoryLong, recurringStalls, s.Now)
	return Need{stallsPerTimeout * stall, ByStalls, stall}
}
