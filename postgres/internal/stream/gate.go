package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/protocol"
)

// LoginTimeout limits the start of a session for another node, and the wait for its last one to end.
const LoginTimeout = 5 * time.Second

// Gate connects other nodes to the server of this one.
//
// It gives WAL receivers the names that count in the write quorum. Both the names and the quorum are
// then the primary's own matter, so nodes of different releases work together.
type Gate struct {
	host     Host
	listener net.Listener
	cancel   context.CancelFunc
	running  sync.WaitGroup
	sent     atomic.Int64

	mu      sync.Mutex
	senders map[string]*seat  // by the name of the receiver
	direct  map[string]string // the last name that each receiver has got for a direct stream
	moved   time.Time         // when the last one has
}

// seat is the place of one node in the write quorum.
type seat struct {
	node net.Conn
	free chan struct{} // closed when the WAL sender has ended

	direct string // the name of a direct stream; "": the stream goes through node
	beats  chan Beat
}

// Host is what a gate needs from its node.
type Host struct {
	// Ready reports whether the server accepts connections.
	Ready func() bool
	// Login starts a session, and returns what the server has said so far.
	Login func(context.Context, pgwire.Startup) (net.Conn, []byte, error)
	// Obey carries out an order. Nil: the listener does not authenticate nodes, so there are no orders.
	Obey func(order string) error
	// Offer returns the name for the direct stream of a node, or why that node must not move now.
	Offer func(protocol.NodeID, protocol.Epoch) (string, error)
	// EndSenders returns nil when no WAL sender with a name can count a second time for its node.
	EndSenders func(ctx context.Context, name string) error
	Logger     hclog.Logger
}

// OpenGate serves a listener, if there is one, until the gate is closed.
func OpenGate(l net.Listener, host Host) *Gate {
	ctx, cancel := context.WithCancel(context.Background())
	g := &Gate{host: host, listener: l, cancel: cancel, senders: map[string]*seat{}, direct: map[string]string{}}
	if l != nil {
		g.running.Go(func() { g.run(ctx, l) })
	}
	return g
}

// Close closes the listener, and ends the connections of other nodes.
func (g *Gate) Close() {
	g.cancel()
	if g.listener != nil {
		_ = g.listener.Close()
	}
	g.running.Wait()
}

// Taken returns a number that grows while other nodes take something from the server.
func (g *Gate) Taken() int64 { return g.sent.Load() }

// run serves until the listener is closed. Open connections end with ctx.
func (g *Gate) run(ctx context.Context, l net.Listener) {
	for {
		node, err := l.Accept()
		if err != nil {
			return
		}
		g.running.Go(func() {
			defer node.Close()
			defer context.AfterFunc(ctx, func() { _ = node.Close() })()
			if err := g.serve(ctx, node); err != nil && !errors.Is(err, io.EOF) {
				g.host.Logger.Debug("cannot connect another node to PostgreSQL", "error", err)
			}
		})
	}
}

func (g *Gate) serve(ctx context.Context, node net.Conn) error {
	if !g.host.Ready() {
		return nil
	}
	login, cancel := context.WithTimeout(ctx, LoginTimeout)
	defer cancel()
	inTime := context.AfterFunc(login, func() { _ = node.Close() })
	if _, err := node.Write([]byte{admitted}); err != nil {
		return err
	}
	hello, err := pgwire.ReadStartup(node)
	if err != nil {
		return err
	}
	if hello.Get(OrderParameter) == seatOrder && g.host.Obey != nil {
		return g.serveSeat(login, node, hello, inTime)
	}
	if order := hello.Get(OrderParameter); order != "" && g.host.Obey != nil && inTime() {
		AnswerOrder(node, g.host.Obey(order))
		return nil
	}
	if name := hello.Get("application_name"); Replicates(hello) && receiverName.MatchString(name) {
		leave, err := g.seat(login, name, &seat{node: node})
		if err != nil {
			return err
		}
		defer leave()
		hello = hello.With("application_name", MemberPrefix+name, "wal_sender_timeout", SenderTimeout)
	}
	server, greeting, err := g.host.Login(login, hello)
	if err != nil {
		return err
	}
	defer server.Close()
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()
	inTime()
	if len(greeting) > 0 {
		_, _ = node.Write(greeting) // after an error, the copy ends at once
	}
	joinUntilExit(node, server, &g.sent)
	return nil
}

// Replicates reports whether a client asks for a connection for replication.
func Replicates(hello pgwire.Startup) bool { return hello.Get("replication") != "" }

// seat gives a receiver its place, when all its earlier WAL senders have ended. PostgreSQL counts senders, not names:
// a node with two of them would count twice.
func (g *Gate) seat(ctx context.Context, name string, own *seat) (leave func(), err error) {
	if leave, err = g.sit(ctx, name, own); err != nil {
		return nil, err
	}
	g.mu.Lock()
	direct := g.direct[name] // it stays, because the sender of a late receiver may still come
	g.mu.Unlock()
	if direct != "" {
		if err := g.host.EndSenders(ctx, direct); err != nil {
			leave()
			return nil, fmt.Errorf("the WAL sender %s has not ended: %w", direct, err)
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.direct[name] = cmp.Or(own.direct, direct)
	return leave, nil
}

// sit ends the last connection with a name, and waits for the end of the WAL sender that it has led to.
func (g *Gate) sit(ctx context.Context, name string, own *seat) (leave func(), err error) {
	own.free = make(chan struct{})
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
