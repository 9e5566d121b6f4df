package proxy

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

const (
	// maxLoginBytes limits each message of a client until it has logged in. PostgreSQL has the same limit for the first.
	maxLoginBytes = 10000
	// greetingTimeout limits the wait for each of those messages.
	greetingTimeout = 10 * time.Second

	// What the first message of a connection has in place of a protocol version.
	requestCancel = 80877102
	requestTLS    = 80877103
	requestGSS    = 80877104

	// recordHandshake is the first byte of TLS. No message of the login is long enough to begin with it.
	recordHandshake = 0x16
	// alpnProtocol names PostgreSQL's protocol in TLS.
	alpnProtocol = "postgresql"

	// The sizes of the secret for cancel requests, before and since protocol 3.2.
	shortSecretBytes = 4
	longSecretBytes  = 32
)

// startup is the first message of a session.
type startup struct {
	version    uint32
	parameters map[string]string
	unknown    []string // extensions of the protocol
}

// readLoginMessage reads a length and the body that follows. It reads nothing beyond, so that plain text cannot slip
// into a TLS session.
func readLoginMessage(r io.Reader) ([]byte, error) {
	header, err := readMessage(nil, r, 4)
	if err != nil {
		return nil, err
	}
	length := binary.BigEndian.Uint32(header)
	if length < 4 || length > maxLoginBytes {
		return nil, failure(codeLimit, "a message of the login has %d bytes, and the limit is %d", length, maxLoginBytes)
	}
	return readMessage(nil, r, int(length)-4)
}

// parseStartup reads a StartupMessage without its length. Unlike pgproto3, it accepts every minor version.
func parseStartup(version uint32, body []byte) (startup, error) {
	if version>>16 != 3 {
		return startup{}, failure(codeUnsupported, "protocol %d.%d is not supported: use version 3", version>>16,
			version&0xffff)
	}
	start := startup{version: version, parameters: map[string]string{}}
	for len(body) != 1 || body[0] != 0 {
		name, rest, _ := bytes.Cut(body, []byte{0})
		value, rest, complete := bytes.Cut(rest, []byte{0})
		if !complete || len(name) == 0 {
			return startup{}, failure(codeProtocol, "the startup message is malformed")
		}
		if body = rest; bytes.HasPrefix(name, []byte("_pq_.")) {
			start.unknown = append(start.unknown, string(name))
		} else {
			start.parameters[string(name)] = string(value)
		}
	}
	if start.parameters["user"] == "" {
		return startup{}, failure(codeRefused, "the startup message names no user")
	}
	return start, nil
}

// replicates reports whether the client asks for a replication connection. An unusual spelling of "off" counts as one,
// which only keeps the session from moving.
func (s startup) replicates() bool {
	return !slices.Contains([]string{"", "0", "false", "no", "off"}, strings.ToLower(s.parameters["replication"]))
}

// negotiation returns the NegotiateProtocolVersion message, if the client wants more than the proxy has.
func (s startup) negotiation() []byte {
	if s.version <= pgproto3.ProtocolVersion32 && len(s.unknown) == 0 {
		return nil
	}
	return encode(nil, &pgproto3.NegotiateProtocolVersion{
		NewestMinorProtocol: min(s.version, pgproto3.ProtocolVersion32), UnrecognizedOptions: s.unknown})
}

// errCancelRequest ends a connection that has only carried a cancel request.
var errCancelRequest = errors.New("a cancel request")

// greet settles the encryption, and reads the client's first message.
func (s *session) greet() error {
	if err := s.expectClient(greetingTimeout); err != nil {
		return err
	}
	first, err := readMessage(nil, s.socket, 1)
	if err != nil {
		return err
	}
	var from net.Conn = &replayed{s.socket, io.MultiReader(bytes.NewReader(first), s.socket)}
	if first[0] == recordHandshake {
		if err := s.encryptDirectly(from); err != nil {
			return err
		}
		from = s.client
	}
	for asked := map[uint32]bool{}; ; from = s.client {
		body, err := readLoginMessage(from)
		if err != nil {
			return err
		}
		if len(body) < 4 {
			return failure(codeProtocol, "the startup message is malformed")
		}
		code := binary.BigEndian.Uint32(body)
		switch {
		case code == requestCancel:
			if target := s.proxy.sessions.find(body[4:]); target != nil {
				target.cancelRequest(s.ctx)
			}
			return errCancelRequest
		case (code == requestTLS || code == requestGSS) && !asked[code]:
			asked[code] = true
			if err := s.answerEncryption(code); err != nil {
				return err
			}
			continue
		case s.proxy.exposed && s.client == s.socket:
			return failure(codeRefused, "this address requires TLS: connect with sslmode=verify-full")
		}
		s.startup, err = parseStartup(code, body[4:])
		return err
	}
}

func (s *session) answerEncryption(code uint32) error {
	if code != requestTLS || s.proxy.cfg.TLS == nil || s.client != s.socket {
		_, err := s.client.Write([]byte{'N'})
		return err
	}
	if _, err := s.client.Write([]byte{'S'}); err != nil {
		return err
	}
	_, err := s.encrypt(s.socket)
	return err
}

// encryptDirectly accepts a client that begins with TLS, as with sslnegotiation=direct. Like PostgreSQL it requires
// ALPN, so that a request that is meant for another protocol cannot arrive here.
func (s *session) encryptDirectly(conn net.Conn) error {
	if s.proxy.cfg.TLS == nil {
		s.torn = true // the client could not read the error
		return failure(codeCannotConnect, "the client begins with TLS, and the proxy has no certificate: give "+
			"--tls-cert and --tls-key, or connect without sslnegotiation=direct")
	}
	protocol, err := s.encrypt(conn)
	if err == nil && protocol != alpnProtocol {
		return failure(codeProtocol, "the client begins with TLS, and does not name the protocol %q in ALPN", alpnProtocol)
	}
	return err
}

// encrypt runs the handshake of TLS, and returns the protocol from ALPN.
func (s *session) encrypt(conn net.Conn) (protocol string, err error) {
	encrypted := tls.Server(conn, s.proxy.cfg.TLS)
	if err = encrypted.Handshake(); err == nil {
		s.client = encrypted
		return encrypted.ConnectionState().NegotiatedProtocol, nil
	}
	s.torn = true // the client could not read the error
	if isEOF(err) || errors.Is(err, os.ErrDeadlineExceeded) {
		return "", err
	}
	return "", failure(codeCannotConnect, "the TLS handshake with the client has failed: %v", err)
}

// replayed is a connection whose first bytes are read once more.
type replayed struct {
	net.Conn
	from io.Reader
}

func (r *replayed) Read(p []byte) (int, error) { return r.from.Read(p) }

// askPassword asks the client for its password, which stays in memory for later moves.
func (s *session) askPassword() error {
	if err := s.expectClient(greetingTimeout); err != nil {
		return err
	}
	if _, err := s.client.Write(encode(nil, &pgproto3.AuthenticationCleartextPassword{})); err != nil {
		return err
	}
	kind, err := readMessage(nil, s.client, 1)
	if err != nil {
		return err
	}
	if kind[0] != 'p' {
		return failure(codeProtocol, "the client has not answered with a password")
	}
	body, err := readLoginMessage(s.client)
	password, _, _ := bytes.Cut(body, []byte{0})
	s.password, s.hasPassword = string(password), err == nil
	return err
}

// expectClient limits the time for reading from the client; 0 means no limit.
func (s *session) expectClient(limit time.Duration) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended { // end has set the deadline
		return errEnded
	}
	if limit == 0 {
		return s.socket.SetReadDeadline(time.Time{})
	}
	return s.socket.SetReadDeadline(time.Now().Add(limit))
}
