package metrics_test

import (
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	gometrics "github.com/hashicorp/go-metrics"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/credentials/pki"
	"github.com/aiondb/aiondb-ha/internal/exporter"
	"github.com/aiondb/aiondb-ha/internal/httpapi/metrics"
	"github.com/aiondb/aiondb-ha/internal/lab/embedded"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	top           = "../../../" // of the repository
	rulesFile     = top + "deploy/prometheus/aiondb-ha.rules.yml"
	dashboardFile = top + "deploy/grafana/aiondb-ha.json"
)

// The metrics that the alerts and the dashboard use exist, and Prometheus accepts them.
//
//test:long
func TestMetricsOfDashboardAndAlerts(t *testing.T) {
	if err := exporter.CollectLibraries(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(gometrics.Shutdown)
	c := embedded.Start(t)
	exporters := map[protocol.NodeID]http.Handler{}
	for id, n := range c.Nodes {
		exporters[id] = exporter.New(n, hclog.NewNullLogger())
	}
	old := c.Primary(protocol.NoNode)
	if err := c.Nodes[old].Switchover(c.Context(), protocol.NoNode); err != nil {
		t.Fatal(err)
	}
	next := c.Primary(old)
	for _, name := range []string{"commit", "log_sync", "failover"} {
		counted := regexp.MustCompile("aiondb_ha_" + name + `_duration_seconds_count\S* [1-9]`)
		embedded.Await(t, counted.String(), func() bool { return counted.MatchString(scrapeFrom(t, exporters[next])) })
	}
	embedded.Await(t, "the round trips are measured",
		func() bool { return strings.Contains(scrape(t, c.Nodes[1]), "round_trip") })
	rare, err := metrics.Text(occasional.Samples())
	if err != nil {
		t.Fatal(err)
	}
	texts := []string{string(rare), scrape(t, withCertificates(t, c.Config(1)))}
	for _, n := range c.Nodes {
		texts = append(texts, scrapeFrom(t, exporters[n.ID()]))
	}
	if all := strings.Join(texts, ""); !regexp.MustCompile(`failovers_total{cause="handover"} [1-9]`).MatchString(all) {
		t.Error("the switchover was not counted as a failover")
	}

	exists := map[string]bool{}
	for _, text := range texts {
		for _, line := range regexp.MustCompile(`(?m)^aiondb_ha_\w+`).FindAllString(text, -1) {
			exists[line] = true
		}
		// promtool objects to the unit of this deprecated name.
		text = regexp.MustCompile(`.*aiondb_ha_last_contact_ms.*\n`).ReplaceAllString(text, "")
		promtool(t, text, "check", "metrics")
	}
	for _, file := range []string{rulesFile, dashboardFile} {
		names := regexp.MustCompile(`aiondb_ha_\w+`).FindAllString(readFile(t, file), -1)
		if len(names) < 10 {
			t.Errorf("%s: only %d names found", file, len(names))
		}
		for _, name := range names {
			if !exists[name] {
				t.Errorf("%s uses %s, which no node has", file, name)
			}
		}
	}
	promtool(t, "", "check", "rules", rulesFile)
	promtool(t, "", "test", "rules", top+"deploy/prometheus/testdata/alerts.yml")
}

// The guide has a row for each rule, with its severity and its delay, and no other.
func TestAlertsAreExplained(t *testing.T) {
	guide := readFile(t, top+"docs/operate/monitoring.md")
	rule := regexp.MustCompile(`(?s)alert: (\w+).*?(?:for: (\w+)\s+)?labels: {severity: (\w+)`)
	alerts := rule.FindAllStringSubmatch(readFile(t, rulesFile), -1)
	for _, alert := range alerts {
		row := "\n| " + alert[1] + " | " + strings.TrimSuffix(alert[3]+", "+alert[2], ", ") + " | "
		if !strings.Contains(guide, row) {
			t.Errorf("docs/operate/monitoring.md has no row %q", row)
		}
	}
	if n := strings.Count(guide, "\n| AiondbHa"); n != len(alerts) {
		t.Errorf("docs/operate/monitoring.md explains %d alerts, but there are %d", n, len(alerts))
	}
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	raw, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(raw)
}

func scrape(t *testing.T, n *ha.Node) string {
	t.Helper()
	return scrapeFrom(t, n.Handler())
}

func scrapeFrom(t *testing.T, h http.Handler) string {
	t.Helper()
	server := httptest.NewServer(h)
	defer server.Close()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL+"/metrics", nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	var text bytes.Buffer
	if _, err := text.ReadFrom(response.Body); err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("GET /metrics: %s %v", response.Status, err)
	}
	return text.String()
}

// withCertificates starts a cluster of one node that has certificates for its HA port and its API.
func withCertificates(t *testing.T, cfg ha.Config) *ha.Node {
	t.Helper()
	ca, err := pki.NewCA("test", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := pki.NewNode(ca, cfg.NodeID, transport.NodeURI(cfg.NodeID), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	cfg.Nodes, cfg.DataDir = []string{freeport.Addr(t)}, t.TempDir()
	cfg.Credentials.CA, cfg.Credentials.Certificate, cfg.Credentials.Key = ca.Cert, pair.Cert, ha.NewSecret(pair.Key)
	p, err := ha.Prepare(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := embedded.Keeper(p).ServeAPI("", "", nil); err != nil {
		t.Fatal(errors.Join(err, p.Close()))
	}
	n, err := p.Open(t.Context(), &embedded.Database{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return n
}

// promtool runs Prometheus' own checks, if they are installed.
func promtool(t *testing.T, input string, args ...string) {
	t.Helper()
	if _, err := exec.LookPath("promtool"); err != nil {
		t.Log("left out: promtool is not installed")
		return
	}
	cmd := exec.CommandContext(t.Context(), "promtool", args...)
	cmd.Stdin = strings.NewReader(input)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}
