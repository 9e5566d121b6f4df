package findings

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/protocol"
)

func codesOf(all []Finding) string {
	var list []string
	for _, f := range all {
		list = append(list, f.Code)
	}
	return strings.Join(list, " ")
}

func TestTriage(t *testing.T) {
	restart, readOnly := Each(codes.PostgresRestartPending, 1, "a"), Each(codes.PostgresReadOnly, 1, "b")
	for name, c := range map[string]struct {
		nodes       string
		own, second []Finding
		want        string
	}{
		"all is well":        {"Prr", nil, nil, ": "},
		"a restart can wait": {"Prr", restart, restart, "info: postgres_restart_pending"},
		"by severity": {"Prx", slices.Concat(restart, readOnly), nil,
			"critical: postgres_read_only node_down postgres_restart_pending"},
		"the cause first": {"Prx", slices.Concat(Each(codes.PostgresNotDurable, 1, "a"), Each(DatabaseDown, 3, "b"),
			Each(StateLost, 3, "c")), nil, "warning: state_lost database_down postgres_not_durable"},
		"only another knows": {"Prr", nil, Each(RoleCommandFailed, 2, "a"), "critical: role_command_failed"},
		"other figures":      {"Prr", Each(RaftLogBehind, 3, "7"), Each(RaftLogBehind, 3, "8"), "warning: raft_log_behind"},
		"two of a kind":      {"Prr", nil, Each("own", 2, "a", "b"), "warning: own own"},
		"one is cut off":     {"Prr", nil, Each(NoQuorum, 0, "a"), "warning: no_quorum"},
		"two voters":         {"Pr", nil, nil, "warning: "},
	} {
		s := api.Status{NodeID: 1, Primary: 1, Findings: c.own,
			Quorum: api.Quorum{Voters: len(c.nodes), Needed: 2, Reachable: len(c.nodes)}}
		v := Judge(s, view(c.nodes), map[protocol.NodeID][]Finding{1: c.own, 2: c.second, 3: nil})
		if got := fmt.Sprintf("%s: %s", v.Severity, codesOf(v.Findings)); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestNoticeEndsWithASignOfLife(t *testing.T) {
	now := time.Now()
	s := Snapshot{Now: now, Nodes: []api.NodeInfo{{NodeID: 1, LastSeenMS: 9000}, {NodeID: 2, LastSeenMS: -1},
		{NodeID: 3, LastSeenMS: 1000}, {NodeID: 4, LastSeenMS: 9000, Alive: true}}}
	for id := protocol.NodeID(1); id <= 5; id++ { // the last is no member
		s.Unstarted = append(s.Unstarted, Unstarted{Node: id, Damaged: id == 1, At: now.Add(-5 * time.Second)})
	}
	if got := codesOf(s.unstarted()); got != "raft_log_damaged node_start_failed" {
		t.Error(got)
	}
}

func TestVerdictOfAnEarlierRelease(t *testing.T) {
	v := JudgeAlone(api.Status{NodeID: 1, Blocked: "no leader", Quorum: api.Quorum{Voters: 3, Needed: 2, Reachable: 1},
		Warnings: []string{"failover is paused: a", "node 2 does not answer: b"}}, view("rxx"))
	if v.Severity != critical || codesOf(v.Findings) != "no_quorum node_down node_down failover_paused" {
		t.Errorf("%+v", v)
	}
}
