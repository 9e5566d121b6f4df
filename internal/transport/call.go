package transport

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Call sends m to a node and returns its answer. ctx bounds everything: waiting for
// a free slot, connecting and the answer. Without a deadline the limit is a minute.
// Every error is a *CallError. After ErrNotSent the request can be repeated safely;
// after ErrNoAnswer it may have been executed.
//
// Call reuses connections. If a reused one turns out to be dead, Call repeats the
// request once on a new connection, provided that the request was certainly not
// executed or may be executed twice.
func (s *Messenger) Call(ctx context.Context, to protocol.NodeID, m protocol.Message) (protocol.Message, error) {
	ctx, cancel := context.WithTimeout(ctx, maxCallTime)
	defer cancel()
	fail := func(addr string, sent bool, err error) (protocol.Message, error) {
		switch {
		case s.ctx.Err() != nil:
			err = ErrClosed
		case ctx.Err() != nil && !errors.Is(err, ErrWrongSecret) && !errors.Is(err, ErrCertificate):
			err = context.Cause(ctx)
		}
		return nil, &CallError{To: to, Addr: addr, Sent: sent, Err: err}
	}
	if _, err := protocol.Encode(m); err != nil {
		return fail("", false, err)
	}
	if to == s.local || to == protocol.NoNode {
		return fail("", false, fmt.Errorf("node %d is not another node", to))
	}
	addrs := s.lookup(to)
	if len(addrs) == 0 {
		return fail("", false, ErrUnknownAddress)
	}
	addr := addrs[0]
	p := s.peer(to)
	select {
	case p.calls <- struct{}{}:
		defer func() { <-p.calls }()
	case <-ctx.Done():
		return fail(addr, false, ctx.Err())
	case <-s.ctx.Done():
		return fail(addr, false, ErrClosed)
	}
	if c := p.take(addrs, s.mux.Identity()); c != nil {
		answer, sent, err := c.roundTrip(ctx, m)
		if err == nil {
			p.keep(c, s.mux.Identity())
			return answer, nil
		}
		if ctx.Err() != nil || s.ctx.Err() != nil || (sent && !repeatable(m)) {
			return fail(addr, sent, err)
		}
	}
	c, err := s.connectForPool(ctx, p, to, addrs)
	if err != nil {
		return fail(addr, false, err)
	}
	answer, sent, err := c.roundTrip(ctx, m)
	if err != nil {
		return fail(addr, sent, err)
	}
	p.keep(c, s.mux.Identity())
	return answer, nil
}

// connectForPool is connect, except that one attempt for each peer goes on after ctx has ended, for a later call.
// Otherwise hasty callers on a slow link or a busy machine would begin one handshake after another, and finish none.
func (s *Messenger) connectForPool(ctx context.Context, p *peer, to protocol.NodeID,
	addrs []string) (*callConn, error) {
	if !p.connecting.CompareAndSwap(false, true) {
		return s.connect(ctx, to, addrs)
	}
	var c *callConn
	done := make(chan error)
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil, ErrClosed
	}
	s.wg.Go(func() {
		var err error
		c, err = s.connect(s.ctx, to, addrs)
		p.connecting.Store(false)
		select {
		case done <- err:
		case <-ctx.Done():
			if err == nil {
				p.keep(c, s.mux.Identity())
			}
		}
	})
	s.mu.Unlock()
	select {
	case err := <-done:
		return c, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Dial opens a new connection to a node as Call would, and keeps it for later calls. A ballot would otherwise wait
// three round trips for one.
//
// After a whole handshake, the next knocksPerHandshake attempts only knock, if warmCalls connections are idle.
func (s *Messenger) Dial(ctx context.Context, to protocol.NodeID) error {
	p, proto := s.peer(to), ALPNMessage
	if p.knocks.Add(-1) >= 0 && p.ready() >= warmCalls {
		proto = alpnKnock
	}
	dialed, err := s.mux.DialNode(ctx, to, s.lookup(to), proto)
	if conn, is := dialed.(*peerConn); is && !conn.knocked {
		var c *callConn
		if c, err = s.begin(ctx, conn, to); err == nil && proto == ALPNMessage {
			p.keep(c, s.mux.Identity()) // the older ones end after clientIdle
		} else {
			_ = conn.Close() // an earlier release has taken a knock for a handshake
		}
		p.knocks.Store(knocksPerHandshake)
	}
	if err != nil {
		p.knocks.Store(0)
	}
	return err
}

// knocksPerHandshake bounds how long Dial misses what only a handshake shows, such as an expired certificate.
const knocksPerHandshake = 7

// repeatable reports whether m may be executed twice. Requests on behalf of a
// client must not be.
func repeatable(m protocol.Message) bool {
	switch m := m.(type) {
	case protocol.Heartbeat, protocol.BallotRequest, protocol.PromoteNotify, protocol.DemoteRequest, protocol.VoteRequest:
		return true
	case protocol.ForwardRequest:
		return m.Kind == protocol.ForwardReadIndex
	}
	return false
}

// peer has the calls and connections of a Messenger to one node.
type peer struct {
	calls      chan struct{} // a slot for each running call
	connecting atomic.Bool   // see connectForPool
	knocks     atomic.Int64  // left until the next handshake; see Dial

	mu   sync.Mutex
	idle []*callConn // the newest is last
}

func (s *Messenger) peer(id protocol.NodeID) *peer {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.peers[id]
	if p == nil {
		p = &peer{calls: make(chan struct{}, maxCallsPerPeer)}
		s.peers[id] = p
	}
	return p
}

// ready returns the number of idle connections that are alive.
func (p *peer) ready() (open int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.idle {
		if !c.isDead() {
			open++
		}
	}
	return open
}

// take returns the newest idle connection to one of addrs that is alive, nil if there is
// none. It closes connections to other addresses, because the node has moved. It
// also closes those of another identity, because the peer may soon reject that one.
func (p *peer) take(addrs []string, id *Identity) *callConn {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.idle) > 0 {
		c := p.idle[len(p.idle)-1]
		p.idle[len(p.idle)-1] = nil
		p.idle = p.idle[:len(p.idle)-1]
		if slices.Contains(addrs, c.addr) && c.conn.id == id && c.rest.Stop() && !c.isDead() {
			return c
		}
		_ = c.conn.Close()
	}
	return nil
}

// keep returns a connection to the pool, or closes it if it has another identity.
// An idle connection is closed after clientIdle. There are at most maxCallsPerPeer.
func (p *peer) keep(c *callConn, id *Identity) {
	if c.isDead() {
		return
	}
	if c.conn.id != id {
		_ = c.conn.Close()
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	live := p.idle[:0]
	for _, other := range p.idle {
		if !other.isDead() {
			live = append(live, other)
		}
	}
	clear(p.idle[len(live):])
	if len(live) >= maxCallsPerPeer {
		_ = live[0].conn.Close()
		live = append(live[:0], live[1:]...)
	}
	c.rest = time.AfterFunc(clientIdle, func() { _ = c.conn.Close() })
	p.idle = append(live, c)
}

// callConn is a connection that this node has dialed. A goroutine reads from it all
// the time, so its end is noticed immediately and not at the next request.
type callConn struct {
	addr    string
	to      protocol.NodeID
	conn    *peerConn
	sealer  *protocol.Sealer
	answers chan protocol.Message // has a capacity of one
	dead    chan struct{}         // closed when the reading goroutine has ended
	err     error                 // the reason; valid after dead is closed
	rest    *time.Timer           // closes the connection after clientIdle
}

func (c *callConn) isDead() bool {
	select {
	case <-c.dead:
		return true
	default:
		return false
	}
}

// connect dials a node, exchanges greetings and starts the reading goroutine.
func (s *Messenger) connect(ctx context.Context, to protocol.NodeID, addrs []string) (*callConn, error) {
	dialed, err := s.mux.DialNode(ctx, to, addrs, ALPNMessage)
	if err != nil {
		return nil, err
	}
	return s.begin(ctx, dialed.(*peerConn), to)
}

// begin is connect after the dial. After an error the connection is closed.
func (s *Messenger) begin(ctx context.Context, conn *peerConn, to protocol.NodeID) (*callConn, error) {
	addr := conn.dialed
	r := bufio.NewReader(conn)
	if err := s.greet(ctx, conn, r, to, addr); err != nil {
		_ = conn.Close()
		return nil, err
	}
	sealer, opener, err := conn.session()
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	c := &callConn{addr: addr, to: to, conn: conn, sealer: sealer, answers: make(chan protocol.Message, 1),
		dead: make(chan struct{})}
	if !s.spawn(conn, func() {
		defer close(c.dead)
		c.err = c.read(r, opener)
	}) {
		return nil, ErrClosed
	}
	return c, nil
}

// greet sends the IDs of both nodes and checks that the right node answers.
func (s *Messenger) greet(ctx context.Context, conn net.Conn, r io.Reader, to protocol.NodeID, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, s.mux.distance(to).Work())
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	defer context.AfterFunc(s.ctx, cancel)()
	var greeting [greetingSize]byte
	greeting[0] = greetingVersion
	binary.LittleEndian.PutUint64(greeting[1:9], uint64(s.local))
	binary.LittleEndian.PutUint64(greeting[9:17], uint64(to))
	_, writeErr := conn.Write(greeting[:])
	var welcome [welcomeSize]byte
	if _, err := io.ReadFull(r, welcome[:]); err != nil {
		// If the peer has rejected us, the read returns the reason for a failed
		// write.
		if writeErr != nil && !errors.Is(err, ErrWrongSecret) && !errors.Is(err, ErrCertificate) {
			err = writeErr
		}
		return fmt.Errorf("greet %s: %w", addr, err)
	}
	if welcome[0] != greetingVersion {
		return fmt.Errorf("%s uses message protocol version %d and this node %d: install the same release on all nodes",
			addr, welcome[0], greetingVersion)
	}
	if got := protocol.NodeID(binary.LittleEndian.Uint64(welcome[1:])); got != to {
		return &WrongNodeError{Addr: addr, Want: to, Got: got}
	}
	return nil
}

// read delivers answers until the connection ends or an unexpected answer arrives.
func (c *callConn) read(r io.Reader, opener *protocol.Opener) error {
	for {
		m, err := opener.Read(r, nil)
		if err != nil {
			return err
		}
		if err := checkSender(c.to, m); err != nil {
			return err
		}
		select {
		case c.answers <- m:
		default:
			return errors.New("the peer sent an answer without a request")
		}
	}
}

// checkSender rejects a message that names another node than the one that sent it.
func checkSender(from protocol.NodeID, m protocol.Message) error {
	if id, ok := protocol.Speaker(m); ok && id != from {
		return fmt.Errorf("node %d sent a message as node %d", from, id)
	}
	return nil
}

// roundTrip sends a message and waits for the answer. After an error the connection
// is closed. sent is false only if the peer certainly did not receive the complete
// frame; incomplete frames are never executed.
func (c *callConn) roundTrip(ctx context.Context, m protocol.Message) (answer protocol.Message, sent bool, err error) {
	select {
	case <-c.answers:
		_ = c.conn.Close()
		return nil, false, errors.New("the peer sent an answer without a request")
	default:
	}
	frame, err := c.sealer.Seal(m)
	if err != nil {
		_ = c.conn.Close()
		return nil, false, err
	}
	stop := context.AfterFunc(ctx, func() { _ = c.conn.Close() })
	defer stop()
	// After an error of this single Write some bytes have not left. TLS records are
	// sent in order, so the last one is missing.
	if _, err := c.conn.Write(frame); err != nil {
		_ = c.conn.Close()
		return nil, false, err
	}
	select {
	case m := <-c.answers:
		return m, true, nil
	case <-c.dead:
	}
	select {
	case m := <-c.answers: // arrived just before the end
		return m, true, nil
	default:
	}
	_ = c.conn.Close()
	return nil, true, c.err
}
