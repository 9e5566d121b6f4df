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
type Distances struct{ trips atomic.Pointer[pace.Trips] }

// Use sets the source of the round trips.
func (d *Distances) Use(trips pace.Trips) { d.trips.Store(&trips) }

// To returns the distance of the farthest of some nodes. Without arguments it returns that of the farthest of all.
func (d *Distances) To(nodes ...protocol.NodeID) pace.Distance {
	if d == nil || d.trips.Load() == nil {
		return pace.Near
	}
	return d.trips.Load().To(nodes...)
}

// SenderTimeout returns the wal_sender_timeout for the stream of a node. Copies and other receivers have the server's.
func SenderTimeout(d pace.Distance) string {
	return fmt.Sprintf("%ds", decide.Flow(pace.Patience, d)/time.Second)
}
