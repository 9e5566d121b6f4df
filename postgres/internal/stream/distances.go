package stream

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Distances tells how far the other nodes are. Before Use, and for a nil pointer, all are near. It is safe for
// concurrent use.
type Distances struct{ trips, paths atomic.Pointer[pace.Trips] }

// Use sets the source of the round trips.
func (d *Distances) Use(trips pace.Trips) { d.trips.Store(&trips) }

// To returns the distance of the farthest of some nodes. Without arguments it returns that of the farthest of all.
func (d *Distances) To(nodes ...protocol.NodeID) pace.Distance {
	if d == nil || d.trips.Load() == nil {
		return pace.Near
	}
	return d.trips.Load().To(nodes...)
}

// UsePaths sets the source of the shortest round trips.
func (d *Distances) UsePaths(paths pace.Trips) { d.paths.Store(&paths) }

// Path is To for decisions. After UsePaths, it leaves out queues and the pauses of a busy machine.
func (d *Distances) Path(nodes ...protocol.NodeID) pace.Distance {
	if d == nil || d.paths.Load() == nil {
		return d.To(nodes...)
	}
	return d.paths.Load().To(nodes...)
}

// Far is decide.Far for Path.
func (d *Distances) Far(nodes ...protocol.NodeID) bool { return decide.Far(d.Path(nodes...)) }

// SenderTimeout returns the wal_sender_timeout for the stream of a node. Copies and other receivers have the server's.
func SenderTimeout(d pace.Distance) string {
	return fmt.Sprintf("%ds", decide.Flow(pace.Patience, d)/time.Second)
}
