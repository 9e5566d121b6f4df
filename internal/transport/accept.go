package transport

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/rawio"
	"github.com/aiondb/aiondb-ha/protocol"
)

// lingerBytes bounds what is read from a rejected node while it reads the reason.
const lingerBytes = 64 << 10

// Reasons in the log for closing a connection before a protocol gets it.
const (
	reasonStranger   = "not a node of this cluster"
	reasonSecret     = "different cluster secret"
	reasonNode       = "it wants to reach another node; the address in its settings or in gossip is wrong"
	reasonCluster    = "it belongs to another cluster"
	reasonRepeated   = "repeated first packet of an earlier connection"
	reasonBusy       = "too many unfinished handshakes"
	reasonFull       = "too many connections"
	reasonNoTLS      = "not TLS"
	reasonTimeout    = "handshake took too long"
	reasonGone       = "closed by the peer during the handshake"
	reasonTurned     = "silent while others were waiting"
	reasonCert       = "certificate rejected"
	reasonHandshake  = "handshake failed"
	reasonNoProtocol = "no known protocol requested"
	reasonNotServed  = "protocol not served at the moment"
	reasonQueue      = "accept queue full"
)

func (m *Mux) acceptLoop(l *net.TCPListener) {
	pause := pace.RetryUrgent.First // after a failed accept, for example without file descriptors
	for {
		tcp, err := l.AcceptTCP()
		if err != nil {
			if m.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return
			}
			if m.quiet.Allow("accept") {
				m.logger.Error("cannot accept connections", "error", err)
			}
			select {
			case <-m.ctx.Done():
				return
			case <-time.After(pause):
			}
			pause = pace.RetryUrgent.After(pause)
			continue
		}
		pause = pace.RetryUrgent.First
		raw := &muteConn{Conn: rawio.Wrap(tcp), tcp: tcp}
		v, out := m.gate.call(raw, sourceOf(raw.RemoteAddr()), time.Now())
		if out != nil {
			_ = out.conn.Close() // its handshake fails and logs the reason
		}
		if !m.track(raw, "") {
			m.gate.leave(v)
			_ = raw.Close()
			return
		}
		m.wg.Go(func() { m.handshake(raw, v) })
	}
}

// handshake performs the handshake of a connection and passes it to the queue of
// its protocol, or closes it.
func (m *Mux) handshake(raw *muteConn, v *visitor) {
	hangUp := func() {
		m.gate.leave(v)
		m.forget(raw)
		_ = raw.Close()
	}
	refuse := func(reason string, err error) {
		turned := m.gate.turnedOut(v)
		hangUp()
		if turned {
			reason = reasonTurned
		}
		m.note(v.source, reason, err)
	}
	extra := rand.N(m.handshakeTimeout / patienceParts) //nolint:gosec // G404: it need not be unpredictable
	_ = raw.SetDeadline(time.Now().Add(m.handshakeTimeout + extra))
	served := m.served.Load()
	id, config := served.id, served.config.Clone()
	var asked []string // the protocols that the client requested
	var secret *credential
	var member bool // the client belongs to a cluster, and wants this node
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		asked = hello.SupportedProtos
		k, ok := parseKnock(hello.ServerName)
		if !ok || noProtocol(asked) == reasonNoProtocol {
			return nil, errStranger
		}
		if secret = id.knocked(k); secret == nil {
			return nil, errOtherSecret
		}
		if !m.nonces.first(k.nonce) {
			return nil, errRepeated
		}
		if own := protocol.NodeID(m.node.Load()); k.node != protocol.NoNode && own != protocol.NoNode && k.node != own {
			return nil, errOtherNode
		}
		if m.foreign(clusterOf(asked)) {
			m.noteClaim(asked)
			return nil, errOtherCluster
		}
		if slices.Contains(asked, alpnKnock) {
			return nil, errOnlyKnock
		}
		member = k.node != protocol.NoNode && (clusterOf(asked) != "" || slices.Contains(asked, ALPNRaft))
		if !m.gate.advance(v) {
			return nil, errCrowded
		}
		raw.open.Store(true)
		return nil, nil // continue with config
	}
	conn := tls.Server(raw, config)
	if err := conn.Handshake(); err != nil {
		switch {
		case errors.Is(err, errOnlyKnock):
			_, _ = raw.Conn.Write(noRenegotiation)
			hangUp()
			return
		case errors.Is(err, errOtherSecret):
			_, _ = raw.Conn.Write(accessDenied)
		case errors.Is(err, errOtherNode), errors.Is(err, errOtherCluster):
			_, _ = raw.Conn.Write(unrecognizedName)
		case errors.Is(err, ErrWrongSecret), errors.Is(err, ErrCertificate):
			m.letRead(raw)
		}
		refuse(handshakeReason(err, asked, config.NextProtos), err)
		return
	}
	_ = raw.SetDeadline(time.Time{})
	state := conn.ConnectionState()
	m.mu.Lock()
	l := m.streams[state.NegotiatedProtocol]
	m.mu.Unlock()
	if l == nil {
		refuse(noProtocol(asked), nil)
		return
	}
	at := time.Now()
	node, err := id.check(state.PeerCertificates, x509.ExtKeyUsageClientAuth, at)
	if err != nil {
		refuse(reasonHandshake, err)
		return
	}
	if !m.gate.advance(v) {
		refuse(reasonFull, nil)
		return
	}
	c := &peerConn{
		Conn: conn, mux: m, proto: state.NegotiatedProtocol, release: func() { m.gate.leave(v) },
		id: id, secret: secret, node: node, at: at, cluster: clusterOf(asked),
	}
	if !m.keep(raw, c) {
		_ = c.Close()
		return
	}
	m.stats.accepted.Add(1)
	m.expected.CompareAndSwap(false, member)
	if !l.deliver(c) {
		_ = c.Close()
		m.note(v.source, c.proto+": "+reasonQueue, nil)
	}
}

// letRead closes our half of the connection and reads for a moment. Closing a
// socket with unread data resets the connection, and the peer would not see our
// alert. Use it only for a peer that has sent a certificate.
func (m *Mux) letRead(raw *muteConn) {
	_ = raw.tcp.CloseWrite()
	_ = raw.SetReadDeadline(time.Now().Add(pace.PatienceBrief))
	_, _ = io.CopyN(io.Discard, raw, lingerBytes)
}

// note counts a rejected connection and logs it once per source and window.
func (m *Mux) note(source netip.Addr, reason string, err error) {
	m.stats.rejected.Add(1)
	if reason == reasonSecret {
		m.wrong.Store(&wrongSecret{source, time.Now()})
	}
	level, key := hclog.Warn, source.String()
	if reason == reasonNotServed || !m.serves() {
		// While a node starts or ends, peers request protocols that it does not serve. That
		// is normal, and must not use up the one log line for real problems.
		level, key = hclog.Debug, key+" "+reason
	}
	if m.ctx.Err() != nil || !m.quiet.Allow(key) {
		return
	}
	args := []any{"from", source.String(), "reason", reason}
	if err != nil && (reason == reasonHandshake || reason == reasonCert) {
		args = append(args, "error", err)
	}
	m.logger.Log(level, "connection rejected; further ones from this source are not logged for a minute", args...)
}

// handshakeReason returns the reason for a failed handshake. asked are the
// protocols that the client requested, nil if it did not get that far.
func handshakeReason(err error, asked, served []string) string {
	var record tls.RecordHeaderError
	switch {
	case errors.Is(err, errStranger):
		return reasonStranger
	case errors.Is(err, errOtherNode):
		return reasonNode
	case errors.Is(err, errOtherCluster):
		return reasonCluster
	case errors.Is(err, ErrWrongSecret), errors.Is(err, errOtherSecret):
		return reasonSecret
	case errors.Is(err, errRepeated):
		return reasonRepeated
	case errors.Is(err, errCrowded):
		return reasonBusy
	case errors.Is(err, ErrCertificate):
		return reasonCert
	case errors.As(err, &record):
		return reasonNoTLS
	case errors.Is(err, os.ErrDeadlineExceeded):
		return reasonTimeout
	case errors.Is(err, io.EOF), errors.Is(err, net.ErrClosed):
		return reasonGone
	case len(asked) > 0 && !slices.ContainsFunc(asked, func(p string) bool { return slices.Contains(served, p) }):
		return noProtocol(asked)
	}
	return reasonHandshake
}

// noProtocol distinguishes a node that connects too early from other clients.
func noProtocol(asked []string) string {
	for _, p := range asked {
		if strings.HasPrefix(p, alpnPrefix) {
			return reasonNotServed
		}
	}
	return reasonNoProtocol
}
