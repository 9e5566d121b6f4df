package failover

import (
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// DistanceAware is implemented by a Database that waits for other nodes, so that its deadlines can grow with distance.
type DistanceAware interface {
	// UseRoundTrips is called once, before Fence, Promote and Demote. roundTrip returns the recent round trip to a node
	// with its queues, for NoNode the longest to any node, and 0 for a node that has never answered. It does not block,
	// and is safe for concurrent use.
	UseRoundTrips(roundTrip func(protocol.NodeID) time.Duration)
}

// PathAware is implemented by a Database that treats far nodes differently, so that a busy node does not pass for one.
type PathAware interface {
	// UsePaths is like UseRoundTrips, but path returns the shortest recent round trip.
	UsePaths(path func(protocol.NodeID) time.Duration)
}
