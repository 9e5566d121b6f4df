package metrics_test

import (
	"flag"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/httpapi/metrics"
	"github.com/aiondb/aiondb-ha/internal/lab/embedded"
	"github.com/aiondb/aiondb-ha/protocol"
)

var update = flag.Bool("update", false, "write the generated documents again")

// occasional has the metrics that only some clusters have.
var occasional = metrics.Observed{Status: api.Status{Replicas: []api.Replica{{}}, Archive: &protocol.ArchiveState{},
	Findings: []protocol.Finding{{Code: "node_down", Severity: protocol.SeverityWarning}}}}

// docs/reference/metrics.md has a row for every metric that running nodes have.
func TestMetricsReference(t *testing.T) {
	c := embedded.Start(t)
	primary := c.Nodes[c.Primary(protocol.NoNode)]
	embedded.Await(t, "the metrics that appear later", func() bool {
		text := scrape(t, primary)
		return strings.Contains(text, "node_round_trip") && strings.Contains(text, "failover_step")
	})
	rows := map[string]string{}
	for _, n := range []*ha.Node{primary, withCertificates(t, c.Config(1))} {
		for _, s := range append(samples(t, n), occasional.Samples()...) {
			rows[s.Name] = fmt.Sprintf("| `%s` | %s | %s | %s |\n", s.Name, s.Type,
				strings.Join(slices.Sorted(maps.Keys(s.Labels)), ", "), s.Help)
		}
	}
	const file, head = "docs/reference/metrics.md", "| metric | type | labels | meaning |\n| --- | --- | --- | --- |\n"
	want, _, _ := strings.Cut(readFile(t, top+file), head)
	want += head + strings.Join(slices.Sorted(maps.Values(rows)), "")
	if *update {
		if err := os.WriteFile(top+file, []byte(want), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if readFile(t, top+file) != want {
		t.Errorf("%s is out of date: run go test ./internal/httpapi/metrics -update", file)
	}
}

// samples returns what a scrape of a node is made of.
func samples(t *testing.T, n *ha.Node) []metrics.Sample {
	got := make(chan []metrics.Sample, 1)
	keep := func(all []metrics.Sample) http.Handler {
		return http.HandlerFunc(func(http.ResponseWriter, *http.Request) { got <- all })
	}
	scrapeFrom(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n.Handler().ServeHTTP(w, r.WithContext(metrics.WithFormat(r.Context(), keep)))
	}))
	return <-got
}
