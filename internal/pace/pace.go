// Package pace has the durations that the parts of a node share, in classes: a poll, a patience, a memory, a back-off
// or the wait for a peer. The timeouts of a cluster are settings, and no class. A class does not derive from another
// one, so each can be tuned alone. TestRelations has the bounds between them.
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
	const nodes = 1000 // bounds the product
	shift := time.Duration(node%nodes) * stagger
	if at := origin.Load(); at != 0 {
		shift = interval - time.Duration(at)%interval
	}
	return interval - (time.Duration(time.Now().UnixNano())+shift)%interval
}

// Align makes all tasks of this process meet now, whatever their node is. It is for a library whose ticker has just
// started, and cannot be moved.
func Align() { origin.Store(time.Now().UnixNano()) }

// origin is the time of the last Align in nanoseconds since 1970, or 0.
var origin atomic.Int64
