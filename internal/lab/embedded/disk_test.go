package embedded

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A primary whose disk hangs is replaced although there are no writes. So is one whose
// database reports a hung disk.
//
//test:long
func TestHungDisk(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(c *Cluster, id protocol.NodeID) (end func()){
		"of the state directory": func(c *Cluster, id protocol.NodeID) func() {
			c.disks[id].hang()
			return c.disks[id].goOn
		},
		"of the database": func(c *Cluster, id protocol.NodeID) func() {
			c.dbs[id].setWriting(time.Now())
			return func() { c.dbs[id].setWriting(time.Time{}) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := Start(t)
			old := c.Primary(protocol.NoNode)
			for _, n := range c.Nodes { // after registration nobody writes
				Await(t, "the node has registered", func() bool {
					for _, m := range n.Nodes() {
						if m.DatabaseAddress == "" {
							return false
						}
					}
					return true
				})
			}
			epoch := c.Nodes[old].Status().Epoch
			end := fault(c, old)
			defer end()
			began := time.Now()
			Await(t, "the guard of the primary with the hung disk closes", func() bool {
				return c.Nodes[old].Guard().Check(epoch) != nil
			})
			closed := time.Since(began)
			if c.Primary(old); c.Nodes[old].Guard().Check(epoch) == nil {
				t.Error("the guard of the old primary is open")
			}
			t.Logf("guard closed after %v, another primary after %v; %v counts as hung", closed, time.Since(began),
				consensus.StallLimit(c.Config(old).HealthCheckTimeout))
			end() // and now it follows
			Await(t, "the old primary follows", func() bool {
				followed := c.dbs[old].following()
				return followed != protocol.NoNode && followed != old
			})
		})
	}
}
