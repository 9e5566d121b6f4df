package exporter

import (
	"context"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/httpapi"
	"github.com/aiondb/aiondb-ha/internal/httpapi/metrics"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
)

// closedNode sends its whole journal as events once more, and then ends them.
type closedNode struct {
	*fakenode.Node
	tokens credentials.Tokens
}

func (n closedNode) Handler() http.Handler {
	return httpapi.New(n.Node, httpapi.NewAuth(httpapi.NewAccess(nil, n.tokens), nil), nil)
}

func (n closedNode) Events(context.Context) <-chan failover.Record {
	events := make(chan failover.Record, len(n.Records))
	for _, r := range n.Records {
		events <- r
	}
	close(events)
	return events
}

func (n closedNode) serves(t *testing.T, status int, want ...string) {
	t.Helper()
	e, w := New(n, hclog.NewNullLogger()), httptest.NewRecorder()
	e.Wait()
	e.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", nil))
	for _, part := range want {
		if w.Code != status || !strings.Contains(w.Body.String(), part) {
			t.Fatalf("want status %d with:\n%s\ngot %d:\n%s", status, part, w.Code, w.Body)
		}
	}
}

func TestSamplesLookAsTheyDoForEmbedders(t *testing.T) {
	n := closedNode{Node: fakenode.New()}
	n.Samples = []metrics.Sample{
		{Name: "n_lease", Help: "A\nlease.", Type: "gauge", Value: math.Inf(1)},
		{Name: "n_steps", Help: "Steps.", Type: "summary", Value: 1.5, Count: 2, Labels: map[string]string{"s": `"\`}},
		{Name: "n_total", Help: "Things.", Type: "counter", Value: 3, Labels: map[string]string{"node": "1"}},
		{Name: "n_total", Help: "Things.", Type: "counter", Value: 4e7, Labels: map[string]string{"node": "2"}},
	}
	want, err := metrics.Text(n.Samples)
	if err != nil {
		t.Fatal(err)
	}
	n.Samples = append(n.Samples, metrics.Sample{Name: "invalid", Labels: map[string]string{"version": "\xff"}})
	n.serves(t, http.StatusOK, string(want), "\ngo_goroutines ", "\nprocess_cpu_seconds_total ")
}

func TestMetricsNeedAToken(t *testing.T) {
	closedNode{fakenode.New(), credentials.Tokens{Required: true}}.serves(t, http.StatusUnauthorized, "token is required")
}

func TestEachPromotionCountsOnce(t *testing.T) {
	n := closedNode{Node: fakenode.New()}
	n.Records = []failover.Record{
		{Seq: 1, Epoch: 2, Event: machine.EventPromotionComplete, SinceMS: 250, StepMS: 250},
		{Seq: 2, Epoch: 2, Event: machine.EventAcknowledging, SinceMS: 300, StepMS: 50},
		{Seq: 3, Epoch: 4, Event: machine.EventPromotionComplete, SinceMS: 2000, StepMS: 2000},
	}
	const name = "aiondb_ha_failover_duration_seconds"
	n.serves(t, http.StatusOK, name+`_bucket{cause="election",le="0.5"} 1`, name+`_sum{cause="election"} 2.25`,
		name+`_count{cause="election"} 2`, name+`_count{cause="handover"} 0`)
}
