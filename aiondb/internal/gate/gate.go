// Package gate is the proxy between SQL clients and the server of a primary. It holds each answer until the
// cluster may give it. It reads as much SQL as it needs to see what the server's log will not replay: rollbacks to
// savepoints, which it reports, and objects that a start forgets, of which it warns. It also lets writes take
// turns where the server would lose or duplicate rows; see package schedule.
package gate

import (
	"cmp"
	"context"
	"crypto/subtle"
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// MaxConnections limits the connections of clients. The server has a lower limit of its own.
	MaxConnections = 4096
	// EpochParameter is the parameter that tells a client the epoch of its session.
	EpochParameter = "aiondb_ha_epoch"
)

// Config is what a Gate needs.
type Config struct {
	Epoch protocol.Epoch
	// TLS may be nil. RequireTLS refuses clients that do not use it.
	TLS        *tls.Config
	RequireTLS bool
	// ReservedUser is the prefix of the roles that clients may not use.
	ReservedUser string
	// OwnUser returns the role of the nodes, which clients may not alter or drop.
	OwnUser func() string
	// Dial connects to the server on behalf of a client, for a session or for a cancel request.
	Dial func(ctx context.Context, client net.Addr, cancels bool) (net.Conn, error)
	// Confirm returns nil when everything that the server has answered so far may reach clients.
	Confirm func() error
	// Mark makes the server log the start of a transaction, and returns its ID.
	Mark func() (uint64, error)
	// Suspend waits for the node's own statement, and delays the next until resume is called.
	Suspend func() (resume func())
	// Undo receives a rollback to a savepoint: the transaction has undone what it logged between two marks.
	Undo func(transaction, savepointMark, rollbackMark uint64)
	// Forgets receives the name of something that a client has created, and that a start of the server forgets.
	Forgets func(what string)
	// Scheduler returns that of the server. If it is nil, writes pass as they come.
	Scheduler func() *Scheduler
	// Traffic may be nil.
	Traffic *Traffic
	Logger  hclog.Logger
}

// Gate serves the clients of one epoch.
type Gate struct {
	cfg         Config
	answered    atomic.Uint64
	busy        counter // sessions that are in a statement or a transaction
	definitions counter // see requests.define

	mu       sync.Mutex
	sessions map[*session]struct{}
	readOnly bool
	holds    int
	released chan struct{} // closed when holds becomes 0
}

// New returns a Gate that does not serve yet.
func New(cfg Config) *Gate {
	cfg.Traffic = cmp.Or(cfg.Traffic, new(Traffic))
	return &Gate{cfg: cfg, sessions: map[*session]struct{}{}}
}

// Serve serves clients until ctx ends. Then it closes l and all sessions.
func (g *Gate) Serve(ctx context.Context, l net.Listener) {
	var sessions sync.WaitGroup
	defer sessions.Wait()
	defer l.Close()
	defer context.AfterFunc(ctx, func() { l.Close() })()
	for ctx.Err() == nil {
		conn, err := l.Accept()
		if err != nil {
			select {
			case <-ctx.Done():
			case <-time.After(pace.Tick):
				g.cfg.Logger.Warn("cannot accept a client", "error", err)
			}
			continue
		}
		if s := g.admit(ctx, conn); s != nil {
			sessions.Go(func() { s.serve(ctx.Done()) })
		} else {
			conn.Close()
		}
	}
}

func (g *Gate) admit(ctx context.Context, conn net.Conn) *session {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.sessions) >= MaxConnections {
		return nil
	}
	s := &session{gate: g, client: conn, readOnly: g.readOnly, since: time.Now()}
	s.ctx, s.cancel = context.WithCancelCause(ctx)
	s.answers.forgets, s.answers.status, s.answers.arrived = g.cfg.Forgets, 'I', make(chan struct{}, 1)
	if g.cfg.Scheduler != nil {
		s.scheduler = g.cfg.Scheduler()
	}
	g.sessions[s] = struct{}{}
	return s
}

func (g *Gate) forget(s *session) {
	g.rest(s, func() bool { return true })
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.sessions, s)
}

// cancelWait cancels the statement of the session with a key, if it waits for a turn.
func (g *Gate) cancelWait(key []byte) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for s := range g.sessions {
		if s.claims.Load() && len(key) > 0 && subtle.ConstantTimeCompare(s.key, key) == 1 && s.scheduler.cancel(s) {
			return true
		}
	}
	return false
}

// SetReadOnly sets whether the transactions of sessions are read-only by default. It ends the other sessions.
func (g *Gate) SetReadOnly(on bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.readOnly = on
	for s := range g.sessions {
		if s.readOnly != on {
			s.cancel(nil)
		}
	}
}

// Activity returns a number that grows with every answer of the server, and whether a session is in a statement or
// a transaction.
func (g *Gate) Activity() (answers uint64, busy bool) {
	return g.answered.Load(), g.busy.zero() != nil
}

// ClientActivity counts the sessions that are busy, or have been within some time.
func (g *Gate) ClientActivity(within time.Duration) (a ops.Activity) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for s := range g.sessions {
		a.Add(s.busy, time.Since(s.since), within)
	}
	return a
}

// Hold delays new transactions until release is called. Open ones continue.
func (g *Gate) Hold() (release func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.holds++; g.holds == 1 {
		g.released = make(chan struct{})
	}
	return sync.OnceFunc(func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.holds--; g.holds == 0 {
			close(g.released)
		}
	})
}

// AwaitIdle reports whether all sessions were between transactions within a time limit. A session that pipelines
// may count as idle too early, so no promise about data may rest on the result.
func (g *Gate) AwaitIdle(ctx context.Context, limit time.Duration) bool {
	idle := g.busy.zero()
	if idle == nil {
		return true
	}
	select {
	case <-idle:
		return true
	case <-ctx.Done():
	case <-time.After(limit):
	}
	return false
}

// Idle reports whether the server has answered every request that a session had sent at the call.
func (g *Gate) Idle() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for s := range g.sessions {
		if !s.answers.idle() {
			return false
		}
	}
	return true
}

// EndTransactions ends the sessions that are in a statement or a transaction.
func (g *Gate) EndTransactions() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for s := range g.sessions {
		if s.busy {
			s.cancel(errInTheWay)
		}
	}
}

// AwaitDefinitions returns when no statement runs that may commit its steps one by one, or when ctx ends.
func (g *Gate) AwaitDefinitions(ctx context.Context) {
	if none := g.definitions.zero(); none != nil {
		select {
		case <-none:
		case <-ctx.Done():
		}
	}
}

// work waits until a session may send to the server. It returns false if the session ends first.
func (g *Gate) work(s *session) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for !s.busy && g.holds > 0 && s.ctx.Err() == nil {
		released := g.released
		g.mu.Unlock()
		select {
		case <-released:
		case <-s.ctx.Done():
		}
		g.mu.Lock()
	}
	if !s.busy && s.ctx.Err() == nil {
		s.busy, s.since = true, time.Now()
		g.busy.add(1)
	}
	return s.busy
}

// rest records that a session is between transactions, if idle says so.
func (g *Gate) rest(s *session, idle func() bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !s.busy || !idle() {
		return
	}
	s.busy, s.since = false, time.Now()
	g.busy.add(-1)
}
