package ha

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestMetricsOfASecondSite(t *testing.T) {
	const near, far = time.Second / 2, 31 * time.Second
	known := []core.Replica{{Node: 4, Loss: new(near), Behind: near}, {Node: 5, Loss: new(far), Behind: far},
		{Node: 6, Cut: true}, {Node: 7, Behind: far}}
	var values []float64
	for _, sample := range replicaMetrics(replicas(known)) {
		values = append(values, sample.Value)
	}
	if want := []float64{1, 0.5, 1, 31, 0, math.Inf(1), 1, math.Inf(1)}; !slices.Equal(values, want) {
		t.Errorf("the metrics are %v, want %v", values, want)
	}
}

// A founder that has given up its vote is in the status of all nodes, and none warns of it.
func TestFounderWithoutAVote(t *testing.T) {
	c := newTestCluster(t)
	first := c.primary(protocol.NoNode)
	rest := slices.DeleteFunc([]protocol.NodeID{1, 2, 3}, func(id protocol.NodeID) bool { return id == first })
	via := c.nodes[first]
	await(t, "the order", func() bool { return via.Move(t.Context(), rest, MemberOptions{AcceptRisk: true}) == nil })
	if s := via.Status(); s.Move == nil || !slices.Equal(s.Move.To, rest) || s.RestartRisk == "" {
		t.Errorf("move %+v, risk of a restart %q", s.Move, s.RestartRisk)
	}
	for _, n := range c.nodes {
		await(t, "the end of the move", func() bool {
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
		if warning := n.listWarning(); warning != "" {
			t.Error(warning)
		}
	}
}
