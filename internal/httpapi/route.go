package httpapi

import (
	"context"
	"net/http"
	"slices"
	"strings"
)

// route declares a request of the API. Its access check, its limits, the check of its parameters, and its entries in
// docs/openapi.json and docs/reference/http-api.md follow from it.
type route struct {
	pattern string // the method and the path
	id      string // of the operation in OpenAPI
	need    Scope  // of the token
	local   class  // who needs no token, on a node that requires none
	params  string // keys of parameters, with spaces between them
	traits  traits
	summary string
	example string // of the body
	handler
}

// traits lists how a route differs from most. A public route is always unlimited and lenient: it takes
// microseconds, load balancers must get it however busy the node is, and they add parameters of their own.
type traits uint8

const (
	unlimited  traits = 1 << iota // MaxInFlight does not apply: a stream has a limit of its own
	lenient                       // the query string is not checked
	upload                        // the handler reads the body while it arrives
	unrecorded                    // a change that the journal omits: programs write thousands of keys a second
	byOptions                     // OPTIONS is answered like GET, because some load balancers use it
)

// routes returns all routes, in the order of the reference.
func (s *service) routes() []route {
	return slices.Concat(s.statusRoutes(), s.keyRoutes(), s.stateRoutes(), s.operatorRoutes(), s.upgradeRoutes(),
		s.probeRoutes(), s.pageRoutes())
}

// paramDryRun is only for routes whose backend stops for package dry. All others reject it.
const paramDryRun = "dry_run"

// paramNames returns the names of the parameters with these keys.
func paramNames(keys string) []string {
	names := strings.Fields(keys)
	for i, key := range names {
		names[i], _, _ = strings.Cut(key, "/")
	}
	return names
}

// parameters has the type and the meaning of each parameter. What follows a slash is not part of the name.
var parameters = map[string][2]string{
	"timeout":      {"string", "How long the node may take, such as 2s; 5s by default, at most 60s"},
	paramDryRun:    {"boolean", "Check the request and answer as usual, but change nothing"},
	"stale":        {"boolean", "Read this node's copy, which needs no quorum"},
	"if_revision":  {"integer", "Write only if the key has this revision; 0: only if it does not exist"},
	"prefix":       {"string", "Only names that begin with this"},
	"limit":        {"integer", "Entries in the answer; 100 by default, at most 1000"},
	"after/key":    {"string", "Continue the list behind this name"},
	"after/seq":    {"integer", "Only events with a higher seq"},
	"after/cursor": {"string", "Continue behind the update with this cursor"},
	"all":          {"boolean", "Include the cluster's own keys"},
	"key":          {"array", "Read these keys instead of a list; combines only with stale"},
	"kind":         {"string", "key, setting, shard or node; all by default"},
	"from":         {"integer", "Begin with the updates of this revision"},
	"follow":       {"boolean", "Stream new events; true by default"},
	"parks":        {"boolean", "The caller is a proxy: a drain waits until it closes this stream"},
	"timeline":     {"integer", "A replica waits briefly until it has replayed this timeline, up to lsn"},
	"lsn":          {"integer", "See timeline"},
	"partial":      {"boolean", "Accept a restore that cannot be complete"},
	"move_shards":  {"string", "Give the shards of nodes to others, such as 4=1,5=2"},
	"node":         {"integer", "The node whose maintenance ends"},
	"lag":          {"string", "The most LSNs that a replica may be behind, such as 1048576 or 1MB"},
}

// handler answers the requests of a route.
type handler struct {
	// serve returns the document to answer with, or nil if it has answered. After an error it has written nothing.
	serve func(http.ResponseWriter, *request) (any, error)
	// body and answer are a value of the JSON document's type, a media type, or nil.
	body, answer any
}

// Media types other than JSON.
const (
	asBytes  = "application/octet-stream"
	asText   = "text/plain"
	asEvents = "text/event-stream"
)

// shows returns a handler that answers with what this node knows.
func shows[Answer any](f func() Answer) handler {
	return answers(func(context.Context, *request) (Answer, error) { return f(), nil })
}

// answers returns a handler that calls f with the deadline of the request, and answers with its result.
func answers[Answer any](f func(context.Context, *request) (Answer, error)) handler {
	return handler{answer: *new(Answer), serve: func(_ http.ResponseWriter, r *request) (any, error) {
		ctx, cancel := context.WithTimeout(r.Context(), r.timeout)
		defer cancel()
		return f(ctx, r)
	}}
}

// accepts is like answers, for a request with a JSON body.
func accepts[Body, Answer any](f func(context.Context, Body) (Answer, error)) handler {
	return answers(func(ctx context.Context, r *request) (none Answer, _ error) {
		var body Body
		if err := r.decode(&body); err != nil {
			return none, err
		}
		return f(ctx, body)
	}).withBody(*new(Body))
}

// writes returns a handler that lets f write the answer.
func writes(answer any, f func(http.ResponseWriter, *request) error) handler {
	return handler{answer: answer, serve: func(w http.ResponseWriter, r *request) (any, error) { return nil, f(w, r) }}
}

func (h handler) withBody(body any) handler {
	h.body = body
	return h
}
