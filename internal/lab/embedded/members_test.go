package embedded

import (
	"slices"
	"testing"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A new node learns the address of a voter that is down, which gossip does not pass on. It may need that vote later.
//
//test:long
func TestNewNodeLocatesAVoterThatIsDown(t *testing.T) {
	t.Parallel()
	c := Start(t)
	c.Primary(protocol.NoNode)
	c.Stop(3)
	c.Primary(3)
	cfg := c.Config(4)
	cfg.Nodes, cfg.Join, cfg.AdvertiseAddr = nil, c.Addrs[:1], freeport.Addr(t)
	added, err := ha.Open(c.Context(), cfg, &Database{})
	if err != nil {
		t.Fatal(err)
	}
	defer added.Close()
	Await(t, "the order is stored", func() bool {
		_, err := c.Nodes[1].AddMember(c.Context(), cfg.AdvertiseAddr, ha.MemberOptions{Replica: true, AcceptRisk: true})
		return err == nil
	})
	Await(t, "node 4 knows where node 3 is",
		func() bool { return slices.Contains(addresses(added).Lookup(3), c.Addrs[2]) })
}
