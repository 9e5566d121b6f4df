package ha

import (
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

// The list of failovers and the dashboard send the same kind of request, and expect different answers.
func TestPeersReturnTheirFailovers(t *testing.T) {
	c := newTestCluster(t)
	n := c.nodes[c.primary(protocol.NoNode)]
	await(t, "the journals of all nodes", func() bool {
		all, silent := n.core.Failovers(t.Context())
		return len(all) > 0 && len(silent) == 0
	})
}
