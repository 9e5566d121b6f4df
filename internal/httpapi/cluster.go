package httpapi

import (
	"context"
	"net/http"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/httpapi/metrics"
	"github.com/aiondb/aiondb-ha/protocol"
)

func (s *service) status(w http.ResponseWriter, r *http.Request) error {
	if _, err := parse(r); err != nil {
		return err
	}
	return writeJSON(w, http.StatusOK, s.backend.Status())
}

// nodes answers with what this node knows. ?stale is accepted, but makes no
// difference.
func (s *service) nodes(w http.ResponseWriter, r *http.Request) error {
	if _, err := parse(r, "stale"); err != nil {
		return err
	}
	return writeJSON(w, http.StatusOK, api.Nodes{Nodes: s.backend.Nodes()})
}

// switchover answers after the new primary has taken over.
func (s *service) switchover(w http.ResponseWriter, r *http.Request) error {
	q, err := parse(r)
	if err != nil {
		return err
	}
	var body api.Switchover
	if err := readJSON(r, &body); err != nil {
		return err
	}
	ctx, cancel := q.context(r)
	defer cancel()
	if err := s.backend.Switchover(ctx, body.To); err != nil {
		return err
	}
	return writeJSON(w, http.StatusOK, s.backend.Status())
}

// metrics answers with the metrics for Prometheus.
func (s *service) metrics(w http.ResponseWriter, _ *http.Request) error {
	text, err := metrics.Text(s.backend.Metrics())
	if err != nil {
		s.log.Error("invalid metrics", "error", err)
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	_, _ = w.Write(text)
	return nil
}

// rules answers with the rules for failover that this node knows.
func (s *service) rules(w http.ResponseWriter, r *http.Request) error {
	if _, err := parse(r, "stale"); err != nil {
		return err
	}
	return writeJSON(w, http.StatusOK, s.backend.Rules())
}

func (s *service) pause(w http.ResponseWriter, r *http.Request) error {
	var body api.Pause
	return s.setRule(w, r, &body, func(ctx context.Context) error {
		if body.Node != protocol.NoNode {
			return s.backend.BeginMaintenance(ctx, body.Node, body.Reason)
		}
		return s.backend.Pause(ctx, body.Reason)
	})
}

func (s *service) permit(w http.ResponseWriter, r *http.Request) error {
	var body api.PermitFailover
	return s.setRule(w, r, &body, func(ctx context.Context) error {
		if body.To == protocol.NoNode {
			return badRequest(`want {"to": 2, "reason": "..."}: name the node that may take over`)
		}
		return s.backend.PermitFailover(ctx, body.To, body.Reason)
	})
}

func (s *service) replace(w http.ResponseWriter, r *http.Request) error {
	var body api.Replace
	return s.setRule(w, r, &body, func(ctx context.Context) error {
		if body.Node == protocol.NoNode {
			return badRequest(`want {"node": 2, "reason": "..."}: name the node that has lost its state directory`)
		}
		return s.backend.ReplaceMember(ctx, body)
	})
}

// timing answers with the timing of the cluster.
func (s *service) timing(w http.ResponseWriter, r *http.Request) error {
	if _, err := parse(r); err != nil {
		return err
	}
	return writeJSON(w, http.StatusOK, s.backend.Timing())
}

func (s *service) setTiming(w http.ResponseWriter, r *http.Request) error {
	var body api.SetTiming
	if err := s.decide(r, &body, func(ctx context.Context) error {
		if body.HealthCheckTimeoutMS == 0 {
			return badRequest(`want {"health_check_timeout_ms": 500, "reason": "..."}`)
		}
		return s.backend.SetTiming(ctx, body.Timing, body.Reason)
	}); err != nil {
		return err
	}
	return writeJSON(w, http.StatusOK, s.backend.Timing())
}

func (s *service) resetTiming(w http.ResponseWriter, r *http.Request) error {
	var body api.SetTiming
	var answer api.TimingReset
	if err := s.decide(r, &body, func(ctx context.Context) (err error) {
		if body.HealthCheckTimeoutMS == 0 {
			return badRequest(`want {"health_check_timeout_ms": 1000, "reason": "..."}`)
		}
		answer, err = s.backend.ResetTiming(ctx, body.Timing, body.Reason)
		return err
	}); err != nil {
		return err
	}
	return writeJSON(w, http.StatusOK, answer)
}

// setRule decodes the request into body, sets a rule and answers with all rules.
func (s *service) setRule(w http.ResponseWriter, r *http.Request, body any, set func(context.Context) error) error {
	if err := s.decide(r, body, set); err != nil {
		return err
	}
	return writeJSON(w, http.StatusOK, s.backend.Rules())
}

// decide decodes the request into body and calls set with the deadline of the request.
func (s *service) decide(r *http.Request, body any, set func(context.Context) error) error {
	q, err := parse(r)
	if err != nil {
		return err
	}
	if err := readJSON(r, body); err != nil {
		return err
	}
	ctx, cancel := q.context(r)
	defer cancel()
	return set(ctx)
}

// resume ends the pause, or with ?node= the maintenance of that node.
func (s *service) resume(w http.ResponseWriter, r *http.Request) error {
	q, err := parse(r, "node")
	if err != nil {
		return err
	}
	ctx, cancel := q.context(r)
	defer cancel()
	if text := q.query.Get("node"); text != "" {
		id, parseErr := protocol.ParseNodeID(text)
		if parseErr != nil {
			return badRequest("%v", parseErr)
		}
		err = s.backend.EndMaintenance(ctx, id)
	} else {
		err = s.backend.Resume(ctx)
	}
	if err != nil {
		return err
	}
	return writeJSON(w, http.StatusOK, s.backend.Rules())
}
