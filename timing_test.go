package ha

import (
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

func TestResetBesideAPrimaryIsGradual(t *testing.T) {
	c := newTestCluster(t)
	c.stop(3)
	c.timeout = 0 // node 3 has no timeouts in its settings
	c.start(3)
	c.primary(protocol.NoNode)
	n := c.nodes[3]
	await(t, "node 3 has the timing of the cluster", func() bool { return n.Timing().Adopted })
	c.primary(protocol.NoNode)
	if reset, err := n.ResetTiming(c.context(), Timing{HealthCheckTimeoutMS: 1500}, ""); err != nil || !reset.Gradual {
		t.Fatalf("%+v, %v", reset, err)
	}
	await(t, "node 3 adopts it", func() bool { return n.Timing().Adopted && n.Timing().HealthCheckTimeoutMS == 1500 })
	if warnings := strings.Join(n.Status().Warnings, "\n"); strings.Contains(warnings, "the settings of this node") {
		t.Error(warnings)
	}
}
