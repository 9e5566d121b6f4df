// Package pace is the home of a node's durations. Each derives from a class: a poll, a patience, a memory, a back-off
// or the wait for a peer. The timeouts of a cluster are settings, and no class.
//
// The package also lets the periodic tasks of a node wake at the same moments. For an idle process, waking up costs
// more than most tasks do.
package pace

import (
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// stagger is the distance between the moments of two nodes, so that those on one machine do not compete.
const stagger = 7 * time.Millisecond

// Next returns the time until a task of a node is due again: more than 0, and at most interval. Tasks meet where their
// intervals have a common multiple, so choose multiples of Tick.
func Next(node protocol.NodeID, interval time.Duration) time.Duration {
	if interval <= 0 {
		return 0
	}
	const nodes = 1000 // bounds the product
	return interval - (time.Duration(time.Now().UnixNano())+time.Duration(node%nodes)*stagger)%interval
}
