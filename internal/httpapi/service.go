// Package httpapi serves the HTTP API of a node: JSON for programs, probes for
// load balancers, metrics for Prometheus and a dashboard.
//
// Package api describes the requests, the answers and the errors. Auth admits
// requests; each route declares the Scope that it needs, and which local users need no token.
//
// The package keeps no state of the cluster. Its goroutines end with their
// requests.
package httpapi

import (
	"cmp"
	"context"
	"crypto/rand"
	"iter"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/httpapi/metrics"
	"github.com/aiondb/aiondb-ha/internal/overview"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/position"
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

// heartbeatInterval is how often an idle event stream sends a comment, so that
// both ends notice a broken connection.
const heartbeatInterval = 5 * pace.PollSlow

// Backend is the node that the API serves. Its methods are called concurrently.
type Backend interface {
	Operator
	Upgrader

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

	// RestoreWith gives the replicated state the contents of another, and returns how many commands
	// that took.
	RestoreWith(ctx context.Context, from *fsm.State, o fsm.RestoreOptions) (changed int, err error)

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
	// WatchPrimary returns what the node knows about the primary, and each change, until ctx ends or the node closes.
	// With parks, a drain waits for the end of the loop.
	WatchPrimary(ctx context.Context, parks bool) iter.Seq[api.PrimaryState]
	// Reads returns whether the database should get reads. A replica first waits briefly for a position.
	Reads(ctx context.Context, until protocol.Position) api.ReadState
	// WatchReads returns that state again and again, until ctx ends or the node closes. With parks, a planned stop of a
	// replica waits for the end of the loop.
	WatchReads(ctx context.Context, parks bool) iter.Seq[api.ReadState]
}

type service struct {
	backend   Backend
	auth      *Auth
	endpoints map[string]*endpoint // by method and path
	log       hclog.Logger
	mux       *http.ServeMux
	page      page
	boot      string        // distinguishes the event numbers of this process from earlier ones
	heartbeat time.Duration // see heartbeatInterval
	postgres  func() bool   // whether that is the database
	texts     eventTexts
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
		endpoints: map[string]*endpoint{},
		page:      newPage(),
		boot:      rand.Text()[:8],
		heartbeat: heartbeatInterval,
		streams:   newPlaces(MaxStreams),
		watching:  newPlaces(MaxWatches),
		inFlight:  newPlaces(MaxInFlight),
	}
	s.postgres = sync.OnceValue(func() bool {
		status := b.Status()
		return position.IsPostgres(cmp.Or(status.Database, status.Engine))
	})
	for _, row := range s.routes() {
		s.mount(row)
		if row.traits&byOptions != 0 {
			row.pattern = strings.Replace(row.pattern, http.MethodGet, http.MethodOptions, 1)
			s.mount(row)
		}
	}
	return s
}

// mount makes the service answer a route.
func (s *service) mount(row route) {
	if row.need == ScopePublic {
		row.traits |= unlimited | lenient
	}
	e := &endpoint{route: row, service: s, accepted: paramNames(row.params)}
	s.endpoints[row.pattern] = e
	_, path, _ := strings.Cut(row.pattern, " ")
	if _, e.named = namedPath(path); path == "/" {
		s.mux.Handle(row.pattern+"{$}", e)
	} else if e.named == "" {
		s.mux.Handle(row.pattern, e)
	}
}

// namedPath returns the prefix of a path that ends with the name of a key or a setting, and the wildcard for that
// name. For other paths both are empty. A ServeMux would clean the path "a//b", which is another key.
func namedPath(path string) (prefix, wildcard string) {
	for _, p := range [...][2]string{{"/v1/kv/", "key"}, {"/v1/config/", "name"}} {
		if strings.HasPrefix(path, p[0]) {
			return p[0], p[1]
		}
	}
	return "", ""
}

// need returns the scope that a request needs. Unknown paths need a token too, so
// that strangers cannot find out which paths exist.
func (s *service) need(r *http.Request) Scope {
	if e, named := s.findNamed(r); e != nil {
		return e.need
	} else if named {
		return ScopeByMethod(r)
	}
	if _, pattern := s.mux.Handler(r); pattern != "" {
		return s.endpoints[strings.TrimSuffix(pattern, "{$}")].need
	}
	return ScopeRead
}

// findNamed reports whether the path ends with a name, and returns the endpoint if the method has one.
func (s *service) findNamed(r *http.Request) (e *endpoint, named bool) {
	prefix, wildcard := namedPath(r.URL.EscapedPath())
	method := r.Method
	if method == http.MethodHead {
		method = http.MethodGet
	}
	return s.endpoints[method+" "+prefix+"{"+wildcard+"}"], prefix != ""
}

// ServeHTTP passes a request to its endpoint.
func (s *service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if e, named := s.findNamed(r); e != nil {
		e.ServeHTTP(w, r)
	} else if named {
		s.fail(w, r, methodNotAllowed(w, r, "GET, HEAD, PUT, DELETE"))
	} else if _, pattern := s.mux.Handler(r); pattern == "" {
		s.noRoute(w, r)
	} else {
		s.mux.ServeHTTP(w, r)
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

func methodNotAllowed(w http.ResponseWriter, r *http.Request, allowed string) error {
	w.Header().Set("Allow", allowed)
	return api.Errorf(http.StatusMethodNotAllowed, api.CodeBadRequest,
		"method %s is not allowed on %s: use %s", r.Method, r.URL.Path, allowed)
}

// noRoute answers in JSON, for requests that the mux has no handler for.
func (s *service) noRoute(w http.ResponseWriter, r *http.Request) {
	recorder := &statusRecorder{header: make(http.Header)}
	s.mux.ServeHTTP(recorder, r)
	if recorder.status == http.StatusMethodNotAllowed {
		s.fail(w, r, methodNotAllowed(w, r, recorder.header.Get("Allow")))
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

// panicked logs a panic while answering r, and returns what to answer.
func (s *service) panicked(r *http.Request, p any) *api.Error {
	s.log.Error("panic while answering a request", "method", r.Method, "path", r.URL.Path, "panic", p)
	return api.Errorf(http.StatusInternalServerError, api.CodeInternal, "internal error: see the log of the node")
}
