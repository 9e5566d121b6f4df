package main

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/overview"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestRestartRepairsReplicasThatAnUpdateHasBroken(t *testing.T) {
	update := []string{"a newer PostgreSQL is installed: run: aiondb-ha postgres restart /data"}
	conditions := map[rune]*api.Condition{'w': {Warnings: update}, 'u': {Fault: "no library", Warnings: update},
		'f': {Fault: "no data"}, 'd': nil}
	for _, c := range []struct {
		states string // of the nodes: works, updated and broken, another fault, down. Node 1 is primary
		first  protocol.NodeID
		waits  bool
	}{
		{"www", 2, false}, {"wwu", 3, false}, {"wuu", 2, false},
		{"wwf", 2, true}, {"wfu", 3, true}, {"wud", 2, true}, {"uuw", 2, true},
	} {
		var nodes []api.NodeInfo
		for i, state := range c.states {
			nodes = append(nodes, api.NodeInfo{NodeID: protocol.NodeID(i + 1), Voter: true, Primary: i == 0,
				Alive: state != 'd', Condition: conditions[state]})
		}
		sortForOrders(nodes)
		if waits := holdsUpRestart(nodes, nodes[0].NodeID) >= 0; nodes[0].NodeID != c.first || waits != c.waits {
			t.Errorf("%s: node %s is first, and waits: %v", c.states, nodes[0].NodeID, waits)
		}
		if !nodes[2].Primary || (holdsUpRestart(nodes, 1) < 0) != (c.states == "www") {
			t.Errorf("%s: the primary is not last, or does not wait for its replicas", c.states)
		}
	}
}

func TestAbsentReplicaWithoutAVoteHoldsUpNoOrder(t *testing.T) {
	nodes, absent := takersOfOrders([]api.NodeInfo{{NodeID: 1, Voter: true}, {NodeID: 2, Alive: true}, {NodeID: 3},
		{NodeID: 4, Voter: true, Witness: true}})
	if len(nodes) != 2 || nodes[0].NodeID != 1 || nodes[1].NodeID != 2 || !slices.Equal(absent, []string{"3"}) {
		t.Errorf("orders go to %+v, and not to %q", nodes, absent)
	}
}

func TestDelayedVoterRestartsLastAndHoldsUpNobody(t *testing.T) {
	late := &api.Condition{Fault: "no stream", Findings: []protocol.Finding{{Code: codes.PostgresReplayDelayed}}}
	nodes := []api.NodeInfo{{NodeID: 1, Voter: true, Alive: true, Primary: true},
		{NodeID: 2, Voter: true, Alive: true, Condition: late}, {NodeID: 3, Voter: true, Alive: true}}
	if sortForOrders(nodes); nodes[0].NodeID != 3 || nodes[1].NodeID != 2 || holdsUpRestart(nodes, 1) >= 0 {
		t.Errorf("the order is %+v, and the primary waits for index %d", nodes, holdsUpRestart(nodes, 1))
	}
}

func TestRestartWaitsForTheStatus(t *testing.T) {
	late := &api.Condition{Findings: []protocol.Finding{{Code: codes.PostgresReplayDelayed}}}
	restarted := []api.NodeInfo{{NodeID: 1}, {NodeID: 2, Alive: true, Condition: late}}
	for _, c := range []struct {
		node       protocol.NodeID
		down, want time.Duration
	}{
		{1, 4 * overview.FreshFor, 5 * overview.FreshFor}, {1, time.Hour, restartPatience},
		{2, time.Hour, overview.FreshFor}, {3, time.Hour, overview.FreshFor},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			awaitStatus(t.Context(), restarted, func(context.Context) (v api.Verdict, _ api.Status, _ error) {
				if time.Since(began) < c.down {
					v.Findings = findings.Each(findings.DatabaseDown, c.node, "it does not serve")
				}
				return v, api.Status{}, nil
			})
			if took := time.Since(began); took != c.want {
				t.Errorf("%+v: it has waited for %v", c, took)
			}
		})
	}
}

func TestRestartLeavesANewPrimaryForLast(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(api.Status{Leader: 2})
	}))
	defer node.Close()
	c, err := api.NewClient(api.Config{Addresses: []string{node.URL}})
	if err != nil {
		t.Fatal(err)
	}
	left := []api.NodeInfo{{NodeID: 2}, {NodeID: 3}, {NodeID: 1, Primary: true}}
	if !followPrimary(t.Context(), c, left) || left[0].NodeID != 3 || left[2].NodeID != 2 {
		t.Errorf("the order is %+v", left)
	}
	if followPrimary(t.Context(), c, left[2:]) {
		t.Error("a restart that fails would be repeated for ever")
	}
}
