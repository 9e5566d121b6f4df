package ha

import (
	"slices"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

// A new node learns the address of a voter that is down, which gossip does not pass on. It may need that vote later.
func TestNewNodeLocatesAVoterThatIsDown(t *testing.T) {
	c := newTestCluster(t)
	c.primary(protocol.NoNode)
	c.stop(3)
	c.primary(3)
	cfg := c.config(4)
	cfg.Nodes, cfg.Join, cfg.AdvertiseAddr = nil, c.addrs[:1], freeAddr(t)
	added, err := Open(c.context(), cfg, &modelDatabase{})
	if err != nil {
		t.Fatal(err)
	}
	defer added.Close()
	await(t, "the order is stored", func() bool {
		_, err := c.nodes[1].AddMember(c.context(), cfg.AdvertiseAddr, MemberOptions{Replica: true, AcceptRisk: true})
		return err == nil
	})
	await(t, "node 4 knows where node 3 is", func() bool { return slices.Contains(added.addresses.lookup(3), c.addrs[2]) })
}
