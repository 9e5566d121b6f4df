package findings

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

var now = time.Unix(1e9, 0)

type ids = []protocol.NodeID

// situations changes the snapshot of a sound cluster. want has how each finding begins: code, severity, node and text.
var situations = map[string]struct {
	change func(s *Snapshot)
	want   []string
}{
	"sound":      {func(*Snapshot) {}, nil},
	"failed":     {func(s *Snapshot) { s.Failed, s.Halted = true, "h" }, []string{"node_failed critical 1 h"}},
	"halted":     {func(s *Snapshot) { s.Halted, s.Blocked = "h", "b" }, []string{"node_halted critical 1 h"}},
	"no primary": {func(s *Snapshot) { s.Primary, s.Blocked = 0, "b" }, []string{"no_primary critical 0 b"}},
	"no quorum": {func(s *Snapshot) { s.Blocked, s.Quorum.Reachable, s.WrongSecret = "b", 1, "x" },
		[]string{"no_quorum critical 0 no quorum: 1 of 3 voters reachable, 2 needed; b; x has a different cluster secret"}},
	"one lost directory": {func(s *Snapshot) { s.Lost, s.Reports = ids{2}, []Report{{Node: 2, Behind: 9}} },
		[]string{"state_lost warning 2 node 2 has lost its state directory: run `aiondb-ha node replace 2`"}},
	"one lost directory, and no quorum": {func(s *Snapshot) { s.Lost, s.Quorum.Reachable = ids{2}, 1 },
		[]string{"state_lost warning 2 node 2 has lost its state directory: start the missing nodes, and then run"}},
	"two lost directories": {func(s *Snapshot) { s.Lost = ids{2, 3} },
		[]string{"state_lost critical 2 node 2 has lost its state directory: too few voters", "state_lost critical 3"}},
	"credentials": {func(s *Snapshot) {
		s.Credentials.Certificate = &api.CertificateStatus{Warning: "a certificate expired on Monday"}
		s.Credentials.APICertificate = &api.APICertificateStatus{Fault: "f", NotAfter: now.Add(time.Hour),
			Warning: "a certificate expires on Friday"}
	}, []string{"credentials_unusable warning 1", "certificate_expired critical 1", "certificate_expiring warning 1"}},
	"the limit of resignations": {func(s *Snapshot) {
		s.Reports = []Report{{Resigned: true}, {Resigned: true}, {Node: 3, Primary: true, CannotCommit: true}}
	}, []string{"resignation_limit critical 3"}},
	"one resignation": {func(s *Snapshot) {
		s.Reports = []Report{{Resigned: true}, {Node: 3, Primary: true, CannotCommit: true}}
	}, nil},
	"resignations have helped": {func(s *Snapshot) {
		s.Reports = []Report{{Resigned: true}, {Resigned: true}, {Node: 3, Primary: true}}
	}, nil},
	"gossip": {func(s *Snapshot) {
		long := now.Add(-time.Minute)
		s.Voters = ids{1, 2, 3, 4, 5, 6}
		s.Gossip = []Member{{NodeID: 2, Alive: true, Reported: now}, {NodeID: 3, Alive: true, Reported: long},
			{NodeID: 4, Alive: true, Reported: long}, {NodeID: 5, Seen: long}, {NodeID: 6, Seen: now}, {NodeID: 7, Seen: long}}
		s.Reports = []Report{{Node: 2, At: now, Since: long}, {Node: 3, At: now, Since: long}, {Node: 4, At: now, Since: now}}
	}, []string{"node_down warning 5", "udp_blocked warning 3 no UDP packet arrives from node 3, although"}},
	"a black hole is no firewall and no dead node": {func(s *Snapshot) {
		s.Reports = []Report{{Node: 1, Narrow: ids{2}, Closed: ids{2, 3}}, {Node: 2, Narrow: ids{1}}}
		s.Gossip = []Member{{NodeID: 2}}
	}, []string{"mtu_black_hole warning 0 the link between node 1 and node 2", "link_closed warning 3"}},
	"reports": {func(s *Snapshot) {
		s.Reports = []Report{{Node: 1, Storage: "own", Detour: "d"},
			{Node: 2, Storage: "full", Behind: 9, Findings: Each(ProgramUpdated, 2, "w")}}
	}, []string{"raft_log_unwritable critical 2 node 2 warns: full", "program_updated info 2 node 2 warns: w",
		"raft_log_behind warning 2 node 2 is 9 entries", "primary_far warning 1"}},
	"databases": {func(s *Snapshot) {
		c := &api.Condition{Fault: "f", Warnings: []string{"w"}, Version: "1"}
		s.Nodes = []api.NodeInfo{{NodeID: 1, Condition: c}, {NodeID: 2, Condition: c}, {NodeID: 3},
			{NodeID: 4, Condition: condition(nil)}}
	}, []string{"database_down critical 1", "database_down warning 2",
		"database_warning warning 0 the database of node 1, 2 warns: w"}},
	"versions": {func(s *Snapshot) {
		s.Nodes = []api.NodeInfo{{NodeID: 1, Condition: &api.Condition{Serving: true, Version: "a"}},
			{NodeID: 2, Condition: &api.Condition{Serving: true, Version: "b"}}}
	}, []string{"versions_differ warning 0 the servers have different versions: a on node 1, b on node 2"}},
	"a second site": {func(s *Snapshot) {
		s.Move = &api.PendingMove{To: ids{4}}
		s.NonVoters = []Replica{{Node: 4, Behind: time.Second}, {Node: 5, Behind: 31 * time.Second}, {Node: 6, Cut: true}}
	}, []string{"move_pending info 0", "replica_behind warning 5", "replica_cut_off warning 6"}},
	"timing": {func(s *Snapshot) {
		s.Timeouts = Timeouts{Used: time.Hour, Committed: &fsm.Timing{CheckTimeout: 1}, Settings: &fsm.Timing{}}
	}, []string{"timing_pending info 1", "timing_settings_ignored warning 1", "timeout_too_long critical 0"}},
	"rules": {func(s *Snapshot) {
		s.Permit = &fsm.Permit{NodeID: 2}
		s.Rules = api.Rules{Pause: &api.Mark{}, WriteSet: &api.WriteSet{}, Witnesses: make([]api.NodeMark, 2)}
	}, []string{"permit_pending warning 2", "failover_paused warning", "too_few_copies critical", "too_many_witnesses"}},
}

func told(situation string) api.Status {
	s := Snapshot{Now: now, Voters: ids{1, 2, 3},
		Status: api.Status{NodeID: 1, Primary: 1, Quorum: api.Quorum{Voters: 3, Needed: 2, Reachable: 3}}}
	situations[situation].change(&s)
	return s.Tell()
}

func TestFindings(t *testing.T) {
	for name, c := range situations {
		s := told(name)
		var got []string
		for _, f := range s.Findings {
			got = append(got, fmt.Sprintf("%s %s %d %s", f.Code, f.Severity, f.Node, f.Text))
			begins := slices.Concat(kindOf(f.Code).begins, kindOf(NodeWarning).begins)
			listed := slices.ContainsFunc(begins, func(pattern string) bool { return beginsLike(f.Text, pattern) })
			if listed != slices.Contains(s.Warnings, f.Text) {
				t.Errorf("%s: the manual lists %q: %v; the warnings are %q", name, f.Text, listed, s.Warnings)
			}
		}
		if !slices.EqualFunc(got, c.want, strings.HasPrefix) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestVerdictHasNoRepeatedFindings(t *testing.T) {
	if got := Firsthand(told("reports")); len(got) != 2 || got[0].Code != RaftLogBehind {
		t.Errorf("of other nodes: %+v", got)
	}
	if got := Firsthand(told("credentials")); len(got) != 3 {
		t.Errorf("of this node: %+v", got)
	}
}
