package daemon

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/aiondb"
	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/httpapi"
	"github.com/aiondb/aiondb-ha/internal/httpapi/metrics"
	"github.com/aiondb/aiondb-ha/internal/settings"
)

// The variables and defaults of AionDB's HTTP port.
const (
	ObservabilityBindEnv     = "AIONDB_OBSERVABILITY_BIND"
	ObservabilityPortEnv     = "AIONDB_OBSERVABILITY_PORT"
	DefaultObservabilityPort = "9187"

	observabilityFailFastEnv = "AIONDB_OBSERVABILITY_FAIL_FAST"
	defaultObservabilityBind = "127.0.0.1"
)

// observability answers AionDB's probes and metrics in place of its server. That server does not run on every node,
// and its own port would also offer the query API, which writes around the gate.
type observability struct {
	node atomic.Pointer[ha.Node]   // nil while it starts
	db   atomic.Pointer[aiondb.DB] // nil on a witness
}

// serveObservability opens the port if the environment names it. It does so before the node opens, because a liveness
// probe must not end a long adoption. As for AionDB, a failure is only a warning unless the environment says otherwise.
func (s *server) serveObservability(ctx context.Context) (stop func(), _ error) {
	host, port := s.process.getenv(ObservabilityBindEnv), s.process.getenv(ObservabilityPortEnv)
	if s.settings.Engine != settings.EngineAionDB || host+port == "" {
		return func() {}, nil
	}
	addr := net.JoinHostPort(strings.Trim(cmp.Or(host, defaultObservabilityBind), "[]"),
		cmp.Or(port, DefaultObservabilityPort))
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err != nil {
		err = fmt.Errorf("open the port for AionDB's probes: %w: correct %s or %s", err, ObservabilityBindEnv,
			ObservabilityPortEnv)
		if fast := s.process.getenv(observabilityFailFastEnv); fast == "1" || strings.EqualFold(fast, "true") {
			return nil, err
		}
		s.log.Warn(err.Error())
		return func() {}, nil
	}
	routes := http.NewServeMux()
	routes.HandleFunc("GET /livez", s.observability.live)
	routes.HandleFunc("GET /healthz", s.observability.ready)
	routes.HandleFunc("GET /readyz", s.observability.ready)
	routes.HandleFunc("GET /metrics", s.observability.metrics)
	server, ended := httpapi.NewServer(routes, s.log), make(chan struct{})
	go func() {
		defer close(ended)
		_ = server.Serve(httpapi.Listener(l)) // it ends with Close
	}()
	return func() { _ = server.Close(); <-ended }, nil
}

// show makes the port report an open node.
func (o *observability) show(node *ha.Node, db ha.Database) {
	if db, ok := db.(*aiondb.DB); ok {
		o.db.Store(db)
	}
	o.node.Store(node)
}

func (o *observability) probe(name string) api.Probe {
	if node := o.node.Load(); node != nil {
		return node.Probe(name)
	}
	return api.Probe{Reason: "the node is starting"}
}

func (o *observability) traffic() (t aiondb.Traffic) {
	if db := o.db.Load(); db != nil {
		t = db.Traffic()
	}
	return t
}

func (o *observability) live(w http.ResponseWriter, _ *http.Request) {
	answerJSON(w, true, map[string]any{"live": true, "service": "aiondb-observability"})
}

// ready succeeds on a standby too, because Docker restarts or flags a container that fails it.
func (o *observability) ready(w http.ResponseWriter, _ *http.Request) {
	ready, state := o.probe(api.ProbeReady), "idle"
	if ready.OK {
		state = "ready"
	}
	answerJSON(w, ready.OK, map[string]any{"state": state, "ready": ready.OK, "reason": ready.Reason,
		"accepting_connections": o.probe(api.ProbePrimary).OK, "active_connections": o.traffic().Active})
}

func answerJSON(w http.ResponseWriter, ok bool, body map[string]any) {
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	if !ok {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_ = json.NewEncoder(w).Encode(body) // the client may have gone
}

func (o *observability) metrics(w http.ResponseWriter, _ *http.Request) {
	sample := func(name, kind, help string, value int64) metrics.Sample {
		return metrics.Sample{Name: "aiondb_pgwire_" + name, Type: kind, Help: help, Value: float64(value)}
	}
	t := o.traffic()
	text, err := metrics.Text([]metrics.Sample{
		sample("connections_total", "counter", "Connections of clients.", t.Connections),
		sample("connections_active", "gauge", "Open connections of clients.", t.Active),
		sample("queries_total", "counter", "Queries and executions that clients have sent.", t.Queries),
		sample("successful_startups_total", "counter", "Logins that have succeeded.", t.Logins),
		sample("failed_startups_total", "counter", "Logins that have failed.", t.FailedLogins),
		sample("authentication_failures_total", "counter", "Logins refused for their role or password.", t.RefusedLogins),
	})
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	_, _ = w.Write(text) // the client may have gone
}
