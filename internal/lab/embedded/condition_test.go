package embedded

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/protocol"
)

// awaitProbes waits until exactly the listed probes of a node succeed.
func awaitProbes(t *testing.T, n *ha.Node, want string) {
	t.Helper()
	server := httptest.NewServer(n.Handler())
	defer server.Close()
	Await(t, "the probes that succeed are "+want, func() bool {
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

//test:long
func TestConditionOfTheDatabaseShowsEverywhere(t *testing.T) {
	t.Parallel()
	c := startSteady(t)
	primary := c.Primary(protocol.NoNode)
	replica := primary%3 + 1
	third := c.Nodes[replica%3+1]
	for _, step := range []struct {
		node                  protocol.NodeID
		condition             ha.Condition
		probes, warning, risk string
	}{
		{primary, ha.Condition{Fault: "commits hang"}, "health", "does not serve: commits hang", "commits hang"},
		{primary, ha.Condition{Warnings: []string{"a slot is idle"}},
			"primary master read-write read-only read-only?lag=1MB ready health", "warns: a slot is idle", ""},
		{replica, ha.Condition{Copy: &ha.CopyProgress{DoneBytes: 2e6, TotalBytes: 9e6}}, "health",
			"2 of 9 MB", "being copied"},
		{replica, ha.Condition{ReplayLag: 2 << 20}, "read-only replica replica?lag=2MB ready health", "", "2097152 LSNs"},
		{replica, ha.Condition{RestartFault: "no module"},
			"read-only read-only?lag=1MB replica replica?lag=1MB replica?lag=2MB ready health", "", "come back: no module"},
		{replica, ha.Condition{}, "read-only read-only?lag=1MB replica replica?lag=1MB replica?lag=2MB ready health", "", ""},
	} {
		c.dbs[step.node].report(step.condition)
		awaitProbes(t, c.Nodes[step.node], step.probes)
		Await(t, "another node shows "+step.warning+" and "+step.risk, func() bool {
			s := third.Status()
			return strings.Contains(strings.Join(s.Warnings, "\n"), step.warning) &&
				strings.Contains(s.RestartRisk, step.risk) && (s.RestartRisk == "") == (step.risk == "")
		})
	}
	coded := ha.Finding{Code: "shop_index", Severity: protocol.SeverityCritical, Text: "a bad index", Next: "rebuild it"}
	c.dbs[replica].report(ha.Condition{Findings: []ha.Finding{coded}})
	third.SetFindings(ha.Finding{Code: "shop_queue", Text: "a long queue"})
	coded.Node, coded.Text = replica, "the database of node "+replica.String()+" warns: a bad index"
	Await(t, "the codes of an engine and an embedder", func() bool {
		s := third.Status()
		return slices.Contains(s.Findings, coded) && slices.Contains(s.Warnings, coded.Text) && slices.Contains(s.Findings,
			ha.Finding{Code: "shop_queue", Severity: protocol.SeverityWarning, Node: third.ID(), Text: "a long queue"})
	})
	c.Nodes[replica].SetUpdateWarning("an update")
	Await(t, "the node and another one show its update", func() bool {
		return slices.Contains(c.Nodes[replica].Status().Warnings, "an update") &&
			slices.Contains(third.Status().Warnings, "node "+replica.String()+" warns: an update")
	})
}
