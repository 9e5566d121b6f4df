package embedded

import (
	"errors"
	"strings"
	"testing"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

//test:long
func TestRemovalNamesTheShardsThatItDrops(t *testing.T) {
	t.Parallel()
	c := startSteady(t)
	n := c.Nodes[c.Primary(protocol.NoNode)]
	for _, setup := range []command.Command{command.AddNode{NodeID: 9, Address: "db9:1"}, command.AssignShard{NodeID: 9}} {
		if _, err := n.Propose(c.Context(), setup); err != nil {
			t.Fatal(err)
		}
	}
	err := n.RemoveMember(c.Context(), 9, ha.MemberOptions{})
	if !errors.Is(err, fsm.ErrRefused) || !strings.Contains(err.Error(), "shard assignments (1)") {
		t.Errorf("without AcceptRisk: %v", err)
	}
	if err := n.RemoveMember(c.Context(), 9, ha.MemberOptions{AcceptRisk: true}); err != nil {
		t.Errorf("with AcceptRisk: %v", err)
	}
}
