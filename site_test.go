package ha

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestWarningsAndMetricsOfASecondSite(t *testing.T) {
	s := Status{Primary: 1, Replicas: []api.Replica{{NodeID: 4, Connected: true, LossMS: new(int64(500))},
		{NodeID: 5, Connected: true, LossMS: new(int64(31_000))}, {NodeID: 6}}}
	got := siteWarnings(s)
	if len(got) != 2 || !strings.HasPrefix(got[0], "node 5, a replica without a vote, is far behind") ||
		!strings.HasPrefix(got[1], "node 6, a replica without a vote, is cut off") {
		t.Errorf("%q", got)
	}
	var values []float64
	for _, sample := range replicaMetrics(s.Replicas) {
		values = append(values, sample.Value)
	}
	if want := []float64{1, 0.5, 1, 31, 0, math.Inf(1)}; !slices.Equal(values, want) {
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
