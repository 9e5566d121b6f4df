package embedded

import (
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

// The list of failovers and the dashboard send the same kind of request, and expect different answers.
//
//test:long
func TestPeersReturnTheirFailovers(t *testing.T) {
	t.Parallel()
	c := Start(t)
	n := c.Nodes[c.Primary(protocol.NoNode)]
	Await(t, "the journals of all nodes", func() bool {
		all, silent := Core(n).Failovers(t.Context())
		return len(all) > 0 && len(silent) == 0
	})
}
