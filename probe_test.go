package ha

import (
	"errors"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestPrimaryWithoutLeaseIsNotReady(t *testing.T) {
	c := newTestCluster(t)
	primary := backend{c.nodes[c.primary(protocol.NoNode)]}
	await(t, "the primary is ready", func() bool { return primary.Probe(api.ProbeReady).OK })
	primary.Guard().Close(errors.New("a test"))
	if probe := primary.Probe(api.ProbeReady); probe.OK {
		t.Errorf("it is still ready: %s", probe.Reason)
	}
}
