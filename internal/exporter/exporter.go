// Package exporter serves /metrics with prometheus/client_golang, for a node that has the Go runtime to itself: in
// the binary and in the C library. To the metrics of the node it adds histograms, and those of the libraries, the
// runtime and the process.
//
// The root package does not import it, because an embedding program has a registry and a sink of its own.
package exporter

import (
	"context"
	"net/http"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/internal/httpapi/metrics"
)

// Node is the part of *ha.Node that an Exporter uses.
type Node interface {
	Handler() http.Handler
	Events(ctx context.Context) <-chan failover.Record
	Journal(after uint64) []failover.Record
}

// Exporter is the HTTP API of a node, with all metrics. The node still checks who may read them.
type Exporter struct {
	api      http.Handler
	registry *prometheus.Registry
	log      hclog.Logger
	done     chan struct{}
}

// New returns the Exporter of a node. Call CollectLibraries before opening the node, and Wait after closing it.
func New(node Node, log hclog.Logger) *Exporter {
	e := &Exporter{api: node.Handler(), registry: prometheus.NewRegistry(), log: log, done: make(chan struct{})}
	failovers := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "aiondb_ha_failover_duration_seconds",
		Help:    "Time from the last contact with the previous primary until this node was promoted.",
		Buckets: []float64{.025, .05, .1, .25, .5, .75, 1, 1.5, 2.5, 5, 10, 30, 60, 300},
	}, []string{"cause"})
	for _, cause := range []string{failover.CauseSilence, failover.CauseHandover, failover.CauseElection} {
		failovers.WithLabelValues(cause) // increase() would miss the first observation of a new series
	}
	e.registry.MustRegister(failovers, libraries, collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	go func() {
		defer close(e.done)
		observeFailovers(node, failovers)
	}()
	return e
}

// Wait returns when the node is closed and its last failover is counted.
func (e *Exporter) Wait() { <-e.done }

// observeFailovers counts each promotion until the node is closed. It reads them from the journal, which also has
// those from before the call and those that a slow reader of events misses.
func observeFailovers(node Node, byCause *prometheus.HistogramVec) {
	events := node.Events(context.Background())
	var seen uint64
	catchUp := func() {
		journal := node.Journal(0)
		for i, r := range journal {
			if r.Seq > seen && r.Event == machine.EventPromotionComplete {
				f, _ := failover.LastFailover(journal[:i+1])
				byCause.WithLabelValues(f.Cause()).Observe(f.TotalMS / 1000)
				seen = r.Seq
			}
		}
	}
	catchUp()
	for r := range events {
		if r.Event == machine.EventPromotionComplete || r.Event == failover.RecordsSkipped {
			catchUp()
		}
	}
}

// ServeHTTP implements http.Handler.
func (e *Exporter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/metrics" {
		r = r.WithContext(metrics.WithFormat(r.Context(), e.format))
	}
	e.api.ServeHTTP(w, r)
}

// format is a metrics.Format. An invalid metric is logged and does not hide the others.
func (e *Exporter) format(now []metrics.Sample) http.Handler {
	own := prometheus.NewRegistry()
	own.MustRegister(samples(now))
	return promhttp.HandlerFor(prometheus.Gatherers{own, e.registry}, promhttp.HandlerOpts{
		ErrorLog:           e.log.StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Error}),
		ErrorHandling:      promhttp.ContinueOnError,
		DisableCompression: true, // a compressor takes a megabyte for each concurrent request
	})
}

// samples is a prometheus.Collector of the values of one moment.
type samples []metrics.Sample

func (samples) Describe(chan<- *prometheus.Desc) {}

func (all samples) Collect(to chan<- prometheus.Metric) {
	for _, s := range all {
		desc := prometheus.NewDesc(s.Name, s.Help, nil, s.Labels)
		m, err := constant(desc, s)
		if err != nil {
			m = prometheus.NewInvalidMetric(desc, err)
		}
		to <- m
	}
}

func constant(desc *prometheus.Desc, s metrics.Sample) (prometheus.Metric, error) {
	switch s.Type {
	case "summary":
		return prometheus.NewConstSummary(desc, s.Count, s.Value, nil)
	case "counter":
		return prometheus.NewConstMetric(desc, prometheus.CounterValue, s.Value)
	}
	return prometheus.NewConstMetric(desc, prometheus.GaugeValue, s.Value)
}
