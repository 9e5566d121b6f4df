package ha

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

func (d *modelDatabase) Condition() Condition {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.reports
}

func (d *modelDatabase) report(c Condition) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reports = c
}

// awaitProbes waits until exactly the listed probes of a node succeed.
func awaitProbes(t *testing.T, n *Node, want string) {
	t.Helper()
	server := httptest.NewServer(n.Handler())
	defer server.Close()
	await(t, "the probes that succeed are "+want, func() bool {
		var green []string
		for probe := range strings.FieldsSeq("primary master read-write read-only read-only?lag=1MB replica " +
			"replica?lag=1MB replica?lag=2MB ready health") {
			answer, err := server.Client().Get(server.URL + "/" + probe)
			if err != nil {
				t.Fatal(err)
			}
			_ = answer.Body.Close()
			if answer.StatusCode == http.StatusOK {
				green = append(green, probe)
			}
		}
		return strings.Join(green, " ") == want
	})
}

func TestConditionOfTheDatabaseShowsEverywhere(t *testing.T) {
	c := newTestCluster(t)
	primary := c.primary(protocol.NoNode)
	replica := primary%3 + 1
	third := c.nodes[replica%3+1]
	for _, step := range []struct {
		node                  protocol.NodeID
		condition             Condition
		probes, warning, risk string
	}{
		{primary, Condition{Fault: "commits hang"}, "health", "does not serve: commits hang", "commits hang"},
		{primary, Condition{Warnings: []string{"a slot is idle"}},
			"primary master read-write read-only read-only?lag=1MB ready health", "warns: a slot is idle", ""},
		{replica, Condition{Copy: &CopyProgress{DoneBytes: 2e6, TotalBytes: 9e6}}, "health", "2 of 9 MB", "being copied"},
		{replica, Condition{ReplayLag: 2 << 20}, "read-only replica replica?lag=2MB ready health", "", "2097152 LSNs"},
		{replica, Condition{RestartFault: "no module"},
			"read-only read-only?lag=1MB replica replica?lag=1MB replica?lag=2MB ready health", "", "come back: no module"},
		{replica, Condition{}, "read-only read-only?lag=1MB replica replica?lag=1MB replica?lag=2MB ready health", "", ""},
	} {
		c.dbs[step.node].report(step.condition)
		awaitProbes(t, c.nodes[step.node], step.probes)
		await(t, "another node shows "+step.warning+" and "+step.risk, func() bool {
			s := third.Status()
			return strings.Contains(strings.Join(s.Warnings, "\n"), step.warning) &&
				strings.Contains(s.RestartRisk, step.risk) && (s.RestartRisk == "") == (step.risk == "")
		})
	}
	c.nodes[replica].SetUpdateWarning("an update")
	await(t, "the node and another one show its update", func() bool {
		return slices.Contains(c.nodes[replica].Status().Warnings, "an update") &&
			slices.Contains(third.Status().Warnings, "node "+replica.String()+" warns: an update")
	})
}

func TestLongConditionFitsAReport(t *testing.T) {
	long := &api.Condition{Fault: strings.Repeat("é<", 5000), Warnings: slices.Repeat([]string{"w"}, 500)}
	now := time.Now()
	m := gossip.Member{Alive: true, Reported: now, Report: string(encodeCondition(long))}
	got := reportedCondition(m, now)
	if len(m.Report) > gossip.MaxReportLen || got == nil || !strings.HasPrefix(got.Fault, "é<é<") ||
		!strings.HasSuffix(got.Warnings[0], "500 more") || long.Warnings[0] != "w" {
		t.Errorf("the report is %s", m.Report)
	}
	if reportedCondition(m, now.Add(2*pace.Patience)) != nil {
		t.Error("an old report counts")
	}
}

func TestServerVersionsAreCompared(t *testing.T) {
	node := func(id protocol.NodeID, version string) NodeInfo {
		return NodeInfo{NodeID: id, Condition: apiCondition(&Condition{Version: version})}
	}
	nodes := []NodeInfo{node(1, "0.1.0"), node(2, ""), {NodeID: 3}, node(4, "0.1.0")}
	if text := serverVersionWarning(nodes); text != "" {
		t.Error(text)
	}
	if text := serverVersionWarning(append(nodes, node(5, "0.2.0"))); !strings.Contains(text, "node 4, 0.2.0 on node 5") {
		t.Errorf("got %q", text)
	}
}
