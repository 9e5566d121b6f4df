package embedded

import (
	"slices"
	"testing"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A founder that has given up its vote is in the status of all nodes, and none warns of it.
//
//test:long
func TestFounderWithoutAVote(t *testing.T) {
	t.Parallel()
	c := Start(t)
	first := c.Primary(protocol.NoNode)
	rest := slices.DeleteFunc([]protocol.NodeID{1, 2, 3}, func(id protocol.NodeID) bool { return id == first })
	via := c.Nodes[first]
	Await(t, "the order", func() bool { return via.Move(t.Context(), rest, ha.MemberOptions{AcceptRisk: true}) == nil })
	if s := via.Status(); s.Move == nil || !slices.Equal(s.Move.To, rest) || s.RestartRisk == "" {
		t.Errorf("move %+v, risk of a restart %q", s.Move, s.RestartRisk)
	}
	for _, n := range c.Nodes {
		Await(t, "the end of the move", func() bool {
			for _, db := range c.dbs {
				db.mu.Lock()
				confirm := db.confirm
				if db.mu.Unlock(); confirm != nil {
					confirm()
				}
			}
			s := n.Status()
			return s.Move == nil && len(s.Replicas) == 1 && s.Replicas[0].NodeID == first && s.Replicas[0].Connected
		})
		if warning, warns := findings.Find(n.Status().Findings, findings.NodeListOutdated); warns {
			t.Error(warning)
		}
	}
}
