package machine

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Node 3 has the best position, and node 4 cannot be elected. No offer makes a primary.
func TestOldestOfferIsNextInTurn(t *testing.T) {
	o := &Orchestrator{memory: new(succession.Memory), now: time.Unix(1000, 0)}
	o.prepared.Unelectable = []protocol.NodeID{4}
	for i, want := range []protocol.NodeID{3, 2, 3, 2} {
		next := o.nextInTurn(3, []protocol.NodeID{2, 3, 4})
		if next != want {
			t.Fatalf("offer %d goes to node %d, want node %d", i+1, next, want)
		}
		o.memory.Note(o.now, next, succession.Offer)
		o.now = o.now.Add(time.Second)
	}
}
