// Package pace is the home of a node's durations. Each derives from a class: a poll, a patience, a memory, a back-off
// or the wait for a peer. The timeouts of a cluster are settings, and no class.
//
// The package also lets the periodic tasks of a node wake at the same moments. For an idle process, waking up costs
// more than most tasks do.
package pace

import (
	"sync/atomic"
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
	return interval - (sinceEpoch(node)-time.Duration(origin.Load())%interval)%interval
}

// Align moves the moments of this process so that all tasks of a node meet now. It is for a library whose ticker has
// just started, and cannot be moved. A process with several nodes follows the last call.
func Align(node protocol.NodeID) { origin.Store(int64(sinceEpoch(node))) }

// origin is a moment at which all tasks meet, as a result of sinceEpoch.
var origin atomic.Int64

func sinceEpoch(node protocol.NodeID) time.Duration {
	const nodes = 1000 // bounds the product
	return time.Duration(time.Now().UnixNano()) + time.Duration(node%nodes)*stagger
}
