package proxy

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/aiondb/aiondb-ha/api"
)

// metrics are those of one proxy. docs/connect/proxy.md lists them.
type metrics struct {
	registry         *prometheus.Registry
	moves, snapshots prometheus.Counter
	errors, drains   *prometheus.CounterVec
	waiting          prometheus.Gauge
	waits            prometheus.Histogram
}

func newMetrics(p *Proxy) *metrics {
	counter := func(name, help string) prometheus.CounterOpts { return prometheus.CounterOpts{Name: name, Help: help} }
	gauge := func(name, help string, value func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value)
	}
	m := &metrics{
		registry: prometheus.NewRegistry(),
		moves:    prometheus.NewCounter(counter("aiondb_ha_proxy_moves_total", "Sessions that have moved to a new server.")),
		snapshots: prometheus.NewCounter(counter("aiondb_ha_proxy_snapshots_total",
			"Times that the state of a session was read.")),
		errors: prometheus.NewCounterVec(counter("aiondb_ha_proxy_errors_total",
			"Sessions that the proxy has refused or ended with an error."), []string{"sqlstate"}),
		drains: prometheus.NewCounterVec(counter("aiondb_ha_proxy_drains_total",
			"Announced handovers, by whether all sessions were parked in time."), []string{"result"}),
		waiting: prometheus.NewGauge(prometheus.GaugeOpts{Name: "aiondb_ha_proxy_waiting_sessions",
			Help: "Sessions whose login or request waits for a primary."}),
		waits: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "aiondb_ha_proxy_wait_seconds",
			Help:    "Time that a login or a request has waited for a primary.",
			Buckets: []float64{.01, .05, .1, .25, .5, 1, 2.5, 5, 10, 30}}),
	}
	for _, code := range []string{codeInDoubt, codeShutdown, codeNotNow, codeTooMany} {
		m.errors.WithLabelValues(code) // increase() would miss the first count of a new series
	}
	m.drains.WithLabelValues("parked")
	m.drains.WithLabelValues("late")
	m.registry.MustRegister(m.moves, m.snapshots, m.errors, m.drains, m.waiting, m.waits,
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		gauge("aiondb_ha_proxy_sessions", "Open sessions.", func() float64 { return float64(p.openSessions()) }),
		gauge("aiondb_ha_proxy_epoch", "The highest epoch that a node has reported.",
			func() float64 { return float64(p.feed.view.Load().epoch) }),
		gauge("aiondb_ha_proxy_streams", "Nodes whose stream is open.", func() float64 {
			p.feed.mu.Lock()
			defer p.feed.mu.Unlock()
			return float64(p.feed.tracker.nodes())
		}))
	return m
}

// Handler serves /metrics, and /ready, which answers 200 while the proxy knows a primary, and TLS with it works.
func (p *Proxy) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(p.metrics.registry, promhttp.HandlerOpts{DisableCompression: true}))
	mux.HandleFunc("GET /ready", func(w http.ResponseWriter, _ *http.Request) {
		if v := p.feed.view.Load(); p.stopping.Load() || v.phase == api.PhaseNone {
			http.Error(w, "the proxy stops, or knows no primary", http.StatusServiceUnavailable)
		} else if p.lastTLSFailure.Load().holdsFor(v.address) {
			http.Error(w, "TLS with the primary fails: see the proxy's log", http.StatusServiceUnavailable)
		}
	})
	return mux
}
