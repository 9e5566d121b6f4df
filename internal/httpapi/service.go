// Package httpapi serves the HTTP API of a node: JSON for programs, probes for
// load balancers, metrics for Prometheus and a dashboard.
//
// Package api describes the requests, the answers and the errors. Auth admits
// requests; the table in newService has the Scope that each of them needs.
//
// The package keeps no state of the cluster. Its goroutines end with their
// requests.
package httpapi

import (
	"context"
	"crypto/rand"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/httpapi/metrics"
	"github.com/aiondb/aiondb-ha/internal/overview"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Limits of requests. Package api has more.
const (
	// MaxStreams limits the number of open event streams, MaxWatches that of watches, and
	// MaxInFlight that of other requests. Each applies to each scope by itself: clients with a
	// read token cannot lock out administrators. Public routes have no limit but that on
	// connections.
	MaxStreams  = 64
	MaxWatches  = 1024
	MaxInFlight = 256
)

const (
	// heartbeatInterval is how often an idle event stream sends a comment, so that
	// both ends notice a broken connection.
	heartbeatInterval = 5 * time.Second
	// streamWriteTimeout limits one write to an event stream.
	streamWriteTimeout = 10 * time.Second
)

// Backend is the node that the API serves. Its methods are called concurrently.
type Backend interface {
	Status() api.Status
	Nodes() []api.NodeInfo
	// Probe answers one of the probes, such as api.ProbePrimary.
	Probe(name string) api.Probe
	Metrics() []metrics.Sample

	// Leads reports whether this node is the Raft leader.
	Leads() bool
	// Propose commits a command. If ctx ends before the outcome is known, the error
	// is failover.ErrOutcomeUnknown.
	Propose(ctx context.Context, c command.Command) (fsm.Result, error)
	// ProposeIf commits a write if its key has the revision, or does not exist and
	// revision is 0. Otherwise the error is a *fsm.RevisionError.
	ProposeIf(ctx context.Context, write command.KvWrite, revision uint64) (fsm.Result, error)
	// Submit is Propose, or ProposeIf if revision is not nil, in two steps: the second waits for the
	// outcome. Writes that are submitted in a row cost less.
	Submit(ctx context.Context, write command.KvWrite, revision *uint64) (wait func() (fsm.Result, error))
	// Read calls read once. read must not keep the state.
	Read(ctx context.Context, c fsm.Consistency, read func(*fsm.State)) (fsm.Freshness, error)

	// Watch returns the updates of the replicated state after a place.
	Watch(filter fsm.Filter, after fsm.Cursor) (*fsm.Watcher, error)

	// Switchover makes another node primary, the best replica for protocol.NoNode.
	Switchover(ctx context.Context, to protocol.NodeID) error
	Rules() api.Rules
	// Pause and Resume affect the whole cluster.
	Pause(ctx context.Context, reason string) error
	Resume(ctx context.Context) error
	BeginMaintenance(ctx context.Context, id protocol.NodeID, reason string) error
	EndMaintenance(ctx context.Context, id protocol.NodeID) error
	// RestoreWith gives the replicated state the contents of another, and returns how many commands
	// that took.
	RestoreWith(ctx context.Context, from *fsm.State, o fsm.RestoreOptions) (changed int, err error)
	// AddMember adds a node to the cluster, and returns its ID.
	AddMember(ctx context.Context, m api.AddMember) (protocol.NodeID, error)
	// RemoveMember removes a node from the cluster for good.
	RemoveMember(ctx context.Context, m api.RemoveMember) error
	// ReplaceMember makes a node that has lost its state directory a voter again.
	ReplaceMember(ctx context.Context, m api.Replace) error
	// Timing returns the timing of the cluster, and SetTiming changes it.
	Timing() api.ClusterTiming
	SetTiming(ctx context.Context, timing api.Timing, reason string) error
	// ResetTiming changes it without a quorum.
	ResetTiming(ctx context.Context, timing api.Timing, reason string) (api.TimingReset, error)
	// DiscardData orders a node to give up data that is not the cluster's.
	DiscardData(ctx context.Context, id protocol.NodeID, reason string) error
	// PermitFailover lets one node become primary next although failover is paused
	// or the node is too far behind.
	PermitFailover(ctx context.Context, id protocol.NodeID, reason string) error

	// RecordRequest adds the request of a person to the journal.
	RecordRequest(by, what string)
	// Journal returns the records with a sequence number above after that are still
	// kept, oldest first.
	Journal(after uint64) []failover.Record
	// Failovers returns the failovers in the journals of all nodes, oldest first, and why nodes did not return theirs.
	Failovers(ctx context.Context) (all []failover.Failover, silent map[protocol.NodeID]error)
	// Overview returns everything on the dashboard.
	Overview(ctx context.Context) overview.Overview
	// Events returns new records until ctx ends or the node closes.
	Events(ctx context.Context) <-chan failover.Record
}

type service struct {
	backend   Backend
	auth      *Auth
	routes    map[string]route // by pattern of the mux
	log       hclog.Logger
	mux       *http.ServeMux
	page      page
	boot      string        // distinguishes the event numbers of this process from earlier ones
	heartbeat time.Duration // see heartbeatInterval
	streams   places
	watching  places
	inFlight  places
}

// places limits concurrent requests, by the scope of the caller.
type places [ScopeAdmin + 1]chan struct{}

func newPlaces(limit int) (p places) {
	for scope := range p {
		p[scope] = make(chan struct{}, limit)
	}
	return p
}

// enter takes a place until leave is called. It reports false if all are taken.
func (p *places) enter(scope Scope) (leave func(), ok bool) {
	select {
	case p[scope] <- struct{}{}:
		return func() { <-p[scope] }, true
	default:
		return nil, false
	}
}

// route is a handler and the scope that it needs.
type route struct {
	need   Scope
	answer answerer
}

// answerer answers a request, or returns the error to answer with. After an error
// it must not have written anything.
type answerer func(w http.ResponseWriter, r *http.Request) error

// New returns the handler of the whole API, protected by auth. It is safe for
// concurrent use.
func New(b Backend, auth *Auth, logger hclog.Logger) http.Handler {
	s := newService(b, auth, logger)
	return auth.Wrap(s.need, s)
}

func newService(b Backend, auth *Auth, logger hclog.Logger) *service {
	if logger == nil {
		logger = hclog.NewNullLogger()
	}
	s := &service{
		backend:   b,
		auth:      auth,
		log:       logger,
		mux:       http.NewServeMux(),
		page:      newPage(),
		boot:      rand.Text()[:8],
		heartbeat: heartbeatInterval,
		streams:   newPlaces(MaxStreams),
		watching:  newPlaces(MaxWatches),
		inFlight:  newPlaces(MaxInFlight),
	}
	s.routes = map[string]route{
		"GET /v1/status":           {ScopeRead, s.status},
		"GET /v1/nodes":            {ScopeRead, s.nodes},
		"POST /v1/nodes":           {ScopeAdmin, s.nodeAdd},
		"DELETE /v1/nodes/{id}":    {ScopeAdmin, s.nodeRemove},
		"GET /v1/snapshot":         {ScopeRead, s.snapshotSave},
		"PUT /v1/snapshot":         {ScopeAdmin, s.snapshotRestore},
		"POST /v1/members":         {ScopeAdmin, s.memberAdd},
		"POST /v1/members/remove":  {ScopeAdmin, s.memberRemove},
		"POST /v1/discard":         {ScopeAdmin, s.discard},
		"POST /v1/replace":         {ScopeAdmin, s.replace},
		"GET /v1/shards":           {ScopeRead, s.shards},
		"POST /v1/shards/assign":   {ScopeAdmin, s.shardAssign},
		"POST /v1/shards/transfer": {ScopeAdmin, s.shardTransfer},
		"POST /v1/switchover":      {ScopeAdmin, s.switchover},
		"GET /v1/timing":           {ScopeRead, s.timing},
		"POST /v1/timing":          {ScopeAdmin, s.setTiming},
		"POST /v1/timing/reset":    {ScopeAdmin, s.resetTiming},
		"GET /v1/pause":            {ScopeRead, s.rules},
		"POST /v1/pause":           {ScopeAdmin, s.pause},
		"DELETE /v1/pause":         {ScopeAdmin, s.resume},
		"POST /v1/failover":        {ScopeAdmin, s.permit},
		"GET /v1/config":           {ScopeRead, s.configList},
		"GET /v1/kv":               {ScopeRead, s.kvList},
		"POST /v1/kv":              {ScopeAdmin, s.kvWrites},
		"GET /v1/watch":            {ScopeRead, s.watch},
		"POST /v1/watch":           {ScopeRead, s.watches},
		"GET /v1/events":           {ScopeRead, s.events},
		"GET /v1/failovers":        {ScopeRead, s.failovers},
		"GET /v1/overview":         {ScopeRead, s.overview},
		"GET /metrics":             {ScopeRead, s.metrics},
		"GET /{$}":                 {ScopePublic, s.dashboard}, // the page itself contains no data
		"GET /v1/session":          {ScopePublic, s.sessionGet},
		"POST /v1/session":         {ScopePublic, s.sessionBegin},
		"DELETE /v1/session":       {ScopePublic, s.sessionEnd},
	}
	for _, probe := range probes {
		s.routes["GET /"+probe] = route{ScopePublic, s.probe(probe)}
		s.routes["OPTIONS /"+probe] = route{ScopePublic, s.probe(probe)} // some load balancers use it
	}
	for pattern, row := range s.routes {
		// Streams have limits of their own. Public answers take microseconds, and load
		// balancers must get them however busy the node is.
		if pattern == "PUT /v1/snapshot" {
			s.mux.Handle(pattern, s.limited(row.answer, s.direct)) // it reads the body itself
		} else if pattern == "GET /v1/events" || strings.HasSuffix(pattern, " /v1/watch") || row.need == ScopePublic {
			s.mux.Handle(pattern, s.handler(row.answer))
		} else {
			s.mux.Handle(pattern, s.bounded(row.answer))
		}
	}
	return s
}

// The prefixes of paths that end with a name; see ServeHTTP.
const (
	kvPath     = "/v1/kv/"
	configPath = "/v1/config/"
)

// need returns the scope that a request needs. Unknown paths need a token too, so
// that strangers cannot find out which paths exist.
func (s *service) need(r *http.Request) Scope {
	if path := r.URL.EscapedPath(); strings.HasPrefix(path, kvPath) || strings.HasPrefix(path, configPath) {
		return ScopeByMethod(r)
	}
	if _, pattern := s.mux.Handler(r); pattern != "" {
		return s.routes[pattern].need
	}
	return ScopeRead
}

// ServeHTTP handles the paths that end with a name itself. A ServeMux would clean
// the path "a//b", which is another key.
func (s *service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := r.URL.EscapedPath()
	if key, ok := strings.CutPrefix(path, kvPath); ok {
		s.bounded(s.named("key", key, methods{get: s.kvGet, put: s.kvPut, del: s.kvDelete})).ServeHTTP(w, r)
		return
	}
	if name, ok := strings.CutPrefix(path, configPath); ok {
		s.bounded(s.named("name", name, methods{get: s.configGet, put: s.configPut, del: s.configDelete})).ServeHTTP(w, r)
		return
	}
	if _, pattern := s.mux.Handler(r); pattern == "" {
		s.noRoute(w, r)
		return
	}
	s.mux.ServeHTTP(w, r)
}

// methods are the handlers of one key or setting, nil if the method is not
// allowed.
type methods struct {
	get, put, del func(w http.ResponseWriter, r *http.Request, name string) error
}

// named returns the handler of one key or setting. escaped is its name in the
// path, still percent-encoded.
func (s *service) named(what, escaped string, m methods) answerer {
	return func(w http.ResponseWriter, r *http.Request) error {
		name, err := url.PathUnescape(escaped)
		if err != nil {
			return badRequest("invalid %s in the path: %v", what, err)
		}
		if name == "" {
			return badRequest("the %s in the path is empty: for a list omit the last /", what)
		}
		if err := checkName(what, name); err != nil {
			return err
		}
		switch {
		case r.Method == http.MethodGet || r.Method == http.MethodHead:
			return m.get(w, r, name)
		case r.Method == http.MethodPut:
			return m.put(w, r, name)
		case r.Method == http.MethodDelete && m.del != nil:
			return m.del(w, r, name)
		}
		allowed := "GET, HEAD, PUT"
		if m.del != nil {
			allowed += ", DELETE"
		}
		w.Header().Set("Allow", allowed)
		return methodNotAllowed(r, allowed)
	}
}

// checkName returns an error if the name of a key or setting has a length that is not allowed.
func checkName(what, name string) error {
	if name == "" {
		return badRequest("the %s is empty", what)
	}
	if len(name) > api.MaxKeyLen {
		return api.Errorf(http.StatusRequestEntityTooLarge, api.CodeTooLarge,
			"the %s has %d bytes: at most %d are allowed", what, len(name), api.MaxKeyLen)
	}
	return nil
}

func methodNotAllowed(r *http.Request, allowed string) error {
	return api.Errorf(http.StatusMethodNotAllowed, api.CodeBadRequest,
		"method %s is not allowed on %s: use %s", r.Method, r.URL.Path, allowed)
}

// noRoute answers in JSON, for requests that the mux has no handler for.
func (s *service) noRoute(w http.ResponseWriter, r *http.Request) {
	recorder := &statusRecorder{header: make(http.Header)}
	s.mux.ServeHTTP(recorder, r)
	if recorder.status == http.StatusMethodNotAllowed {
		allowed := recorder.header.Get("Allow")
		w.Header().Set("Allow", allowed)
		s.fail(w, r, methodNotAllowed(r, allowed))
		return
	}
	s.fail(w, r, api.Errorf(http.StatusNotFound, api.CodeNotFound, "%s does not exist", r.URL.Path))
}

// statusRecorder keeps the status and the header of an answer, not its body.
type statusRecorder struct {
	header http.Header
	status int
}

func (p *statusRecorder) Header() http.Header         { return p.header }
func (p *statusRecorder) Write(b []byte) (int, error) { return len(b), nil }
func (p *statusRecorder) WriteHeader(status int)      { p.status = status }

// handler is direct, but calls f when the whole request has arrived.
func (s *service) handler(f answerer) http.Handler {
	return s.direct(func(w http.ResponseWriter, r *http.Request) error {
		if err := receive(w, r); err != nil {
			return err
		}
		return f(w, r)
	})
}

// direct returns f as a handler that answers errors and panics too.
func (s *service) direct(f answerer) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			p := recover()
			if p == http.ErrAbortHandler { //nolint:errorlint // a panic value, not a wrapped error
				panic(p) // the server closes the connection, so that the client notices
			}
			if p != nil {
				s.fail(w, r, s.panicked(r, p))
			}
		}()
		if err := f(w, r); err != nil {
			s.fail(w, r, err)
		}
	})
}

// panicked logs a panic while answering r, and returns what to answer.
func (s *service) panicked(r *http.Request, p any) *api.Error {
	s.log.Error("panic while answering a request", "method", r.Method, "path", r.URL.Path, "panic", p)
	return api.Errorf(http.StatusInternalServerError, api.CodeInternal, "internal error: see the log of the node")
}

// bounded is handler with a limit on concurrent requests.
func (s *service) bounded(f answerer) http.Handler { return s.limited(f, s.handler) }

// limited returns the handler that by makes of f, with a limit on concurrent requests.
func (s *service) limited(f answerer, by func(answerer) http.Handler) http.Handler {
	return by(func(w http.ResponseWriter, r *http.Request) error {
		leave, ok := s.inFlight.enter(caller(r))
		if !ok {
			return api.Errorf(http.StatusServiceUnavailable, api.CodeBusy,
				"the limit of %d concurrent requests is reached: try again", MaxInFlight)
		}
		defer leave()
		return s.recorded(w, r, f)
	})
}
