package apiview

import (
	"maps"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/plan"
)

func TestNodesShowAllRoundTrips(t *testing.T) {
	const near, away = time.Millisecond, 240 * time.Millisecond
	distances := plan.Distances{1: {2: near, 3: away}, 2: {1: near, 3: away + near}, 3: {2: away}}
	nodes := []api.NodeInfo{{NodeID: 1}, {NodeID: 2, RTTUS: 7}, {NodeID: 3}, {NodeID: 4, RTTUS: 9}}
	SetRoundTrips(nodes, 1, distances)
	if !maps.Equal(*nodes[2].RoundTrips, api.RoundTrips{1: 240_000, 2: 240_000}) || nodes[3].RoundTrips != nil ||
		nodes[0].RTTUS != 0 || nodes[1].RTTUS != 1000 || nodes[2].RTTUS != 240_000 || nodes[3].RTTUS != 9 {
		t.Errorf("%+v, and node 3 has %v", nodes, nodes[2].RoundTrips)
	}
}
