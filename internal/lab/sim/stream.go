package sim

import (
	"context"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// retransmission is the time after which a stream sends lost data again, as TCP does at the earliest.
	retransmission = 200 * time.Millisecond
	// listenBacklog bounds the connections that wait for Accept.
	listenBacklog = 64
)

// streamAddr is the address of a node's database.
type streamAddr protocol.NodeID

func (streamAddr) Network() string  { return "sim" }
func (a streamAddr) String() string { return "db-" + protocol.NodeID(a).String() }

// streamListener is the port of a process's database.
type streamListener struct {
	p       *process
	waiting chan *stream
	closed  chan struct{}
	once    sync.Once
}

var _ net.Listener = (*streamListener)(nil)

func newStreamListener(p *process) *streamListener {
	return &streamListener{p: p, waiting: make(chan *stream, listenBacklog), closed: make(chan struct{})}
}

func (l *streamListener) Addr() net.Addr { return streamAddr(l.p.id) }

func (l *streamListener) Accept() (net.Conn, error) {
	select {
	case s := <-l.waiting:
		return s, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *streamListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// dial connects to the database at an address.
func (p *process) dial(ctx context.Context, addr string) (net.Conn, error) {
	at := slices.IndexFunc(p.c.machines, func(m *host) bool { return streamAddr(m.id).String() == addr })
	if at < 0 {
		return nil, errUnreachable
	}
	return open(ctx, p, p.c.machines[at].id, databaseService, func(there *process) (net.Conn, error) {
		if there.replog == nil {
			return nil, syscall.ECONNREFUSED
		}
		client, server := newStream(p), newStream(there)
		client.peer, server.peer, client.dialed = server, client, true
		select {
		case there.replog.listener.waiting <- server:
			return client, nil
		default:
			return nil, syscall.ECONNREFUSED
		}
	})
}

// stream is one end of a TCP connection. Its data arrives in order and once, or the connection breaks. Its buffers
// have no limit, so Write never waits for the peer.
type stream struct {
	p       *process
	peer    *stream
	dialed  bool          // this end has opened the connection
	arrived chan struct{} // has a value after a change of received or ended
	closed  chan struct{}
	once    sync.Once

	mu       sync.Mutex
	sending  []segment // on their way to the peer, oldest first; a task carries them while there are any
	received []byte
	ended    error // what Read returns after received
	deadline time.Time
}

var _ net.Conn = (*stream)(nil)

// segment is the data of one Write, or with nil the end of the stream.
type segment struct {
	data []byte
	sent time.Time // plus its time on the link
}

func newStream(p *process) *stream {
	return &stream{p: p, arrived: make(chan struct{}, 1), closed: make(chan struct{})}
}

func (s *stream) LocalAddr() net.Addr              { return streamAddr(s.p.id) }
func (s *stream) RemoteAddr() net.Addr             { return streamAddr(s.peer.p.id) }
func (s *stream) SetDeadline(t time.Time) error    { return s.SetReadDeadline(t) }
func (s *stream) SetWriteDeadline(time.Time) error { return nil }

// SetReadDeadline applies to the next Read, not to one that is waiting.
func (s *stream) SetReadDeadline(t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.deadline = t
	return nil
}

func (s *stream) isClosed() bool {
	select {
	case <-s.closed:
		return true
	default:
		return s.p.isDead()
	}
}

func (s *stream) Close() error {
	s.once.Do(func() {
		close(s.closed)
		s.send(nil)
	})
	return nil
}

func (s *stream) Write(data []byte) (int, error) {
	if s.p.passUnless(s.closed) != nil || s.isClosed() {
		return 0, net.ErrClosed
	}
	s.p.c.trace("stream", s.p.id, s.peer.p.id, data)
	s.send(append([]byte{}, data...))
	return len(data), nil
}

func (s *stream) send(data []byte) {
	transit := s.p.c.links.transit(s.p.id, s.peer.p.id, parcel{bytes: len(data), streamed: true})
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sending = append(s.sending, segment{data, time.Now().Add(transit)}); len(s.sending) == 1 {
		s.p.c.tasks.Go(s.carry)
	}
}

// carry delivers the segments until none is left.
func (s *stream) carry() {
	for more := true; more; {
		s.mu.Lock()
		next := s.sending[0]
		s.mu.Unlock()
		s.deliver(next)
		s.mu.Lock()
		s.sending = s.sending[1:]
		more = len(s.sending) > 0
		s.mu.Unlock()
	}
}

// deliver sends a segment until it arrives, or the connection has ended.
func (s *stream) deliver(g segment) {
	net, from, to := s.p.c.net, s.p.id, s.peer.p.id
	for ; !s.peer.isClosed(); g.sent = g.sent.Add(retransmission) {
		out := net.outcome(from, to)
		time.Sleep(time.Until(g.sent.Add(out.delay)))
		switch {
		case out.reported:
			s.receive(nil, syscall.ECONNRESET)
			s.peer.receive(nil, syscall.ECONNRESET)
		case out.lost || s.dialed && net.blocks(from, to, databaseService):
			continue
		case g.data == nil:
			s.peer.receive(nil, io.EOF)
		default:
			s.peer.receive(g.data, nil)
		}
		return
	}
}

func (s *stream) receive(data []byte, end error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended == nil {
		s.received, s.ended = append(s.received, data...), end
	}
	select {
	case s.arrived <- struct{}{}:
	default:
	}
}

func (s *stream) Read(into []byte) (int, error) {
	for {
		if s.p.passUnless(s.closed) != nil || s.isClosed() {
			return 0, net.ErrClosed
		}
		s.mu.Lock()
		n, ended, deadline := copy(into, s.received), s.ended, s.deadline
		s.received = s.received[n:]
		s.mu.Unlock()
		switch {
		case n > 0:
			return n, nil
		case ended != nil:
			return 0, ended
		case !deadline.IsZero() && !time.Now().Before(deadline):
			return 0, os.ErrDeadlineExceeded
		}
		s.await(deadline)
	}
}

// await waits until Read may have a result.
func (s *stream) await(deadline time.Time) {
	var expired <-chan time.Time
	if !deadline.IsZero() {
		timer := time.NewTimer(time.Until(deadline))
		defer timer.Stop()
		expired = timer.C
	}
	select {
	case <-s.arrived:
	case <-expired:
	case <-s.closed:
	case <-s.p.dead:
	}
}
