package ha

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestRestartRisk(t *testing.T) {
	for name, c := range map[string]struct {
		change func(s *Status, nodes []NodeInfo)
		lost   []protocol.NodeID
		risk   string
		of     protocol.NodeID
	}{
		"nothing":           {func(*Status, []NodeInfo) {}, nil, "", 0},
		"no primary":        {func(s *Status, _ []NodeInfo) { s.Primary = 0 }, nil, "there is no primary", 0},
		"a node is down":    {func(_ *Status, n []NodeInfo) { n[2].Alive = false }, nil, "node 3 does not answer", 0},
		"a replica is down": {func(_ *Status, n []NodeInfo) { n[3].Alive = false }, nil, "", 0},
		"a lost directory": {func(*Status, []NodeInfo) {}, []protocol.NodeID{2},
			"node 2 has lost its state directory", 0},
		"too few voters": {func(_ *Status, n []NodeInfo) { n[2].Voter = false }, nil,
			"writes would stop, because they need 2 of 2 voters", 0},
		"a pause": {func(s *Status, _ []NodeInfo) { s.Rules.Pause = &api.Mark{} }, nil,
			"failover is paused", 1},
		"one node in maintenance": {func(_ *Status, n []NodeInfo) { n[1].Maintenance = true }, nil, "", 0},
		"all others in maintenance": {func(_ *Status, n []NodeInfo) { n[1].Maintenance, n[2].Maintenance = true, true },
			nil, "all other nodes with data are in maintenance", 1},
		"only a witness besides": {func(_ *Status, n []NodeInfo) { n[1].Maintenance, n[2].Witness = true, true },
			nil, "all other nodes with data are in maintenance", 1},
		"the replica lacks writes": {func(s *Status, n []NodeInfo) {
			n[2].Witness, s.Rules.WriteSet = true, &api.WriteSet{Complete: []protocol.NodeID{1}}
		}, nil, "no other node has every acknowledged write yet", 1},
		"unreadable secret": {func(s *Status, _ []NodeInfo) { s.Credentials.Fault = "permission denied" }, nil,
			"node 2 cannot use its new secrets or certificates, and would not start", 0},
	} {
		s := Status{NodeID: 2, Primary: 1}
		nodes := []NodeInfo{{NodeID: 1, Alive: true, Voter: true}, {NodeID: 2, Alive: true, Voter: true},
			{NodeID: 3, Alive: true, Voter: true}, {NodeID: 4, Alive: true}}
		c.change(&s, nodes)
		if risk, of := restartRisk(survey{Status: s, nodes: nodes, lost: c.lost}); risk != c.risk || of != c.of {
			t.Errorf("%s: %q of node %d, want %q of node %d", name, risk, of, c.risk, c.of)
		}
	}
}

// far returns the reports of two nodes side by side and a third one 240 ms away.
func far(timeout time.Duration) (all []core.Readiness) {
	const near, away = time.Millisecond, 240 * time.Millisecond
	for i, trips := range []map[protocol.NodeID]time.Duration{{2: near, 3: away}, {1: near, 3: away + near}, {2: away}} {
		all = append(all, core.Readiness{Heartbeat: protocol.Heartbeat{NodeID: protocol.NodeID(i + 1)},
			CheckTimeout: timeout, RoundTrips: trips, Peers: slices.Delete([]protocol.NodeID{1, 2, 3}, i, i+1)})
	}
	return all
}

func TestRestartRiskAtDistance(t *testing.T) {
	older := func(slow ...protocol.NodeID) []core.Readiness {
		all := far(0)
		for i := range all {
			all[i].RoundTrips, all[i].Slow = nil, slow
		}
		return all
	}
	silent := far(time.Second)
	silent[1].Peers = []protocol.NodeID{1}
	for name, c := range map[string]struct {
		reports []core.Readiness
		risk    string
	}{
		"a long timeout":         {far(time.Second), ""},
		"it is not in use yet":   {far(250 * time.Millisecond), "without node 2, a round trip to a majority takes 240ms"},
		"gossip has not noticed": {silent, "node 3 has not answered lately"},
		"older versions":         {older(), ""},
		"they report slow links": {older(1, 2, 3), "without node 2, a round trip"},
	} {
		s := survey{readiness: c.reports}
		s.NodeID, s.Primary, s.Timing.HealthCheckTimeoutMS = 2, 1, 1000
		for id := protocol.NodeID(1); id <= 3; id++ {
			s.nodes = append(s.nodes, NodeInfo{NodeID: id, Voter: true, Alive: true})
		}
		if risk, _ := restartRisk(s); !strings.HasPrefix(risk, c.risk) || (risk == "") != (c.risk == "") {
			t.Errorf("%s: the risk is %q", name, risk)
		}
	}
}

func TestNodesShowAllRoundTrips(t *testing.T) {
	distances := plan.Distances{}
	for _, r := range far(0) {
		distances[r.Heartbeat.NodeID] = r.RoundTrips
	}
	nodes := []NodeInfo{{NodeID: 1}, {NodeID: 2, RTTUS: 7}, {NodeID: 3}, {NodeID: 4, RTTUS: 9}}
	setRoundTrips(nodes, 1, distances)
	if !maps.Equal(*nodes[2].RoundTrips, api.RoundTrips{1: 240_000, 2: 240_000}) || nodes[3].RoundTrips != nil ||
		nodes[0].RTTUS != 0 || nodes[1].RTTUS != 1000 || nodes[2].RTTUS != 240_000 || nodes[3].RTTUS != 9 {
		t.Errorf("%+v, and node 3 has %v", nodes, nodes[2].RoundTrips)
	}
}

func TestNarrowLinkIsNoFirewallAndNoDeadNode(t *testing.T) {
	reports := far(0)
	reports[0].Narrow, reports[1].Narrow = []protocol.NodeID{2}, []protocol.NodeID{1}
	reports[0].Closed = []protocol.NodeID{2, 3}
	got := append(linkWarnings(reports), gossipWarnings(time.Now(), []protocol.NodeID{2}, []gossip.Member{{NodeID: 2}},
		reports[:1])...)
	if len(got) != 2 || !strings.HasPrefix(got[0], "the link between node 1 and node 2 drops large packets") ||
		!strings.HasPrefix(got[1], "node 3 accepts no new connection") {
		t.Errorf("%q", got)
	}
}
