package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/api"
)

// patience limits every wait.
const patience = 30 * time.Second

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(patience); !holds(); {
		if (<-tick.C).After(deadline) {
			t.Fatal("waited too long until " + what)
		}
	}
}

// machine leads to a server, until it dies or freezes.
type machine struct {
	net.Listener
	frozen atomic.Bool
	ctx    context.Context
	die    context.CancelFunc
}

func newMachine(t *testing.T, server string) *machine {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	m := &machine{Listener: l}
	m.ctx, m.die = context.WithCancel(t.Context())
	context.AfterFunc(m.ctx, func() { l.Close() })
	go func() {
		for front, err := l.Accept(); err == nil; front, err = l.Accept() {
			if back, err := net.Dial("tcp", server); err == nil {
				context.AfterFunc(m.ctx, func() { front.Close(); back.Close() })
				go m.copy(front, back)
				go m.copy(back, front)
			}
		}
	}()
	return m
}

func (m *machine) copy(to, from net.Conn) {
	defer to.Close()
	for buf := make([]byte, 32<<10); ; {
		n, err := from.Read(buf)
		if m.frozen.Load() {
			<-m.ctx.Done()
		}
		if _, failed := to.Write(buf[:n]); err != nil || failed != nil {
			return
		}
	}
}

// node is the stream of a node that is always primary itself.
type node struct {
	mu      sync.Mutex
	state   api.PrimaryState
	streams map[chan api.PrimaryState]chan struct{} // with a channel that is closed at its end
}

func (n *node) WatchPrimary(ctx context.Context, _ bool) iter.Seq2[api.PrimaryState, error] {
	return func(yield func(api.PrimaryState, error) bool) {
		states, closed := make(chan api.PrimaryState, 100), make(chan struct{})
		n.mu.Lock()
		n.streams[states] = closed
		states <- n.state
		n.mu.Unlock()
		defer close(closed)
		defer func() { n.mu.Lock(); delete(n.streams, states); n.mu.Unlock() }()
		for {
			select {
			case state := <-states:
				if !yield(state, nil) {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}
}

// rig is a proxy before a real server.
type rig struct {
	*Proxy
	t       *testing.T
	server  string
	address string
	node    *node
	machine *machine
	stop    func()
	logged  syncBuffer
	admin   *client // see rigFor
	// login has the options of a URL with which all sessions log in. See isolate.
	login []string
	// replayed and evict are set if the rig stands for an address for reads. See standbyRig.
	replayed, evict func()
}

type syncBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *syncBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *syncBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// newRig returns a proxy before the server with the guard.
func newRig(t *testing.T) *rig {
	t.Parallel()
	return startRig(t, realServers(t).guarded, "127.0.0.1:0", Config{Server: "sslmode=disable"})
}

func startRig(t *testing.T, server, listen string, cfg Config, first ...func(*api.PrimaryState)) *rig {
	r := &rig{t: t, server: server, machine: newMachine(t, server)}
	r.node = &node{streams: map[chan api.PrimaryState]chan struct{}{}, state: api.PrimaryState{Node: 1, Primary: 1,
		Epoch: 1, Address: r.machine.Addr().String(), Engine: enginePostgres, Phase: api.PhaseServing}}
	for _, change := range first {
		change(&r.node.state)
	}
	cfg.Nodes = append(cfg.Nodes, r.node)
	cfg.Logger = hclog.New(&hclog.LoggerOptions{Output: &r.logged, Level: hclog.Trace})
	var err error
	r.Proxy, err = New(cfg)
	check(t, err)
	l, err := Listen(listen)
	check(t, err)
	r.address = l.Addr().String()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- r.Serve(ctx, l) }()
	r.stop = cancel
	t.Cleanup(func() {
		cancel()
		check(t, <-done)
		if strings.Contains(r.logged.String(), "wörd") {
			t.Error("the log has a password")
		}
		if t.Failed() {
			t.Log(r.logged.String())
		}
	})
	eventually(t, "the proxy knows the primary", func() bool { return r.feed.view.Load().epoch == 1 })
	return r
}

// announce changes the state of the node, and waits until the proxy has it. It returns a channel that is closed with
// the present stream.
func (r *rig) announce(change func(*api.PrimaryState)) (closed chan struct{}) {
	r.t.Helper()
	var state api.PrimaryState
	eventually(r.t, "a stream is open", func() bool {
		r.node.mu.Lock()
		defer r.node.mu.Unlock()
		for states, ended := range r.node.streams {
			change(&r.node.state)
			state, closed = r.node.state, ended
			state.Awaited = state.Phase == api.PhaseDraining
			states <- state
		}
		return closed != nil
	})
	eventually(r.t, "the proxy has the news", func() bool {
		v := r.feed.view.Load()
		return v.epoch == state.Epoch && v.phase == state.Phase && v.engine == state.Engine
	})
	return closed
}

func (r *rig) phase(phase api.Phase) {
	r.t.Helper()
	r.announce(func(s *api.PrimaryState) { s.Phase = phase })
}

// drain announces a handover, and returns a channel that is closed when the proxy has parked its sessions.
func (r *rig) drain(left time.Duration) chan struct{} {
	r.t.Helper()
	return r.announce(func(s *api.PrimaryState) { s.Phase, s.LeftMS = api.PhaseDraining, left.Milliseconds() })
}

// park drains until the sessions are parked. It does not wait for their cursors and advisory locks.
func (r *rig) park() {
	r.t.Helper()
	for _, s := range r.sessions.all() {
		s.mu.Lock()
		s.rested = s.rested.Add(-lingerLimit)
		s.mu.Unlock()
	}
	select {
	case <-r.drain(patience):
	case <-time.After(patience):
		r.t.Fatal("the proxy has not parked its sessions")
	}
}

// promote announces a new primary. The old machine is left as it is.
func (r *rig) promote() {
	r.t.Helper()
	r.machine = newMachine(r.t, r.server)
	r.announce(func(s *api.PrimaryState) {
		s.Epoch, s.Address, s.Phase = s.Epoch+1, r.machine.Addr().String(), api.PhaseServing
	})
}

// replace kills the primary, and announces the next.
func (r *rig) replace() {
	r.t.Helper()
	r.machine.die()
	r.promote()
}

func (r *rig) handOver() {
	r.t.Helper()
	r.park()
	r.replace()
}

// until waits until so many sessions have a property.
func (r *rig) until(what string, n int, has func(*session) bool) {
	r.t.Helper()
	eventually(r.t, fmt.Sprint(n, " sessions are ", what), func() bool {
		count := 0
		for _, s := range r.sessions.all() {
			s.mu.Lock()
			if has(s) {
				count++
			}
			s.mu.Unlock()
		}
		return count == n
	})
}

func isHeld(s *session) bool { return s.held }

// client is a session.
type client struct {
	*pgconn.PgConn
	t *testing.T
}

func (c *client) ctx() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	c.t.Cleanup(cancel)
	return ctx
}

// dial logs in. options are those of a URL.
func dial(t *testing.T, address, user, password, options string) (*client, error) {
	c := &client{t: t}
	var err error
	c.PgConn, err = pgconn.Connect(c.ctx(),
		"postgres://"+url.UserPassword(user, password).String()+"@"+address+"/postgres?"+options)
	if err == nil {
		t.Cleanup(func() { c.Conn().Close() })
	}
	return c, err
}

// connect logs in through the proxy.
func (r *rig) connect(user string, options ...string) *client {
	r.t.Helper()
	c, err := dial(r.t, r.address, user, password, strings.Join(slices.Concat(r.login, options), "&"))
	check(r.t, err)
	return c
}

// direct logs in to the server as its superuser.
func (r *rig) direct() *client {
	r.t.Helper()
	c, err := dial(r.t, r.server, "postgres", "", "sslmode=disable&"+strings.Join(r.login, "&"))
	check(r.t, err)
	return c
}

var names atomic.Int64

// table creates a table that everybody may use, and returns its name.
func (r *rig) table(columns string) string {
	r.t.Helper()
	name := fmt.Sprint("t", names.Add(1))
	r.direct().must("create table " + name + " (" + columns + "); grant all on " + name + " to public")
	return name
}

// query returns the rows of the last result, with "|" between values and "\n" between rows.
func (c *client) query(sql string) (string, error) {
	results, err := c.Exec(c.ctx(), sql).ReadAll()
	if err != nil || len(results) == 0 {
		return "", err
	}
	return text(results[len(results)-1]), nil
}

func text(result *pgconn.Result) string {
	var rows []string
	for _, row := range result.Rows {
		var values []string
		for _, value := range row {
			if value == nil {
				value = []byte("NULL")
			}
			values = append(values, string(value))
		}
		rows = append(rows, strings.Join(values, "|"))
	}
	return strings.Join(rows, "\n")
}

func (c *client) must(sql string) string {
	c.t.Helper()
	rows, err := c.query(sql)
	if err != nil {
		c.t.Fatalf("%s: %v", sql, err)
	}
	return rows
}

func (c *client) expect(sql, want string) {
	c.t.Helper()
	if got := c.must(sql); got != want {
		c.t.Fatalf("%s: got %q, want %q", sql, got, want)
	}
}

// start runs a statement in the background.
func (c *client) start(sql string) chan error {
	done := make(chan error, 1)
	go func() { _, err := c.query(sql); done <- err }()
	return done
}

// untilRunning waits until a session runs a statement with a text.
func (c *client) untilRunning(part string) {
	c.t.Helper()
	eventually(c.t, part+" runs", func() bool {
		return c.must("select count(*) from pg_stat_activity where wait_event = 'PgSleep' and query like '%"+part+"%'") == "1"
	})
}

// expectError checks the SQLSTATE of an error, and a part of its message.
func expectError(t *testing.T, err error, code, part string) {
	t.Helper()
	var answer *pgconn.PgError
	if !errors.As(err, &answer) || answer.Code != code || !strings.Contains(answer.Message, part) {
		t.Fatalf("got %v, want SQLSTATE %s with %q", err, code, part)
	}
}

// expectClosed checks that the proxy has closed the session, and why.
func (c *client) expectClosed(part string) {
	c.t.Helper()
	_, err := c.query("select 1")
	expectError(c.t, err, codeShutdown, part)
}

// exchange sends messages, and returns the types of the answers up to the last of so many ReadyForQuery.
func (c *client) exchange(syncs int, messages ...pgproto3.Message) (kinds string) {
	c.t.Helper()
	c.Conn().SetDeadline(time.Now().Add(patience))
	_, err := c.Conn().Write(encode(nil, messages...))
	check(c.t, err)
	for syncs > 0 {
		m, err := c.Frontend().Receive()
		check(c.t, err)
		kinds += string(encode(nil, m)[:1])
		if strings.HasSuffix(kinds, "Z") {
			syncs--
		}
	}
	return kinds
}

// lastWords sends bytes on a new connection, and returns all that comes back.
func lastWords(t *testing.T, address string, request []byte) string {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	check(t, err)
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(patience))
	conn.Write(request)
	answer, _ := io.ReadAll(conn)
	return string(answer)
}
