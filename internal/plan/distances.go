package plan

import (
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Distances has, for each node that reports, the round trips that it has measured to others, without queues.
type Distances map[protocol.NodeID]map[protocol.NodeID]time.Duration

// Between returns the round trip between two nodes, and whether one of them has measured it. Of two values the shorter
// counts, because a busy node measures too much.
func (d Distances) Between(a, b protocol.NodeID) (trip time.Duration, measured bool) {
	there, fromA := d[a][b]
	back, fromB := d[b][a]
	if fromA && fromB {
		return min(there, back), true
	}
	return max(there, back), fromA || fromB || a == b
}
