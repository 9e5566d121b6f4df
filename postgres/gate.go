package postgres

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

// loginTimeout limits the start of a session for another node, and the wait for its last one to end.
const loginTimeout = 5 * time.Second

// receiverName matches the result of nodeName.
var receiverName = regexp.MustCompile(`^node\d+$`)

// gate connects other nodes to the server of this one.
//
// It gives WAL receivers the names that count in the write quorum. Both the names and the quorum are
// then the primary's own matter, so nodes of different releases work together.
type gate struct {
	server  *server
	obey    func(order string) error
	running sync.WaitGroup

	mu      sync.Mutex
	senders map[string]*seat
}

// seat is the place of one node in the write quorum.
type seat struct {
	node net.Conn
	free chan struct{} // closed when the WAL sender has ended
}

// openGate serves the listener of the configuration, if there is one, until stop is called.
func openGate(s *server, obey func(string) error) (stop func()) {
	if s.cfg.Listener == nil {
		return func() {}
	}
	g := &gate{server: s, obey: obey, senders: map[string]*seat{}}
	ctx, cancel := context.WithCancel(context.Background())
	g.running.Go(func() { g.run(ctx, s.cfg.Listener) })
	return func() {
		cancel()
		_ = s.cfg.Listener.Close()
		g.running.Wait()
	}
}

// run serves until the listener is closed. Open connections end with ctx.
func (g *gate) run(ctx context.Context, l net.Listener) {
	for {
		node, err := l.Accept()
		if err != nil {
			return
		}
		g.running.Go(func() {
			defer node.Close()
			defer context.AfterFunc(ctx, func() { _ = node.Close() })()
			if err := g.serve(ctx, node); err != nil && !errors.Is(err, io.EOF) {
				g.server.cfg.Logger.Debug("cannot connect another node to PostgreSQL", "error", err)
			}
		})
	}
}

func (g *gate) serve(ctx context.Context, node net.Conn) error {
	if !g.server.ready() {
		return nil
	}
	login, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	inTime := context.AfterFunc(login, func() { _ = node.Close() })
	if _, err := node.Write([]byte{admitted}); err != nil {
		return err
	}
	hello, err := pgwire.ReadStartup(node)
	if err != nil {
		return err
	}
	if order := hello.Get(orderParameter); order != "" && g.server.cfg.TrustListener && inTime() {
		answerOrder(node, g.obey(order))
		return nil
	}
	if name := hello.Get("application_name"); replicates(hello) && receiverName.MatchString(name) {
		leave, err := g.sit(login, name, node)
		if err != nil {
			return err
		}
		defer leave()
		hello = hello.With("application_name", memberPrefix+name, "wal_sender_timeout", senderTimeout)
	}
	if err := g.server.restorePartials(); err != nil {
		g.server.cfg.Logger.Warn("cannot restore a partial WAL file, so a late replica may need a new copy", "error", err)
	}
	server, greeting, err := g.login(login, hello)
	if err != nil {
		return err
	}
	defer server.Close()
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()
	inTime()
	if len(greeting) > 0 {
		_, _ = node.Write(greeting) // after an error, the copy ends at once
	}
	joinUntilExit(node, server, &g.server.sent)
	return nil
}

func replicates(hello pgwire.Startup) bool { return hello.Get("replication") != "" }

// sit ends the last connection with a name, and waits for the end of its WAL sender. PostgreSQL counts
// senders, not names: a node with two of them would count twice.
func (g *gate) sit(ctx context.Context, name string, node net.Conn) (leave func(), err error) {
	own := &seat{node: node, free: make(chan struct{})}
	for {
		g.mu.Lock()
		old := g.senders[name]
		if old == nil {
			g.senders[name] = own
		}
		g.mu.Unlock()
		if old == nil {
			break
		}
		_ = old.node.Close()
		select {
		case <-old.free:
		case <-ctx.Done():
			return nil, fmt.Errorf("the last WAL sender for %s has not ended: %w", name, context.Cause(ctx))
		}
	}
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.senders, name)
		close(own.free)
	}, nil
}

// login starts a session, and returns what the server has said so far. A node that the listener has
// authenticated enters by the Unix socket, so that it depends on no password and no rule for TCP.
func (g *gate) login(ctx context.Context, hello pgwire.Startup) (net.Conn, []byte, error) {
	s := g.server
	if s.cfg.TrustListener {
		// The superuser needs no grants, and has reserved connections.
		ways := []pgwire.Startup{hello.With("user", AdminRole).With(s.sessionSettings()...)}
		if replicates(hello) {
			hello = hello.With(s.noTimeouts()...)
			ways = []pgwire.Startup{hello, hello.With("user", AdminRole)}
		}
		var refusal error
		for _, way := range ways {
			conn, err := s.dial(ctx)
			if err != nil {
				return nil, nil, err
			}
			inTime := context.AfterFunc(ctx, func() { _ = conn.Close() })
			greeting, err := pgwire.Login(conn, way)
			if inTime() && err == nil {
				return conn, greeting, nil
			}
			refusal = errors.Join(err, conn.Close())
		}
		s.refused(refusal)
	}
	host := s.host
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		host = "localhost"
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(host, strconv.Itoa(s.port)))
	if err == nil {
		_, _ = conn.Write(hello.Bytes()) // after an error, the copy ends at once
	}
	return conn, nil, err
}

// joinUntilExit is join for a server on this machine. It returns only after the server has closed its
// side, which a backend does by exiting. It adds to sent what the node has taken.
func joinUntilExit(node, server net.Conn, sent *atomic.Int64) {
	var copying sync.WaitGroup
	copying.Go(func() {
		_, _ = io.Copy(onlyWriter{server}, onlyReader{node})
		closeWrite(server)
	})
	_, _ = io.CopyBuffer(countingWriter{node, sent}, onlyReader{server}, make([]byte, relayBuffer))
	closeWrite(node)
	_, _ = io.Copy(io.Discard, server)
	copying.Wait()
}

// countingWriter adds the bytes that were written to a count.
type countingWriter struct {
	to    io.Writer
	count *atomic.Int64
}

func (w countingWriter) Write(p []byte) (int, error) {
	n, err := w.to.Write(p)
	w.count.Add(int64(n))
	return n, err
}

func closeWrite(conn net.Conn) {
	if half, can := conn.(interface{ CloseWrite() error }); !can || half.CloseWrite() != nil {
		_ = conn.Close()
	}
}
