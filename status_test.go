package ha

import (
	"testing"

	"github.com/aiondb/aiondb-ha/api"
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
