package proxy

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/logonce"
	"github.com/aiondb/aiondb-ha/internal/rawio"
)

// The defaults of Config.
const (
	DefaultMaxSessions = 10000
	DefaultWait        = 30 * time.Second
	DefaultStopWait    = 10 * time.Second
)

const (
	// spareConnections may be open beyond the limit of sessions, to cancel a statement or to learn of the limit.
	spareConnections = 256
	// acceptPause follows a failure to accept a connection, such as a lack of file descriptors.
	acceptPause = 50 * time.Millisecond
)

// Config configures a Proxy. Only API or Nodes is required.
type Config struct {
	// API has the addresses of one node or more. The proxy finds the other members there, and uses the same credentials
	// for them.
	API api.Config
	// MembersFile keeps those members for the next start. Default: none.
	MembersFile string
	// Nodes are streams that the proxy follows besides. It asks them for no members.
	Nodes []Node
	// Server has the settings for connections to the servers, in libpq's form: "sslmode=verify-full sslrootcert=FILE".
	Server string
	// TLS is offered to clients. It is required of clients if the proxy listens beyond this machine.
	TLS *tls.Config
	// Reads, if not nil, configures a second address, for reads on replicas.
	Reads *ReadConfig
	// MaxSessions limits the sessions of each address, with those that wait for their login.
	MaxSessions int
	// Wait limits how long a login or a request waits for a primary.
	Wait time.Duration
	// StopWait limits how long open transactions may continue when the proxy stops.
	StopWait time.Duration
	// CustomVariables, if not nil, declares that sessions set no other variables with a dot in their name. Then
	// sessions move without aiondb_guard too.
	CustomVariables []string
	// ProcessID says what a move does about the process ID that the client knows.
	ProcessID ProcessID
	Logger    hclog.Logger
}

// Proxy leads the sessions of clients to the primary.
type Proxy struct {
	cfg     Config
	log     hclog.Logger
	perUser hclog.Logger // for lines that each session can cause
	feed    *feed
	keys    *keyring
	members *members
	reads   *reads // nil without an address for reads
	metrics *metrics
	exposed bool // other machines can connect

	remembers  bool             // it has begun with members of its last run
	firstLogin func() time.Time // returns the time of its first call; see awaitsEngine

	sessions    registry
	chores      budget
	refusals    budget // for their lines in the log
	liveness    liveness
	connections atomic.Int64
	admitted    atomic.Int64
	stopping    atomic.Bool
	dials       dials

	lastTLSFailure atomic.Pointer[tlsFailure] // nil after a login
}

// New checks a configuration, and returns its proxy.
func New(cfg Config) (*Proxy, error) {
	server, err := serverConfig(cfg.Server, "localhost:5432")
	if err != nil {
		return nil, err
	}
	liveness, err := parseLiveness(server.RuntimeParams)
	if err := cmp.Or(err, cfg.ProcessID.check()); err != nil {
		return nil, err
	}
	if cfg.TLS != nil {
		cfg.TLS = cfg.TLS.Clone()
		cfg.TLS.NextProtos = []string{alpnProtocol}
	}
	for _, name := range cfg.CustomVariables {
		if !customName.MatchString(name) {
			return nil, fmt.Errorf("%q is not the name of a custom variable: want one such as app.tenant", name)
		}
	}
	cfg.MaxSessions = cmp.Or(cfg.MaxSessions, DefaultMaxSessions)
	cfg.Wait, cfg.StopWait = cmp.Or(cfg.Wait, DefaultWait), cmp.Or(cfg.StopWait, DefaultStopWait)
	cfg.Logger = cmp.Or(cfg.Logger, hclog.NewNullLogger())
	p := newProxy(cfg, liveness)
	p.keys = newKeyring(cfg.API, cfg.Server)
	if p.members, err = newMembers(p.feed, p.keys, cfg); err != nil {
		return nil, err
	}
	p.remembers = len(p.members.remembered) > 0
	p.metrics = newMetrics(p)
	p.feed.park, p.feed.changed = p.park, p.rouse
	if cfg.Reads != nil {
		reads := *cfg.Reads
		reads.Wait = cmp.Or(reads.Wait, DefaultReadWait)
		p.reads = newReads(p, reads)
		p.reads.front.keys = p.keys
	}
	return p, nil
}

// newProxy returns what each address has of its own.
func newProxy(cfg Config, liveness liveness) *Proxy {
	return &Proxy{cfg: cfg, log: cfg.Logger, perUser: logonce.Logger(cfg.Logger, time.Now), feed: newFeed(cfg.Logger),
		liveness: liveness, sessions: registry{byKey: map[string]*session{}}, firstLogin: sync.OnceValue(time.Now)}
}

// Serve accepts clients until ctx ends. Then it closes l, lets open transactions end, and returns when all sessions
// are closed. Call it once.
func (p *Proxy) Serve(ctx context.Context, l net.Listener) error {
	listeners := map[*Proxy]net.Listener{p: l}
	if p.reads != nil {
		listeners[p.reads.front] = p.reads.cfg.Listener
		defer p.reads.workers.Wait()
		defer p.reads.cfg.Listener.Close()
	}
	defer l.Close()
	for _, l := range listeners {
		if err := p.CheckAddress(l.Addr()); err != nil {
			return err
		}
	}
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	var feed, addresses sync.WaitGroup
	defer feed.Wait()
	defer stop()
	if p.reads != nil {
		p.reads.running = running
		feed.Go(func() { p.reads.run(running) })
	}
	feed.Go(func() { p.members.run(running) })
	for address, l := range listeners {
		feed.Go(func() { address.spareBusyServers(running) })
		addresses.Go(func() { address.accept(ctx, l) })
	}
	addresses.Wait()
	return nil
}

// accept serves the clients of one address.
func (p *Proxy) accept(ctx context.Context, l net.Listener) {
	p.exposed = !isLocal(l.Addr())
	running, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	var clients sync.WaitGroup
	defer context.AfterFunc(ctx, func() { l.Close() })()
	for {
		conn, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			break
		} else if err != nil {
			p.perUser.Warn("cannot accept a connection", "error", err)
			sleep(ctx, acceptPause)
			continue
		}
		if p.connections.Add(1) > int64(p.cfg.MaxSessions)+spareConnections {
			p.connections.Add(-1)
			p.metrics.errors.WithLabelValues(codeTooMany).Inc()
			p.perUser.Warn("refused a connection: too many are open; see --max-sessions", "client", clientAddress(conn))
			conn.Close()
			continue
		}
		clients.Go(func() {
			defer p.connections.Add(-1)
			s := newSession(p, rawio.Wrap(conn))
			if p.reads != nil && p == p.reads.front {
				s.reader = new(demand)
			}
			s.serve(running, ctx)
		})
	}
	p.stopping.Store(true)
	p.log.Info("stopping", "address", l.Addr().String(), "sessions", p.admitted.Load())
	for _, s := range p.sessions.all() {
		s.stopIfIdle()
	}
	defer time.AfterFunc(p.cfg.StopWait, abort).Stop()
	clients.Wait()
}

// KnowsCluster reports whether the proxy has heard of a primary, or remembers members. It then does not depend on the
// nodes that it was given.
func (p *Proxy) KnowsCluster() bool { return p.remembers || p.feed.view.Load().epoch > 0 }

// openSessions returns the number of sessions at both addresses.
func (p *Proxy) openSessions() int64 {
	if p.reads != nil {
		return p.admitted.Load() + p.reads.front.admitted.Load()
	}
	return p.admitted.Load()
}

// rouse shows a new view to the sessions.
func (p *Proxy) rouse() {
	v := p.feed.view.Load()
	for _, s := range p.sessions.all() {
		s.rouse(v)
	}
}
