package replica

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

func TestReplicasMoveOneAfterTheOther(t *testing.T) {
	nodes := []protocol.NodeID{1, 4, 9, 12, 13}
	for turn, id := range []protocol.NodeID{1, 9, 12, 13} {
		if got := turnOf(id, 4, nodes); got != time.Duration(turn)*wayTurn {
			t.Errorf("node %d waits for %v", id, got)
		}
	}
}
