package transport

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/memberlist"

	"github.com/aiondb/aiondb-ha/internal/hosts"
	"github.com/aiondb/aiondb-ha/internal/logonce"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/rawio"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// patienceParts: the server waits up to 1/patienceParts longer than
	// the client, at random. Otherwise silent clients that connect at the
	// same time would also be closed at the same time and reconnect together.
	patienceParts = 2
	// dialTries bounds the attempts to connect to a node that closes the connection
	// during the handshake.
	dialTries = 3
	// acceptQueue bounds the connections of a protocol that wait for Accept.
	acceptQueue = 64
	// ephemeralTries bounds the attempts to find a port that is free for both TCP
	// and UDP.
	ephemeralTries = 16
	// udpBuffer is the requested size of the receive buffer for gossip, in bytes.
	udpBuffer = 1 << 20
)

// keepAlive detects within about 15 s that a peer has disappeared, on connections
// without traffic. Protocols with their own deadlines notice it earlier.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: pace.Patience, Interval: pace.Patience, Count: 2}

// Mux owns the HA port: the TCP listener and the UDP socket with the same number,
// and all connections that it accepts or dials. It is safe for concurrent use.
//
// Close closes all of them and waits for every goroutine of the Mux.
type Mux struct {
	// Hosts resolves the names that the Mux dials.
	Hosts *hosts.Book
	// Meter has the round trips by which waits for other nodes grow. It gets the time of each handshake with a node as a
	// guess. Replace it before the first dial.
	Meter *pace.Meter

	logger hclog.Logger
	tcp    *net.TCPListener
	udp    *net.UDPConn
	// handshakeTimeout is shorter in tests.
	handshakeTimeout time.Duration

	instance [instanceSize]byte // random, to notice when this node dials itself
	node     atomic.Uint64      // this node's ID; 0 until a Messenger sets it
	cluster  atomic.Value       // a string; see SetCluster
	expected atomic.Bool        // see Expected
	claimant atomic.Value       // a string; see Claimant

	gate  gate
	quiet *logonce.Limiter
	stats counters
	wrong atomic.Pointer[wrongSecret] // the last peer with another cluster secret; nil: none

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup

	renewed chan struct{} // wakes carryOver

	nonces nonces
	served atomic.Pointer[served] // replaced with mu held

	mu      sync.Mutex
	closed  bool
	doors   []*net.TCPListener // in addition to tcp
	streams map[string]*streamListener
	conns   map[net.Conn]openConn // open TCP connections

	closeOnce sync.Once
	closeErr  error

	gossipOnce sync.Once
	gossip     *gossipTransport
}

// served configures the next connection.
type served struct {
	id     *Identity
	config *tls.Config // for accepted connections, with the protocols that have a listener
}

// openConn describes an open TCP connection.
type openConn struct {
	proto string    // "" during the handshake of an accepted connection
	peer  *peerConn // nil during the handshake
}

// Stats has counters since the HA port was opened.
type Stats struct {
	Accepted       uint64 // authenticated connections
	Rejected       uint64 // connections that were closed before a protocol got them
	Open           int    // open connections, including dialed ones and handshakes
	PacketsDropped uint64 // gossip packets dropped because memberlist was too slow
	PacketsForeign uint64 // gossip packets that none of our keys decrypts
}

type counters struct {
	accepted, rejected, packetsDropped, packetsForeign atomic.Uint64
}

// Listen binds addr, host:port, for TCP and UDP and starts accepting. An empty host
// means all addresses, and port 0 any free port. The Mux rejects connections of a
// protocol until Stream is called for it.
//
// If the port is in use, the error is a PortTakenError. The caller closes the Mux.
func Listen(addr string, id *Identity, logger hclog.Logger) (*Mux, error) {
	return listen(addr, id, logger, pace.Near.Work())
}

func listen(addr string, id *Identity, logger hclog.Logger, handshakeTimeout time.Duration) (*Mux, error) {
	tcp, udp, err := bind(addr)
	if err != nil {
		return nil, err
	}
	if logger == nil {
		logger = hclog.NewNullLogger()
	}
	ctx, cancel := context.WithCancel(context.Background())
	m := &Mux{
		Hosts:  hosts.NewBook(hosts.System),
		Meter:  new(pace.Meter),
		logger: logger, tcp: tcp, udp: udp,
		handshakeTimeout: handshakeTimeout,
		quiet:            logonce.New(time.Now),
		ctx:              ctx, cancel: cancel,
		renewed: make(chan struct{}, 1),
		streams: make(map[string]*streamListener),
		conns:   make(map[net.Conn]openConn),
	}
	m.served.Store(&served{id: id})
	_, _ = rand.Read(m.instance[:]) // never fails: crypto/rand ends the process instead
	probes, proofs := m.Stream(ALPNProbe), m.Stream(alpnCarry)
	m.wg.Go(func() { m.acceptLoop(m.tcp) })
	m.wg.Go(func() { m.answerProbes(probes) })
	m.wg.Go(func() { m.answerProofs(proofs) })
	m.wg.Go(m.carryOver)
	return m, nil
}

// bind binds TCP, and then UDP with the same port number.
func bind(addr string) (*net.TCPListener, *net.UDPConn, error) {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, nil, fmt.Errorf("HA address %q: want host:port: %w", addr, err)
	}
	tries := 1
	if port == "0" {
		tries = ephemeralTries
	}
	config := net.ListenConfig{KeepAliveConfig: keepAlive}
	for try := 1; ; try++ {
		l, err := config.Listen(context.Background(), "tcp", addr)
		if err != nil {
			return nil, nil, bindError("tcp", addr, err)
		}
		tcp := l.(*net.TCPListener)
		at := tcp.Addr().(*net.TCPAddr)
		udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: at.IP, Port: at.Port, Zone: at.Zone})
		if err == nil {
			// The kernel may grant less, and gossip tolerates losses.
			_ = udp.SetReadBuffer(udpBuffer)
			return tcp, udp, nil
		}
		_ = tcp.Close()
		if err = bindError("udp", at.String(), err); try >= tries || !errors.Is(err, ErrPortTaken) {
			return nil, nil, err
		}
	}
}

// Addr returns the bound TCP address; the UDP socket has the same IP and port.
func (m *Mux) Addr() net.Addr { return m.tcp.Addr() }

// Port returns the bound port.
func (m *Mux) Port() int { return m.tcp.Addr().(*net.TCPAddr).Port }

// PacketConn returns the UDP socket. The Mux owns it: do not close it, and do not
// read from it if you use GossipTransport.
func (m *Mux) PacketConn() net.PacketConn { return m.udp }

// Identity returns the identity for new connections.
func (m *Mux) Identity() *Identity { return m.served.Load().id }

// Renew replaces the identity. New connections use it. Open ones stay, except those
// whose secret or peer certificate is no longer accepted. These are closed, a
// dialed message connection as soon as its call has finished.
func (m *Mux) Renew(id *Identity) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.serve(id)
	select {
	case m.renewed <- struct{}{}:
	default:
	}
	for c, open := range m.conns {
		if open.peer != nil && !open.peer.ends() && !open.peer.acceptedBy(id) {
			_ = c.Close() // its owner gets an error and closes it again
		}
	}
}

// ServeAlso accepts connections on a second listener, with the same limits and
// protocols. The Mux closes it.
func (m *Mux) ServeAlso(l *net.TCPListener) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return errors.Join(ErrClosed, l.Close())
	}
	m.doors = append(m.doors, l)
	m.wg.Go(func() { m.acceptLoop(l) })
	return nil
}

// Stats returns the counters.
func (m *Mux) Stats() Stats {
	m.mu.Lock()
	open := len(m.conns)
	m.mu.Unlock()
	return Stats{
		Accepted:       m.stats.accepted.Load(),
		Rejected:       m.stats.rejected.Load(),
		Open:           open,
		PacketsDropped: m.stats.packetsDropped.Load(),
		PacketsForeign: m.stats.packetsForeign.Load(),
	}
}

// wrongSecretMemory is how long WrongSecret returns a peer after its last attempt. A node that does not
// start because of its secret tries again more often than that.
const wrongSecretMemory = pace.Memory

type wrongSecret struct {
	peer netip.Addr
	at   time.Time
}

// WrongSecret returns the address of a peer that has lately tried to connect with another cluster secret.
func (m *Mux) WrongSecret() (peer netip.Addr, there bool) {
	last := m.wrong.Load()
	if last == nil || time.Since(last.at) > wrongSecretMemory {
		return peer, false
	}
	return last.peer, true
}

// Stream returns the listener of a protocol and starts accepting its connections.
// While it is open, further calls return the same listener. Closing it rejects the
// protocol again. After Close of the Mux the returned listener is closed.
func (m *Mux) Stream(proto string) net.Listener {
	m.mu.Lock()
	defer m.mu.Unlock()
	if l := m.streams[proto]; l != nil {
		return l
	}
	l := newStreamListener(m, proto)
	if m.closed {
		l.closed = true
		close(l.done)
		return l
	}
	m.streams[proto] = l
	m.serve(m.Identity())
	return l
}

// unlisten removes a listener. m.mu must not be held.
func (m *Mux) unlisten(l *streamListener) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.streams[l.proto] == l {
		delete(m.streams, l.proto)
		m.serve(m.Identity())
	}
}

// serves reports whether anything but probes and proofs has a listener: whether the node takes
// part in the cluster.
func (m *Mux) serves() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.streams) > 2
}

// serve makes new connections use id and offer exactly the protocols that have a
// listener. The caller holds m.mu.
func (m *Mux) serve(id *Identity) {
	protos := make([]string, 0, len(m.streams))
	for p := range m.streams {
		protos = append(protos, p)
	}
	slices.Sort(protos)
	m.served.Store(&served{id: id, config: id.serverTLS(protos...)})
}

// GossipTransport returns the port as a memberlist transport. There is one per Mux,
// which cannot be used after its Shutdown.
func (m *Mux) GossipTransport() memberlist.Transport {
	m.gossipOnce.Do(func() { m.gossip = newGossipTransport(m) })
	return m.gossip
}

// setNode sets the ID of this node. Probes get it, and connections to other nodes are refused.
func (m *Mux) setNode(id protocol.NodeID) { m.node.Store(uint64(id)) }

// Dial connects to addr, host:port, with the given protocol. Hosts resolves a
// name every time. pace.Distance.Work and ctx bound the handshake. The error is a
// WrongSecretError for a node with another secret, and a CertificateError for a
// rejected certificate. If the peer rejects our certificate, not Dial but the first
// Read returns that error.
func (m *Mux) Dial(ctx context.Context, addr, proto string) (net.Conn, error) {
	return m.dial(ctx, protocol.NoNode, addr, proto)
}

// Lookup returns the HA addresses, host:port, at which a node may answer, the likeliest first.
// It must not block.
type Lookup func(protocol.NodeID) []string

// DialNode is Dial for a certain node. If another one answers, the error is a WrongNodeError.
//
// It tries the next address if one fails or has not answered after nextAddress. Gossip may
// name a wrong address, and then the configured one must still work. If all fail, the error is
// that of the first.
func (m *Mux) DialNode(ctx context.Context, node protocol.NodeID, addrs []string, proto string) (net.Conn, error) {
	return firstToAnswer(ctx, addrs, func(ctx context.Context, addr string) (net.Conn, error) {
		return m.dial(ctx, node, addr, proto)
	})
}

// firstToAnswer dials addresses as DialNode describes.
func firstToAnswer(ctx context.Context, addrs []string,
	dial func(context.Context, string) (net.Conn, error)) (net.Conn, error) {
	if len(addrs) == 1 {
		return dial(ctx, addrs[0])
	}
	type result struct {
		conn  net.Conn
		err   error
		first bool
	}
	if len(addrs) == 0 {
		return nil, ErrUnknownAddress
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result)
	tried, running := 0, 0
	try := func() {
		if tried < len(addrs) {
			at := tried
			tried++
			running++
			go func() {
				conn, err := dial(ctx, addrs[at])
				results <- result{conn, err, at == 0}
			}()
		}
	}
	try()
	next := time.NewTicker(nextAddress)
	defer next.Stop()
	var failure error
	for running > 0 {
		select {
		case <-next.C:
			try()
		case r := <-results:
			running--
			if r.err == nil {
				cancel()
				for ; running > 0; running-- {
					if late := <-results; late.err == nil {
						_ = late.conn.Close()
					}
				}
				return r.conn, nil
			}
			if r.first || failure == nil {
				failure = r.err
			}
			try()
		}
	}
	return nil, failure
}

// distance returns that of a node, and for NoNode that of the farthest.
func (m *Mux) distance(node protocol.NodeID) pace.Distance { return pace.Distance(m.Meter.Trip(node)) }

// nextAddress is how long DialNode waits for one address before it also tries the next. A
// leader must reach its followers again before they elect another one.
const nextAddress = 50 * time.Millisecond

func (m *Mux) dial(ctx context.Context, want protocol.NodeID, addr, proto string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, m.distance(want).Work())
	defer cancel()
	defer context.AfterFunc(m.ctx, cancel)()
	endpoints, err := m.Hosts.Endpoints(ctx, addr)
	if err != nil {
		return nil, m.dialError(&net.OpError{Op: "dial", Net: "tcp", Err: err})
	}
	return firstToAnswer(ctx, endpoints, func(ctx context.Context, endpoint string) (net.Conn, error) {
		return m.dialEndpoint(ctx, want, addr, endpoint, proto)
	})
}

// dialEndpoint connects to one IP:port of addr.
func (m *Mux) dialEndpoint(ctx context.Context, want protocol.NodeID, addr, endpoint, proto string) (net.Conn, error) {
	for try := 1; ; try++ {
		c, err := m.dialOnce(ctx, want, addr, endpoint, proto)
		// A node closes connections during the handshake while unknown clients use
		// all its places.
		if err == nil || try >= dialTries || ctx.Err() != nil ||
			!(errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)) {
			return c, err
		}
	}
}

func (m *Mux) dialOnce(ctx context.Context, want protocol.NodeID, addr, endpoint, proto string) (net.Conn, error) {
	dialer := net.Dialer{KeepAliveConfig: keepAlive}
	tcp, err := dialer.DialContext(ctx, "tcp", endpoint)
	if err != nil {
		return nil, m.dialError(err)
	}
	raw := rawio.Wrap(tcp)
	knocks := proto == alpnKnock
	if knocks {
		proto = ALPNMessage
	}
	if !m.track(raw, proto) {
		_ = raw.Close()
		return nil, ErrClosed
	}
	id := m.Identity()
	c := &peerConn{mux: m, proto: proto, dialed: addr, id: id, secret: &id.accepted[0]}
	config := id.clientTLS(want, proto)
	config.NextProtos = m.offered(proto)
	if knocks { // no data follows, so the cheapest key will do
		config.NextProtos = append(config.NextProtos, alpnKnock)
		config.CurvePreferences = []tls.CurveID{tls.CurveP256}
	}
	c.Conn = tls.Client(raw, config)
	began := time.Now()
	if err := c.HandshakeContext(ctx); err != nil {
		_ = c.Close()
		if c.knocked = knocks && isAlert(err, "no renegotiation"); c.knocked {
			return c, nil
		}
		if isAlert(err, "unrecognized name") {
			return nil, m.refusal(ctx, addr, want)
		}
		return nil, m.handshakeError(addr, err)
	}
	c.at = time.Now()
	c.trip = c.at.Sub(began)
	state := c.ConnectionState()
	if state.NegotiatedProtocol != proto {
		_ = c.Close()
		return nil, fmt.Errorf("%s does not support %s", addr, proto)
	}
	if c.node, err = id.check(state.PeerCertificates, x509.ExtKeyUsageServerAuth, c.at); err != nil {
		_ = c.Close()
		return nil, err
	}
	if want != protocol.NoNode && c.node != protocol.NoNode && c.node != want {
		_ = c.Close()
		return nil, &WrongNodeError{Addr: addr, Want: want, Got: c.node}
	}
	if !m.keep(raw, c) {
		_ = c.Close()
		return nil, ErrClosed
	}
	if want != protocol.NoNode {
		m.Meter.Guess(want, c.trip)
	}
	return c, nil
}

// handshakeError explains why a handshake failed.
func (m *Mux) handshakeError(addr string, err error) error {
	var certificate *CertificateError
	switch {
	case errors.Is(err, ErrWrongSecret):
		return &WrongSecretError{Addr: addr}
	case errors.As(err, &certificate):
		return &CertificateError{Addr: addr, Err: certificate.Err}
	case isAlert(err, "access denied"):
		return &WrongSecretError{Addr: addr, ByPeer: true}
	}
	return m.dialError(fmt.Errorf("handshake with %s: %w", addr, err))
}

func (m *Mux) dialError(err error) error {
	if m.ctx.Err() != nil {
		return ErrClosed
	}
	return err
}

// track registers a connection, so that Close closes it; false after Close.
func (m *Mux) track(c net.Conn, proto string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return false
	}
	m.conns[c] = openConn{proto: proto}
	return true
}

// keep records that a registered connection is authenticated. It returns false
// after Close, or if a Renew since the handshake would have closed it.
func (m *Mux) keep(raw net.Conn, c *peerConn) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if id := m.Identity(); m.closed || m.foreign(c.cluster) || (id != c.id && !c.acceptedBy(id)) {
		return false
	}
	m.conns[raw] = openConn{proto: c.proto, peer: c}
	return true
}

func (m *Mux) forget(c net.Conn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.conns, c)
}

// closeConns closes all connections of a protocol. Their owners get an error and
// close them again.
func (m *Mux) closeConns(proto string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for c, open := range m.conns {
		if open.proto == proto {
			_ = c.Close()
		}
	}
}

// Close closes the port, its listeners and all connections, and waits for the
// goroutines of the Mux. Further calls return the same error.
func (m *Mux) Close() error {
	m.closeOnce.Do(func() {
		m.mu.Lock()
		m.closed = true
		streams := make([]*streamListener, 0, len(m.streams))
		for _, l := range m.streams {
			streams = append(streams, l)
		}
		for c := range m.conns {
			_ = c.Close()
		}
		doors := m.doors
		m.mu.Unlock()
		m.cancel()
		m.closeErr = errors.Join(m.tcp.Close(), m.udp.Close())
		for _, l := range doors {
			_ = l.Close()
		}
		for _, l := range streams {
			_ = l.Close()
		}
		m.wg.Wait()
		m.Hosts.Close()
		// GossipTransport creates the transport if there is none. Then it ends immediately.
		_ = m.GossipTransport().Shutdown()
	})
	return m.closeErr
}
