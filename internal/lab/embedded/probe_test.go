package embedded

import (
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

//test:long
func TestPrimaryWithoutLeaseIsNotReady(t *testing.T) {
	t.Parallel()
	c := Start(t)
	primary := c.Nodes[c.Primary(protocol.NoNode)]
	Await(t, "the primary is ready", func() bool { return primary.Probe(api.ProbeReady).OK })
	for id := protocol.NodeID(1); id <= 3; id++ {
		if id != primary.ID() {
			c.Stop(id)
		}
	}
	Await(t, "the lease lapses", func() bool { return !primary.Probe(api.ProbePrimary).OK })
	if probe := primary.Probe(api.ProbeReady); probe.OK {
		t.Errorf("it is still ready: %s", probe.Reason)
	}
}
