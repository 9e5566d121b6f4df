package ha

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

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
	coded := Finding{Code: "shop_index", Severity: protocol.SeverityCritical, Text: "a bad index", Next: "rebuild it"}
	c.dbs[replica].report(Condition{Findings: []Finding{coded}})
	third.SetFindings(Finding{Code: "shop_queue", Text: "a long queue"})
	coded.Node, coded.Text = replica, "the database of node "+replica.String()+" warns: a bad index"
	await(t, "the codes of an engine and an embedder", func() bool {
		s := third.Status()
		return slices.Contains(s.Findings, coded) && slices.Contains(s.Warnings, coded.Text) && slices.Contains(s.Findings,
			Finding{Code: "shop_queue", Severity: protocol.SeverityWarning, Node: third.ID(), Text: "a long queue"})
	})
	c.nodes[replica].SetUpdateWarning("an update")
	await(t, "the node and another one show its update", func() bool {
		return slices.Contains(c.nodes[replica].Status().Warnings, "an update") &&
			slices.Contains(third.Status().Warnings, "node "+replica.String()+" warns: an update")
	})
}

func TestOldReportDoesNotCount(t *testing.T) {
	m := gossip.Member{Alive: true, Reported: time.Now(), Report: "{}"}
	if reportedCondition(m, m.Reported) == nil || reportedCondition(m, m.Reported.Add(2*pace.Patience)) != nil {
		t.Error("the age of a report does not decide")
	}
}
