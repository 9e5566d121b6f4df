package findings

import (
	"fmt"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

// view returns nodes from a letter each: Primary, replica, x for down, and F or f for a primary
// or replica whose database fails.
func view(letters string) (nodes []api.NodeInfo) {
	for i, c := range letters {
		nodes = append(nodes, api.NodeInfo{NodeID: protocol.NodeID(i + 1), Voter: true, Alive: c != 'x',
			Primary: c == 'P' || c == 'F', Condition: &api.Condition{Serving: c != 'f' && c != 'F'}})
	}
	return nodes
}

func TestVerdicts(t *testing.T) {
	type answers = map[protocol.NodeID][]Finding
	quiet := answers{1: nil, 2: nil, 3: nil, 4: nil, 5: nil}
	for _, c := range []struct {
		nodes      string
		warnings   answers
		tone, says string
	}{
		{"Prr", quiet, Good, "Node 1 is primary"},
		{"P", quiet, Good, "Node 1 is primary"},
		{"Prx", quiet, Warn, "one more loss stops writes"},
		{"Prf", quiet, Warn, "one more loss stops writes"},
		{"Prrrx", quiet, Warn, "with warnings For node 5: start it, or repair the network. [node 5 does not answer]"},
		{"Prr", answers{1: nil, 2: nil}, Warn, "node 3 does not answer"},
		{"Prr", answers{1: nil, 2: nil, 3: {{Text: "the role command failed"}}}, Warn, "[node 3: the role command failed]"},
		{"Prr", answers{1: {{Text: "paused"}}, 2: {{Text: "paused"}}, 3: {{Text: "paused"}}}, Warn, "[paused]"},
		{"Pff", quiet, Bad, "writes may have stopped"},
		{"rxx", quiet, Bad, "help recover"},
		{"rrx", quiet, Bad, "No primary"},
		{"rrr", answers{1: Each(TimeoutTooLong, 0, "too long")}, Bad, "may not help: node 1: too long"},
		{"rrr", answers{1: Each(EmbedderWarning, 1, "run `aiondb-ha timing reset 1s`")}, Bad, "Wait for the election"},
		{"rrr", answers{1: {{Code: DataMissing, Severity: info, Text: "just started"}}}, Bad, "Wait for the election"},
		{"rrr", answers{1: Received(nil, 1, "node 1 lacks writes")}, Bad, "may not help: node 1: node 1 lacks"},
		{"Frr", quiet, Bad, "switchover"},
	} {
		n := len(c.nodes)
		s := api.Status{Primary: protocol.NodeID(strings.IndexAny(c.nodes, "PF") + 1),
			Quorum: api.Quorum{Voters: n, Needed: n/2 + 1, Reachable: n - strings.Count(c.nodes, "x")}}
		v := Judge(s, view(c.nodes), c.warnings)
		if v.Tone != c.tone || !strings.Contains(fmt.Sprint(v), c.says) || (v.Tone == Good) != (v.Next == "") {
			t.Errorf("%s: %v, want %s with %q", c.nodes, v, c.tone, c.says)
		}
	}
}

func TestVerdictOnANodeThatWaitsToJoin(t *testing.T) {
	nodes := append(view("P"), api.NodeInfo{NodeID: 2, Alive: true, Address: "10.0.0.2:7600"})
	got, _ := reasons(nodes, map[protocol.NodeID][]Finding{1: nil})
	if len(got) != 1 || !strings.Contains(got[0], "node add 10.0.0.2:7600") {
		t.Errorf("reasons: %q", got)
	}
}

func TestVerdictOfAReinstalledMember(t *testing.T) {
	v := Judge(Snapshot{Waiting: "its directory is empty. Run `aiondb-ha node replace 2`"}.Tell(), nil, nil)
	if !strings.Contains(v.Next, "node replace 2") || strings.Contains(v.Next, "node add") {
		t.Errorf("the next step: %s", v.Next)
	}
}

func TestNodeOutsideTheClusterDeniesNobodyAVote(t *testing.T) {
	s := Snapshot{Waiting: "a recovery has gone on without node 1"}.Tell()
	v := Judge(s, []api.NodeInfo{{NodeID: 2, Alive: true}, {NodeID: 3}}, nil)
	if all := fmt.Sprint(v.Reasons, v.Findings); strings.Contains(all, "node 2") || !strings.Contains(all, "node 3 does") {
		t.Errorf("node 2 runs, and node 3 does not: %s", all)
	}
}

// Beside a witness, the last primary has written alone.
func TestClusterWithoutItsOnlyCopyAwaitsNoElection(t *testing.T) {
	for name, c := range map[string]struct {
		alive  bool
		lsn    protocol.LSN
		lost   ids
		voided ids
		permit *fsm.Permit
		want   string
	}{
		"replaced":  {alive: true, lsn: 9, lost: ids{2}, voided: ids{2}, want: "Stop all nodes and let a new cluster adopt"},
		"down":      {want: "Start a node that has every acknowledged write: 2. If that data is gone"},
		"stateless": {alive: true, lsn: 9, lost: ids{2}, want: "Put the state directory of node 2 back"},
		"emptied":   {alive: true, lost: ids{2}, want: "Node 2 has had every acknowledged write, and shows no data"},
		"starting":  {alive: true, want: "Wait for the election"},
		"given up":  {permit: &fsm.Permit{NodeID: 1}, want: "Wait for the election"},
	} {
		s := Snapshot{Lost: c.lost, Replaced: c.voided,
			Nodes: []api.NodeInfo{{NodeID: 1, Alive: true}, {NodeID: 2, Alive: c.alive, Voter: true, LSN: c.lsn}}}
		s.Blocked, s.Permit, s.Quorum = "b", c.permit, api.Quorum{Voters: 3, Reachable: 2, Needed: 2}
		s.Rules.WriteSet = &api.WriteSet{Complete: ids{2}}
		v := Judge(s.Tell(), s.Nodes, map[protocol.NodeID][]Finding{1: nil, 2: nil})
		if !strings.HasPrefix(v.Next, c.want) || strings.Contains(fmt.Sprint(v.Findings), "node replace") {
			t.Errorf("%s: the next step is %q, with %v", name, v.Next, v.Findings)
		}
	}
}

func TestAdviceForALostDirectory(t *testing.T) {
	for _, c := range []struct {
		primary   protocol.NodeID
		reachable int
		replaced  ids
		want      string
	}{
		{1, 2, nil, "run `aiondb-ha node replace 2`"},
		{0, 2, nil, "put that directory back"},
		{0, 1, nil, "start the missing nodes"},
		{1, 2, ids{2}, "its replacement is ordered"},
		{0, 2, ids{2}, "its replacement is ordered"},
	} {
		s := Snapshot{Lost: ids{2}, Replaced: c.replaced}
		s.Primary, s.Quorum = c.primary, api.Quorum{Voters: 3, Reachable: c.reachable, Needed: 2}
		if f, _ := Find(s.Tell().Findings, StateLost); !strings.HasPrefix(f.Next, c.want) {
			t.Errorf("%+v: the next step is %q", c, f.Next)
		}
	}
}

func TestPausedClusterAwaitsNoElection(t *testing.T) {
	var s Snapshot
	s.Blocked, s.Rules.Pause = "failover is paused", &api.Mark{}
	if f := s.blocked(); f.Code != NoPrimary || !strings.Contains(f.Next, "resume") {
		t.Errorf("got %+v", f)
	}
}

func TestClusterWithoutAPrimaryNamesTheRunningNodesInMaintenance(t *testing.T) {
	s := Snapshot{Nodes: []api.NodeInfo{{NodeID: 1, Alive: true}, {NodeID: 2}, {NodeID: 3, Alive: true}}}
	s.Blocked, s.Rules.Maintenance = "this node is in maintenance", []api.NodeMark{{NodeID: 1}, {NodeID: 2}}
	s.Quorum = api.Quorum{Voters: 3, Reachable: 2, Needed: 2}
	const want = "latest writes, run `aiondb-ha resume --node 1`"
	f, v := s.blocked(), Judge(s.Tell(), s.Nodes, map[protocol.NodeID][]Finding{1: nil, 3: nil})
	if f.Code != NoPrimary || !strings.HasSuffix(f.Next, want) || !strings.HasSuffix(v.Next, want+".") {
		t.Errorf("the finding is %+v, and the next step %q", f, v.Next)
	}
}

func TestClusterWithMissingDataAwaitsNoElection(t *testing.T) {
	s := Snapshot{Noted: []Finding{Emptied(2)}}
	s.Blocked = "waiting for voters: 1 granted, 2 needed"
	if f := s.blocked(); f.Code != NoPrimary || !strings.Contains(f.Next, "node 2") || strings.Contains(f.Next, "wait") {
		t.Errorf("got %+v", f)
	}
}
