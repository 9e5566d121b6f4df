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
	if aligned.Load() {
		shift = 0
	}
	return interval - (time.Duration(time.Now().UnixNano())+shift)%interval
}

// Align makes all tasks of this process meet at the multiples of their intervals on the wall clock, whatever their node
// is. The messages of near peers then arrive while the process is awake anyway. Clocks that differ only cost wakeups.
//
// It returns how long to wait before the start of a library's ticker with an interval, so that it meets them too.
func Align(interval time.Duration) time.Duration {
	aligned.Store(true)
	return Next(protocol.NoNode, interval) - time.Millisecond // a sleep ends that much too late
}

// aligned means that Align was called.
var aligned atomic.Bool
