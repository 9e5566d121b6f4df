package failover

import (
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// DistanceAware is implemented by a Database that waits for other nodes, so that its deadlines can grow with distance.
type DistanceAware interface {
	// UseRoundTrips is called once, before Fence, Promote and Demote.
	UseRoundTrips(RoundTrips)
}

// RoundTrips tells how far other nodes are. Its functions return the longest round trip to any node for NoNode, and 0
// for a node that has never answered. They do not block, and are safe for concurrent use.
type RoundTrips struct {
	// Recent includes queues and the pauses of a busy machine. It is for deadlines.
	Recent func(protocol.NodeID) time.Duration
	// Shortest leaves those out. It is for decisions, so that a busy node does not pass for a far one.
	Shortest func(protocol.NodeID) time.Duration
}
