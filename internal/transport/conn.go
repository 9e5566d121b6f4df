package transport

import (
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// peerConn is a connection between authenticated nodes. On the dialing side only
// the peer is authenticated at first; the first read shows whether it accepts our
// certificate.
type peerConn struct {
	*tls.Conn
	mux     *Mux
	proto   string
	release func() // frees the connection's place in the gate; called once

	id     *Identity       // the identity at the time of the handshake
	secret *credential     // of the knock, so both sides have it
	node   protocol.NodeID // the node that the peer's certificate names; NoNode without certificates
	at     time.Time       // end of the handshake

	cluster string // that the dialing peer has named; empty if none

	knocked bool          // the peer has only confirmed the knock, and the connection is closed; see alpnKnock
	dialed  string        // the dialed address; empty on the accepting side
	trip    time.Duration // of the handshake, on the dialing side. A proxy on the way would answer TCP's sooner
	settled atomic.Bool   // a first read has succeeded, so the peer has accepted our certificate

	carried carried

	bulk atomic.Bool // see Write
	once sync.Once
	err  error
}

// PeerNode returns the node that the peer's certificate names, NoNode if nodes have
// no certificates.
func (c *peerConn) PeerNode() protocol.NodeID { return c.node }

// Labels of the keys for the messages of a connection.
const (
	exporterLabel = "EXPORTER-aiondb-ha-messages"
	labelDialer   = "messages of the dialing side"
	labelAcceptor = "messages of the accepting side"
)

// sessionKeys returns the keys that authenticate the messages of this connection,
// one for each direction. The TLS exporter binds them to the connection, and the
// secret to the cluster. So frames of other connections and reflected frames are
// rejected.
func (c *peerConn) sessionKeys() (send, receive []byte, err error) {
	state := c.ConnectionState()
	exported, err := state.ExportKeyingMaterial(exporterLabel, nil, derivedKeySize)
	if err != nil {
		return nil, nil, err
	}
	if send, err = hkdf.Key(sha256.New, c.secret.message, exported, labelDialer, derivedKeySize); err != nil {
		return nil, nil, err
	}
	if receive, err = hkdf.Key(sha256.New, c.secret.message, exported, labelAcceptor, derivedKeySize); err != nil {
		return nil, nil, err
	}
	if c.dialed == "" {
		send, receive = receive, send
	}
	return send, receive, nil
}

// session returns the Sealer and Opener for the messages of this connection.
func (c *peerConn) session() (*protocol.Sealer, *protocol.Opener, error) {
	send, receive, err := c.sessionKeys()
	if err != nil {
		return nil, nil, err
	}
	sealer, err := protocol.NewSealer(send)
	if err != nil {
		return nil, nil, err
	}
	opener, err := protocol.NewOpener(receive)
	return sealer, opener, err
}

// ends reports whether the Messenger closes this connection itself after a change
// of the identity; see Messenger.Call.
func (c *peerConn) ends() bool { return c.proto == ALPNMessage && c.dialed != "" }

// acceptedBy reports whether id would accept this connection: its secret, and the
// peer's certificate with the dates checked at the time of the handshake. The caller holds Mux.mu.
func (c *peerConn) acceptedBy(id *Identity) bool {
	proven := slices.ContainsFunc(c.carried.secrets, id.holds)
	if proven && id.certs == nil { // the peer's certificate stands only for a secret
		return true
	}
	if !proven && !id.holds(c.secret) {
		return false
	}
	usage := x509.ExtKeyUsageClientAuth
	if c.dialed != "" {
		usage = x509.ExtKeyUsageServerAuth
	}
	_, err := id.check(c.ConnectionState().PeerCertificates, usage, c.at)
	return err == nil
}

// Read is tls.Conn.Read. If the peer has rejected our certificate, the first Read
// returns a WrongSecretError or CertificateError.
func (c *peerConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.dialed == "" || c.settled.Load() {
		return n, err
	}
	if n > 0 {
		c.settled.Store(true)
		return n, err
	}
	if err != nil {
		err = c.id.refusedByPeer(err, c.dialed)
	}
	return n, err
}

// bulkBytes is the size of a write from which a connection may fill the queue of its link.
const bulkBytes = 16 << 10

// Write is tls.Conn.Write. A connection that carries only small messages keeps its congestion control, because BBR
// holds some of them back every ten seconds.
func (c *peerConn) Write(p []byte) (int, error) {
	if len(p) >= bulkBytes && !c.bulk.Swap(true) {
		keepQueuesShort(c.NetConn())
	}
	return c.Conn.Write(p)
}

// Close closes the TCP connection immediately and frees its place. It does not
// block on a TLS close message, because every protocol here detects truncated
// messages itself.
func (c *peerConn) Close() error {
	c.once.Do(func() {
		c.err = c.NetConn().Close()
		c.mux.forget(c.NetConn())
		if c.release != nil {
			c.release()
		}
	})
	return c.err
}

// streamListener delivers the accepted connections of one protocol. If its queue is
// full, new connections are closed.
type streamListener struct {
	mux   *Mux
	proto string
	queue chan net.Conn
	done  chan struct{}

	mu     sync.Mutex
	closed bool
}

func newStreamListener(m *Mux, proto string) *streamListener {
	return &streamListener{
		mux: m, proto: proto,
		queue: make(chan net.Conn, acceptQueue),
		done:  make(chan struct{}),
	}
}

// Accept returns the next connection. After Close it returns an error that
// wraps net.ErrClosed.
func (l *streamListener) Accept() (net.Conn, error) {
	select {
	case <-l.done:
		return nil, l.closedError()
	default:
	}
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.done:
		return nil, l.closedError()
	}
}

func (l *streamListener) closedError() error {
	return &net.OpError{Op: "accept", Net: l.proto, Addr: l.mux.Addr(), Err: net.ErrClosed}
}

// Addr returns the bound address.
func (l *streamListener) Addr() net.Addr { return l.mux.Addr() }

// Close stops accepting the protocol and closes the connections in the queue, but
// not those that Accept has returned. Further calls do nothing.
func (l *streamListener) Close() error {
	l.mux.unlisten(l)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil
	}
	l.closed = true
	close(l.done)
	for {
		select {
		case c := <-l.queue:
			_ = c.Close()
		default:
			return nil
		}
	}
}

// deliver adds a connection to the queue; false if the listener is closed or the
// queue is full.
func (l *streamListener) deliver(c net.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return false
	}
	select {
	case l.queue <- c:
		return true
	default:
		return false
	}
}
