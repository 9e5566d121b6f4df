package findings

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestRestartRisk(t *testing.T) {
	for name, c := range map[string]struct {
		change func(s *api.Status, nodes []api.NodeInfo)
		lost   []protocol.NodeID
		risk   string
		of     protocol.NodeID
	}{
		"nothing":    {func(*api.Status, []api.NodeInfo) {}, nil, "", 0},
		"no primary": {func(s *api.Status, _ []api.NodeInfo) { s.Primary = 0 }, nil, "there is no primary", 0},
		"a node is down": {func(_ *api.Status, n []api.NodeInfo) { n[2].Alive = false },
			nil, "node 3 does not answer", 0},
		"a replica is down": {func(_ *api.Status, n []api.NodeInfo) { n[3].Alive = false }, nil, "", 0},
		"a lost directory": {func(*api.Status, []api.NodeInfo) {}, []protocol.NodeID{2},
			"node 2 has lost its state directory", 0},
		"too few voters": {func(_ *api.Status, n []api.NodeInfo) { n[2].Voter = false }, nil,
			"writes would stop, because they need 2 of 2 voters", 0},
		"a pause": {func(s *api.Status, _ []api.NodeInfo) { s.Rules.Pause = &api.Mark{} }, nil,
			"failover is paused", 1},
		"one node in maintenance": {func(_ *api.Status, n []api.NodeInfo) { n[1].Maintenance = true }, nil, "", 0},
		"all others in maintenance": {func(_ *api.Status, n []api.NodeInfo) {
			n[1].Maintenance, n[2].Maintenance = true, true
		}, nil, "all other nodes with data are in maintenance", 1},
		"only a witness besides": {func(_ *api.Status, n []api.NodeInfo) {
			n[1].Maintenance, n[2].Witness = true, true
		}, nil, "all other nodes with data are in maintenance", 1},
		"the replica lacks writes": {func(s *api.Status, n []api.NodeInfo) {
			n[2].Witness, s.Rules.WriteSet = true, &api.WriteSet{Complete: []protocol.NodeID{1}}
		}, nil, "no other node has every acknowledged write yet", 1},
		"unreadable secret": {func(s *api.Status, _ []api.NodeInfo) { s.Credentials.Fault = "permission denied" }, nil,
			"node 2 cannot use its new secrets or certificates, and would not start", 0},
	} {
		s := api.Status{NodeID: 2, Primary: 1}
		nodes := []api.NodeInfo{{NodeID: 1, Alive: true, Voter: true}, {NodeID: 2, Alive: true, Voter: true},
			{NodeID: 3, Alive: true, Voter: true}, {NodeID: 4, Alive: true}}
		c.change(&s, nodes)
		if risk, of := (Snapshot{Status: s, Nodes: nodes, Lost: c.lost}).restartRisk(); risk != c.risk || of != c.of {
			t.Errorf("%s: %q of node %d, want %q of node %d", name, risk, of, c.risk, c.of)
		}
	}
}

// far returns the reports of two nodes side by side and a third one 240 ms away.
func far(timeout time.Duration) (all []Report) {
	const near, away = time.Millisecond, 240 * time.Millisecond
	for i, trips := range []map[protocol.NodeID]time.Duration{{2: near, 3: away}, {1: near, 3: away + near}, {2: away}} {
		all = append(all, Report{Node: protocol.NodeID(i + 1), Links: links(),
			CheckTimeout: timeout, RoundTrips: trips, Peers: slices.Delete([]protocol.NodeID{1, 2, 3}, i, i+1)})
	}
	return all
}

func TestRestartRiskAtDistance(t *testing.T) {
	older := func(slow ...protocol.NodeID) []Report {
		all := far(0)
		for i := range all {
			all[i].RoundTrips, all[i].Links = nil, links(slow...)
		}
		return all
	}
	silent := far(time.Second)
	silent[1].Peers = []protocol.NodeID{1}
	for name, c := range map[string]struct {
		reports []Report
		risk    string
	}{
		"a long timeout":         {far(time.Second), ""},
		"it is not in use yet":   {far(250 * time.Millisecond), "without node 2, a round trip to a majority takes 240ms"},
		"gossip has not noticed": {silent, "node 3 has not answered lately"},
		"older versions":         {older(), ""},
		"they report slow links": {older(1, 2, 3), "without node 2, a round trip"},
	} {
		s := Snapshot{Reports: c.reports}
		s.NodeID, s.Primary, s.Timing.HealthCheckTimeoutMS = 2, 1, 1000
		for id := protocol.NodeID(1); id <= 3; id++ {
			s.Nodes = append(s.Nodes, api.NodeInfo{NodeID: id, Voter: true, Alive: true})
		}
		if risk, _ := s.restartRisk(); !strings.HasPrefix(risk, c.risk) || (risk == "") != (c.risk == "") {
			t.Errorf("%s: the risk is %q", name, risk)
		}
	}
}

func TestRestartRiskOfANodeWithoutAVote(t *testing.T) {
	s := Snapshot{Reports: []Report{{Node: 4, Restart: "x"}}}
	s.NodeID, s.Primary = 4, 1
	for id := protocol.NodeID(1); id <= 4; id++ {
		s.Nodes = append(s.Nodes, api.NodeInfo{NodeID: id, Voter: id != 4, Alive: true})
	}
	if risk, _ := s.restartRisk(); risk != "node 4 would not come back: x" {
		t.Errorf("the risk is %q", risk)
	}
}

// links returns the Links of a node that hears three nodes, and some of them slowly.
func links(slow ...protocol.NodeID) func(time.Duration) map[protocol.NodeID]succession.Link {
	return func(trip time.Duration) map[protocol.NodeID]succession.Link {
		all := map[protocol.NodeID]succession.Link{1: {}, 2: {}, 3: {}}
		for _, id := range slow {
			all[id] = succession.Link{RoundTrip: trip}
		}
		return all
	}
}

func TestReportedRisks(t *testing.T) {
	later := now.Add(time.Hour)
	ends := func(own, ca time.Time) Report {
		cert := &api.CertificateStatus{NotAfter: own, CAExpires: ca}
		return Report{Restart: RestartFault(api.CredentialStatus{Certificate: cert}, now)}
	}
	for want, r := range map[string]Report{
		"": ends(later, later),
		"node 2 would not come back: its certificate has expired": ends(now, later),
		"node 2 would not come back: the certificate of its CA":   ends(later, now),
		"node 2 stores no entries: full":                          {Storage: "full"},
		"node 2 is 9 entries behind":                              {Behind: 9},
		"node 2 has not answered since":                           {Primary: true},
	} {
		r.Node = 2
		if got := reportedRisk(r, 1); !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
