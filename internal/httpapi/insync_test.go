package httpapi

import (
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestInSyncComparesWithTheWriteQuorum(t *testing.T) {
	// Node 1 is primary. The digits are positions in 10 MB, d is a dead node that was ahead, and w a witness.
	for states, want := range map[string]string{
		"999": "+++", "991": "++-", "911": "+++", "951": "++-", "9d1": "+++", "91w": "+-+", "99511": "+++--", "d99": "+--",
	} {
		var nodes []api.NodeInfo
		for i, state := range states {
			nodes = append(nodes, api.NodeInfo{NodeID: protocol.NodeID(i + 1), Voter: true, Primary: i == 0,
				Alive: state != 'd', Witness: state == 'w', LSN: protocol.LSN(min(state-'0', 9)) * 1e7})
		}
		for i, n := range nodes {
			if got := inSync(n.NodeID, nodes, anyLag); got.OK != (want[i] == '+') {
				t.Errorf("%s: node %d: %+v", states, n.NodeID, got)
			}
			if got := inSync(n.NodeID, nodes, 1e8); !got.OK && nodes[0].Alive {
				t.Errorf("%s: node %d ignores the limit: %+v", states, n.NodeID, got)
			}
		}
	}
}
