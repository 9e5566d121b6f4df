package gate

import (
	"cmp"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5/pgproto3"
)

const (
	// maxStartupBytes limits each message until the client has logged in.
	maxStartupBytes = 10000

	// cancelKeyOffset is where a cancel request has the key of a session, after its length and its code.
	cancelKeyOffset = 8

	codeCancel = 80877102
	codeTLS    = 80877103
	codeGSS    = 80877104
)

// SQLSTATEs.
const (
	stateWarning     = "01000"
	stateProtocol    = "08P01"
	stateUnsupported = "0A000"
	stateDuplicate   = "23505"
	stateAborted     = "25P02"
	stateRefused     = "28000"
	stateRolledBack  = "40000"
	stateConflict    = "40001"
	stateFull        = "53300"
	stateLimit       = "54000"
	stateCanceled    = "57014"
	stateShutdown    = "57P01"
)

// readMessage reads exactly one small message, whose length follows a prefix of some bytes. It reads nothing beyond
// it, so plain text cannot slip into a TLS session.
func readMessage(from io.Reader, prefix int) ([]byte, error) {
	message := make([]byte, prefix+4)
	if _, err := io.ReadFull(from, message); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(message[prefix:])
	if n < 4 || n > maxStartupBytes {
		return nil, fmt.Errorf("a message of %d bytes, want 4 to %d", n, maxStartupBytes)
	}
	message = append(message, make([]byte, n-4)...)
	_, err := io.ReadFull(from, message[prefix+4:])
	return message, err
}

func send(to io.Writer, message pgproto3.Message) error {
	b, err := message.Encode(nil)
	if err == nil {
		_, err = to.Write(b)
	}
	return err
}

// refuse sends the error that ends a session, and returns it.
func (s *session) refuse(state, reason string) error {
	return errors.Join(errors.New(reason), send(s.client, report("FATAL", state, reason)))
}

func report(severity, state, text string) *pgproto3.ErrorResponse {
	return &pgproto3.ErrorResponse{Severity: severity, SeverityUnlocalized: severity, Code: state, Message: text}
}

// negotiate settles the encryption, and returns the first message for the server.
func (s *session) negotiate() (first []byte, cancels bool, err error) {
	for encrypted := false; err == nil; {
		if first, err = readMessage(s.client, 0); err != nil || len(first) < 8 {
			return nil, false, cmp.Or(err, io.ErrUnexpectedEOF)
		}
		switch code := binary.BigEndian.Uint32(first[4:]); {
		case code == codeCancel:
			return first, true, nil
		case code == codeTLS && s.gate.cfg.TLS != nil && !encrypted:
			_, err = s.client.Write([]byte{'S'})
			s.client, encrypted = tls.Server(s.client, s.gate.cfg.TLS), true
		case code == codeTLS || code == codeGSS:
			_, err = s.client.Write([]byte{'N'})
		default:
			return first, false, s.checkStartup(first, encrypted)
		}
	}
	return nil, false, err
}

func (s *session) checkStartup(message []byte, encrypted bool) error {
	var startup pgproto3.StartupMessage
	err := startup.Decode(message[4:])
	s.serializable = mentionsSerializable(string(message))
	replication := strings.ToLower(startup.Parameters["replication"])
	switch {
	case err != nil:
		return s.refuse(stateRefused, "not a startup message of protocol version 3")
	case s.gate.cfg.RequireTLS && !encrypted:
		return s.refuse(stateRefused, "this server requires TLS: connect with sslmode=require")
	case strings.HasPrefix(strings.ToLower(startup.Parameters["user"]), s.gate.cfg.ReservedUser):
		return s.refuse(stateRefused, "this role is reserved for aiondb-ha")
	case !slices.Contains([]string{"", "0", "false", "no", "off"}, replication):
		return s.refuse(stateRefused, "AionDB's own replication is off: add a node with `aiondb-ha node add`")
	}
	return nil
}

// logIn passes the authentication through, until the server is ready for the first query.
func (s *session) logIn() error {
	for {
		message, err := readMessage(s.server, 1)
		if err != nil {
			return err
		}
		switch message[0] {
		case 'Z':
			return s.welcome(message)
		case 'E':
			s.gate.cfg.Traffic.noteLoginError(message)
		case 'K':
			s.gate.mu.Lock()
			s.key = message[headerBytes:]
			s.gate.mu.Unlock()
		}
		if _, err := s.client.Write(message); err != nil {
			return err
		}
		if !asksForPassword(message) {
			continue
		}
		if message, err = readMessage(s.client, 1); err != nil {
			return err
		}
		if _, err := s.server.Write(message); err != nil {
			return err
		}
	}
}

func asksForPassword(message []byte) bool {
	if message[0] != 'R' || len(message) < headerBytes+4 {
		return false
	}
	kind := binary.BigEndian.Uint32(message[headerBytes:])
	return kind != pgproto3.AuthTypeOk && kind != pgproto3.AuthTypeSASLFinal
}

// welcome prepares a session that has logged in, and passes its first ReadyForQuery on.
func (s *session) welcome(ready []byte) (err error) {
	if s.readOnly {
		err = send(s.server, &pgproto3.Query{String: "SET default_transaction_read_only = on"})
		for answer := []byte{0}; err == nil && answer[0] != 'Z'; {
			answer, err = readMessage(s.server, 1)
		}
	}
	if err == nil {
		err = send(s.client, &pgproto3.ParameterStatus{Name: EpochParameter, Value: fmt.Sprint(uint64(s.gate.cfg.Epoch))})
	}
	if err == nil {
		_, err = s.client.Write(ready)
	}
	return err
}

// hungUp reports whether a client has closed its connection, as it does when a server takes long to start. The server
// would count its login as a wrong password.
func hungUp(client net.Conn) (closed bool) {
	tcp, ok := client.(*net.TCPConn)
	if !ok {
		return false // TLS: its handshake has just succeeded
	}
	if raw, err := tcp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // after an error, the login finds out
			n, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK)
			closed = n == 0 && err == nil || errors.Is(err, syscall.ECONNRESET)
		})
	}
	return closed
}
