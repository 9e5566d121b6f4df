package httpapi

import (
	"context"
	"net/http"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/httpapi/metrics"
	"github.com/aiondb/aiondb-ha/internal/overview"
)

// statusRoutes declares the routes that describe the cluster.
func (s *service) statusRoutes() []route {
	return []route{
		{pattern: "GET /v1/status", id: "status", need: ScopeRead, local: anyUser,
			summary: "What this node knows about itself and the cluster", handler: shows(s.backend.Status)},
		{pattern: "GET /v1/nodes", id: "nodes", need: ScopeRead, local: anyUser, params: "stale",
			summary: "What this node knows about all nodes",
			handler: shows(func() api.Nodes { return api.Nodes{Nodes: s.backend.Nodes()} })},
		{pattern: "GET /v1/overview", id: "overview", need: ScopeRead, local: anyUser,
			summary: "What the dashboard shows of all nodes", handler: answers(s.overview)},
		{pattern: "GET /v1/events", id: "events", need: ScopeRead, local: anyUser,
			params: "after/seq follow", traits: unlimited,
			summary: "The journal of this node: a stream of Event, or a list with follow=false",
			handler: writes(api.Events{}, s.events)},
		{pattern: "GET /v1/primary/watch", id: "watchPrimary", need: ScopeRead, local: anyUser,
			params: "parks", traits: unlimited,
			summary: "Follow the primary and its handovers: a stream of PrimaryState",
			handler: writes(asEvents, s.watchPrimary)},
		{pattern: "GET /v1/reads", id: "reads", need: ScopeRead, local: anyUser, params: "timeline lsn",
			summary: "Whether this node's database should get reads, and how current they are", handler: answers(s.reads)},
		{pattern: "GET /v1/reads/watch", id: "watchReads", need: ScopeRead, local: anyUser,
			params: "parks", traits: unlimited,
			summary: "Follow that, and the planned stops of a replica: a stream of ReadState",
			handler: writes(asEvents, s.watchReads)},
		{pattern: "GET /v1/failovers", id: "failovers", need: ScopeRead, local: anyUser,
			summary: "The failovers in the journals of all nodes", handler: answers(s.failovers)},
		{pattern: "GET /metrics", id: "metrics", need: ScopeRead, local: anyUser, traits: lenient,
			summary: "Metrics for Prometheus", handler: writes(asText, s.metrics)},
	}
}

func (s *service) overview(_ context.Context, r *request) (overview.Overview, error) {
	return s.backend.Overview(r.Context()), nil
}

// metrics answers with the metrics for Prometheus.
func (s *service) metrics(w http.ResponseWriter, r *request) error {
	if format := metrics.FormatOf(r.Context()); format != nil {
		format(s.backend.Metrics()).ServeHTTP(w, r.Request)
		return nil
	}
	text, err := metrics.Text(s.backend.Metrics())
	if err != nil {
		s.log.Error("invalid metrics", "error", err)
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	_, _ = w.Write(text)
	return nil
}
