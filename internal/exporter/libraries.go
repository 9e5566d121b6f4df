package exporter

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	gometrics "github.com/hashicorp/go-metrics"
	"github.com/prometheus/client_golang/prometheus"
)

// maxLibrarySeries bounds the memory for the metrics of the libraries. Further ones are dropped.
const maxLibrarySeries = 2000

// libraries has the metrics of this process, because go-metrics has one sink for a process.
var libraries = newSink()

// CollectLibraries makes every Exporter serve the metrics of hashicorp/raft, memberlist and the log
// store, which use the global sink of go-metrics. Only a program whose sink is not in use may
// call it.
func CollectLibraries() error {
	_, err := gometrics.NewGlobal(&gometrics.Config{
		EnableTypePrefix: true, // tells times from other samples
		TimerGranularity: time.Second,
		FilterDefault:    true,
	}, libraries)
	return err
}

// sink implements gometrics.MetricSink and prometheus.Collector. Updates of known series do not allocate.
type sink struct {
	histograms map[string]prometheus.Histogram // by the name of the timer that they show

	mu     sync.RWMutex
	series map[string]*series // by type, name and labels
}

type series struct {
	prometheus.Metric
	update    func(float64)
	unit      float64              // converts a value to the unit of the metric
	histogram prometheus.Histogram // nil for most
}

func newSink() *sink {
	histogram := func(name, help string) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help,
			Buckets: prometheus.ExponentialBuckets(125e-6, 2, 17)}) // up to 8 s
	}
	return &sink{series: map[string]*series{}, histograms: map[string]prometheus.Histogram{
		"raft.commitTime": histogram("aiondb_ha_commit_duration_seconds",
			"Time from appending an entry on the leader until a quorum has stored it."),
		"raft.jsonl.storeLogs": histogram("aiondb_ha_log_sync_duration_seconds",
			"Time to write and sync a batch of entries of the Raft log."),
	}}
}

// Describe sends nothing, because the series appear while the node runs.
func (s *sink) Describe(chan<- *prometheus.Desc) {}

// Collect sends all series. It holds no lock meanwhile, so that Raft never waits for a scrape.
func (s *sink) Collect(to chan<- prometheus.Metric) {
	s.mu.RLock()
	all := slices.Collect(maps.Values(s.series))
	s.mu.RUnlock()
	for _, one := range all {
		to <- one.Metric
	}
	for _, h := range s.histograms {
		to <- h
	}
}

// find returns the series of a key, which starts with its type, or nil if there are too many.
func (s *sink) find(key []string, labels []gometrics.Label) *series {
	var buf [256]byte
	id := buf[:0]
	for _, part := range key {
		id = append(append(id, part...), 0)
	}
	for _, l := range labels {
		id = append(append(append(append(id, l.Name...), 1), l.Value...), 0)
	}
	s.mu.RLock()
	found := s.series[string(id)]
	s.mu.RUnlock()
	if found != nil {
		return found
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if found = s.series[string(id)]; found == nil && len(s.series) < maxLibrarySeries {
		found = s.newSeries(key, labels)
		s.series[string(id)] = found
	}
	return found
}

// inMilliseconds lists the metrics that contain a time but are no timers.
var inMilliseconds = []string{"raft.leader.lastContact", "raft.fsm.lastRestoreDuration", "raft.leader.oldestLogAge"}

func (s *sink) newSeries(key []string, labels []gometrics.Label) *series {
	kind, original := key[0], strings.Join(key[1:], ".")
	one := &series{unit: 1, histogram: s.histograms[original]}
	o := prometheus.Opts{Name: "aiondb_ha_" + snakeCase(original), Help: "The metric " + original + " of a library.",
		ConstLabels: prometheus.Labels{}}
	for _, l := range labels {
		o.ConstLabels[snakeCase(l.Name)] = l.Value
	}
	if slices.Contains(inMilliseconds, original) {
		one.unit = 1e-3
	}
	if kind == "timer" || one.unit != 1 {
		o.Name += "_seconds"
	}
	switch kind {
	case "counter":
		o.Name += "_total"
		counter := prometheus.NewCounter(prometheus.CounterOpts(o))
		one.Metric, one.update = counter, func(v float64) { counter.Add(max(v, 0)) } // Add panics below 0
	case "gauge":
		gauge := prometheus.NewGauge(prometheus.GaugeOpts(o))
		one.Metric, one.update = gauge, gauge.Set
	default:
		summary := prometheus.NewSummary(prometheus.SummaryOpts{Name: o.Name, Help: o.Help, ConstLabels: o.ConstLabels})
		one.Metric, one.update = summary, summary.Observe
	}
	return one
}

// snakeCase converts raft.commitTime to raft_commit_time.
func snakeCase(name string) string {
	var b strings.Builder
	lower := false // the last character was a lower-case letter
	for _, c := range name {
		switch {
		case unicode.IsUpper(c):
			if lower {
				b.WriteByte('_')
			}
			b.WriteRune(unicode.ToLower(c))
		case unicode.IsLower(c) || unicode.IsDigit(c):
			b.WriteRune(c)
		default:
			b.WriteByte('_')
		}
		lower = unicode.IsLower(c)
	}
	return b.String()
}

func (s *sink) put(key []string, value float32, labels []gometrics.Label) {
	if one := s.find(key, labels); one != nil {
		one.update(float64(value) * one.unit)
		if one.histogram != nil {
			one.histogram.Observe(float64(value) * one.unit)
		}
	}
}

func (s *sink) SetGauge(key []string, v float32)                                   { s.put(key, v, nil) }
func (s *sink) SetGaugeWithLabels(key []string, v float32, l []gometrics.Label)    { s.put(key, v, l) }
func (s *sink) IncrCounter(key []string, v float32)                                { s.put(key, v, nil) }
func (s *sink) IncrCounterWithLabels(key []string, v float32, l []gometrics.Label) { s.put(key, v, l) }
func (s *sink) AddSample(key []string, v float32)                                  { s.put(key, v, nil) }
func (s *sink) AddSampleWithLabels(key []string, v float32, l []gometrics.Label)   { s.put(key, v, l) }

// EmitKey ignores single events, for which Prometheus has no type. No library uses them.
func (s *sink) EmitKey([]string, float32) {}
