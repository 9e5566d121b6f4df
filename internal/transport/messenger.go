package transport

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/logonce"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A message connection starts with a greeting. The client sends
//
//	version u8 | from u64 LE | to u64 LE
//
// and the server answers
//
//	version u8 | node_id u64 LE
//
// It then closes the connection if to is not its own node ID, or if the client's
// certificate names another node than from. Frames follow (protocol.Sealer, with
// keys for this connection), alternately a request and its answer.
const (
	greetingVersion = 2
	greetingSize    = 1 + 8 + 8
	welcomeSize     = 1 + 8
)

const (
	// maxCallTime bounds a Call whose context has no deadline.
	maxCallTime = time.Minute
	// maxCallsPerPeer bounds the running requests to one peer, and with it the
	// connections. Further calls wait within their context.
	maxCallsPerPeer = 16
	// warmCalls is how many idle connections Dial aims at: two for a ballot, one for a report at the same time, and
	// one that may have ended since the last Dial.
	warmCalls = 4
	// clientIdle is when the client closes an idle connection, serverIdle when the
	// server does. The first is much shorter, so that no request is sent on a
	// closing connection.
	clientIdle = pace.PatienceLong
	serverIdle = 3 * clientIdle
	// maxServed bounds the accepted message connections, and with them the running
	// handlers.
	maxServed = 256
	// maxServedPerPeer bounds them for one node.
	maxServedPerPeer = 2 * maxCallsPerPeer
	// maxLarge bounds the payloads of more than protocol.ReadChunk bytes that are
	// received and handled at the same time for one node. The others wait unread.
	// With protocol.MaxPayload this limits the memory that one node can use on
	// another.
	maxLarge = 2
)

// Handler answers the messages of other nodes. from is the node that the peer
// claimed to be when it connected; if nodes have certificates, its certificate
// proves that. ctx is canceled when the Messenger is closed. An error closes the
// connection, so that the caller knows that there will be no answer. Send other
// failures as an answer of the protocol.
type Handler func(ctx context.Context, from protocol.NodeID, m protocol.Message) (protocol.Message, error)

// Messenger sends messages to other nodes and answers theirs. It is safe for
// concurrent use.
type Messenger struct {
	mux     *Mux
	local   protocol.NodeID
	lookup  Lookup
	handler Handler
	logger  hclog.Logger
	quiet   *logonce.Limiter

	listener net.Listener
	served   chan struct{} // a slot for each accepted connection
	ctx      context.Context
	cancel   context.CancelFunc
	wg       sync.WaitGroup

	mu     sync.Mutex
	closed bool
	peers  map[protocol.NodeID]*peer
	guests map[protocol.NodeID]*guest
	conns  map[net.Conn]struct{} // all open connections

	closeOnce sync.Once
}

// NewMessenger returns a Messenger that uses mux. It accepts connections of other
// nodes, but does not answer them before Serve. lookup is called for every call. The
// caller closes the Messenger before the Mux.
func NewMessenger(mux *Mux, local protocol.NodeID, lookup Lookup, logger hclog.Logger) *Messenger {
	if logger == nil {
		logger = hclog.NewNullLogger()
	}
	ctx, cancel := context.WithCancel(context.Background())
	s := &Messenger{
		mux: mux, local: local, lookup: lookup,
		logger:   logger,
		quiet:    logonce.New(time.Now),
		listener: mux.Stream(ALPNMessage),
		served:   make(chan struct{}, maxServed),
		ctx:      ctx, cancel: cancel,
		peers:  make(map[protocol.NodeID]*peer),
		guests: make(map[protocol.NodeID]*guest),
		conns:  make(map[net.Conn]struct{}),
	}
	mux.setNode(local)
	return s
}

// Serve starts answering the messages of other nodes with handler. Call it at most
// once, and not after Close.
func (s *Messenger) Serve(handler Handler) {
	s.handler = handler
	s.wg.Go(s.acceptLoop)
}

// Close rejects further calls, interrupts the running ones, closes all connections,
// cancels the context of the handlers and waits for them. Further calls do nothing.
func (s *Messenger) Close() error {
	s.closeOnce.Do(func() {
		s.cancel() // first, so that interrupted calls return ErrClosed
		s.mu.Lock()
		s.closed = true
		for c := range s.conns {
			_ = c.Close()
		}
		s.mu.Unlock()
		_ = s.listener.Close()
	})
	s.wg.Wait()
	return nil
}

// spawn runs f in a goroutine for connection c. Close closes c and waits for f.
// After Close, spawn closes c and returns false.
func (s *Messenger) spawn(c net.Conn, f func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = c.Close()
		return false
	}
	s.conns[c] = struct{}{}
	s.wg.Go(func() {
		defer func() {
			_ = c.Close()
			s.mu.Lock()
			delete(s.conns, c)
			s.mu.Unlock()
		}()
		f()
	})
	return true
}

func (s *Messenger) acceptLoop() {
	for {
		c, err := s.listener.Accept()
		if err != nil {
			return
		}
		select {
		case s.served <- struct{}{}:
		default:
			_ = c.Close()
			s.warn("full", "message connection rejected: too many are open", "from", c.RemoteAddr(), "limit", maxServed)
			continue
		}
		if !s.spawn(c, func() { defer func() { <-s.served }(); s.serve(c) }) {
			<-s.served
		}
	}
}

// guest counts the connections and large payloads of one client node.
type guest struct {
	conns int           // open; guarded by Messenger.mu
	large chan struct{} // a slot for each large payload
}

// enter counts a connection of a node; nil if it has too many.
func (s *Messenger) enter(from protocol.NodeID) *guest {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.guests[from]
	if g == nil {
		g = &guest{large: make(chan struct{}, maxLarge)}
		s.guests[from] = g
	}
	if g.conns >= maxServedPerPeer {
		return nil
	}
	g.conns++
	return g
}

func (s *Messenger) leave(from protocol.NodeID, g *guest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g.conns--; g.conns == 0 {
		delete(s.guests, from)
	}
}

// serve answers the requests of one connection until it ends.
func (s *Messenger) serve(accepted net.Conn) {
	c := accepted.(*peerConn)
	r := bufio.NewReader(c)
	from, err := s.welcome(c, r)
	if err != nil {
		if !isEnd(err) {
			s.warn(sourceOf(c.RemoteAddr()).String(), "message connection refused", "from", c.RemoteAddr(), "error", err)
		}
		return
	}
	g := s.enter(from)
	if g == nil {
		s.warn("crowd "+from.String(), "message connection refused: the node has too many open", "node", from, "limit",
			maxServedPerPeer)
		return
	}
	defer s.leave(from, g)
	sealer, opener, err := c.session()
	if err != nil {
		s.warn("keys", "message connection refused", "node", from, "error", err)
		return
	}
	for s.exchange(c, r, from, g, sealer, opener) {
	}
}

// exchange reads one request and answers it; false when the connection is over.
func (s *Messenger) exchange(c net.Conn, r io.Reader, from protocol.NodeID, g *guest, sealer *protocol.Sealer,
	opener *protocol.Opener) bool {
	large := false
	defer func() {
		if large {
			<-g.large
		}
	}()
	_ = c.SetReadDeadline(time.Now().Add(serverIdle))
	request, err := opener.Read(r, func(int) error {
		select {
		case g.large <- struct{}{}:
			large = true
		case <-s.ctx.Done():
			return ErrClosed
		}
		return c.SetReadDeadline(time.Now().Add(6 * s.mux.distance(from).Work()))
	})
	if err == nil {
		err = checkSender(from, request)
	}
	if err != nil {
		if !isEnd(err) {
			s.warn("read "+from.String(), "message connection ended", "node", from, "error", err)
		}
		return false
	}
	answer, err := s.handler(s.ctx, from, request)
	if err == nil && answer == nil {
		err = errors.New("the handler gave neither an answer nor an error")
	}
	if err != nil {
		s.warn("handler "+from.String(), "request not answered", "node", from, "tag", request.Tag(), "error", err)
		return false
	}
	frame, err := sealer.Seal(answer)
	if err != nil {
		s.warn("answer "+from.String(), "answer not sent", "node", from, "tag", answer.Tag(), "error", err)
		return false
	}
	_ = c.SetWriteDeadline(time.Now().Add(s.mux.distance(from).Work()))
	_, err = c.Write(frame)
	return err == nil
}

// welcome reads the greeting and answers it.
func (s *Messenger) welcome(c *peerConn, r io.Reader) (protocol.NodeID, error) {
	_ = c.SetDeadline(time.Now().Add(s.mux.distance(protocol.NoNode).Work()))
	defer func() { _ = c.SetDeadline(time.Time{}) }()
	var greeting [greetingSize]byte
	if _, err := io.ReadFull(r, greeting[:]); err != nil {
		return 0, err
	}
	from, to, err := parseGreeting(greeting)
	if err != nil {
		return 0, err
	}
	var welcome [welcomeSize]byte
	welcome[0] = greetingVersion
	binary.LittleEndian.PutUint64(welcome[1:], uint64(s.local))
	if _, err := c.Write(welcome[:]); err != nil {
		return 0, err
	}
	if to != s.local {
		return 0, fmt.Errorf("node %d looks for node %d here: check the order of the node list and the node IDs", from, to)
	}
	if node := c.PeerNode(); node != protocol.NoNode && node != from {
		return 0, fmt.Errorf("the peer calls itself node %d, and its certificate names node %d", from, node)
	}
	if from == s.local || from == protocol.NoNode {
		return 0, fmt.Errorf("the peer calls itself node %d: two nodes must not have the same node ID", from)
	}
	return from, nil
}

// parseGreeting decodes a greeting.
func parseGreeting(g [greetingSize]byte) (from, to protocol.NodeID, err error) {
	if g[0] != greetingVersion {
		return 0, 0, fmt.Errorf("message protocol version %d, want %d: run the same release on all nodes",
			g[0], greetingVersion)
	}
	return protocol.NodeID(binary.LittleEndian.Uint64(g[1:9])), protocol.NodeID(binary.LittleEndian.Uint64(g[9:17])), nil
}

// warn logs once per key and minute.
func (s *Messenger) warn(key, msg string, args ...any) {
	if s.ctx.Err() == nil && s.quiet.Allow(key) {
		s.logger.Warn(msg, args...)
	}
}

// isEnd reports whether err is an ordinary end of a connection, not a violation of the
// protocol.
func isEnd(err error) bool {
	var ne net.Error
	return errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) || errors.As(err, &ne)
}
