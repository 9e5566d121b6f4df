package proxy

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

// cancelTimeout limits the delivery of a cancel request.
const cancelTimeout = 5 * time.Second

// ProcessID says what a move does about the process ID that a client got at its login. Some clients pass it to
// pg_cancel_backend, and on another server it means no process or the wrong one.
type ProcessID string

// The values of ProcessID.
const (
	// KeepProcessID leaves the client with the old ID. It is the default.
	KeepProcessID ProcessID = "keep"
	// UpdateProcessID sends the new ID. A server sends that message only in a login, and some drivers refuse it later.
	UpdateProcessID ProcessID = "update"
	// CloseForProcessID closes sessions instead of moving them.
	CloseForProcessID ProcessID = "close"
)

func (p ProcessID) check() error {
	if p != "" && p != KeepProcessID && p != UpdateProcessID && p != CloseForProcessID {
		return fmt.Errorf("--process-id %q: want keep, update or close", string(p))
	}
	return nil
}

// newKey registers a key for cancel requests, and returns the message that tells the client. The key has the process ID
// of a link, which clients compare with that in a notification. The caller holds the gate.
func (s *session) newKey(l *link) []byte {
	key := make([]byte, 4+shortSecretBytes)
	if s.startup.version >= pgproto3.ProtocolVersion32 {
		key = make([]byte, 4+longSecretBytes)
	}
	binary.BigEndian.PutUint32(key, l.pid)
	for added := false; !added; added = s.proxy.sessions.add(key, s) {
		_, _ = rand.Read(key[4:]) // it never fails
	}
	s.keys = append(s.keys, key)
	return encode(nil, &pgproto3.BackendKeyData{ProcessID: l.pid, SecretKey: key[4:]})
}

// dropKeys removes all keys but the first few from the registry. The caller holds the gate.
func (s *session) dropKeys(keep int) {
	for len(s.keys) > keep {
		s.proxy.sessions.remove(s.keys[len(s.keys)-1])
		s.keys = s.keys[:len(s.keys)-1]
	}
}

// updateProcessID tells the client the process ID of its new link. The key of the login stays valid, for clients that
// ignore the message. The caller holds the gate.
func (s *session) updateProcessID(l *link) {
	s.dropKeys(1)
	s.tell(s.newKey(l))
}

// cancelRequest cancels what the client waits for.
func (s *session) cancelRequest(ctx context.Context) {
	s.mu.Lock()
	l, inFlight := s.link, s.flow.inFlight()
	if s.held && !inFlight {
		s.endLocked(failure(codeCanceled, "the request was canceled while it waited for a server, and was not sent; "+
			"that ends the session: connect again"))
	}
	s.mu.Unlock()
	if !inFlight {
		return
	}
	if err := l.cancel(ctx); err != nil {
		s.proxy.perUser.Warn("cannot pass a cancel request on", "error", err)
	}
}

// cancel asks the server to cancel the client's statement, and waits until the server has taken the request.
func (l *link) cancel(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, cancelTimeout)
	defer stop()
	if !l.awaitReply(ctx.Done()) { // the request would hit a snapshot that runs before that statement
		return ctx.Err()
	}
	socket, err := new(net.Dialer).DialContext(ctx, "tcp", l.socket.RemoteAddr().String())
	if err != nil {
		return err
	}
	defer socket.Close()
	defer context.AfterFunc(ctx, func() { socket.Close() })()
	conn := socket
	if l.tls != nil {
		if !l.directTLS {
			if _, err := socket.Write(binary.BigEndian.AppendUint32([]byte{0, 0, 0, 8}, requestTLS)); err != nil {
				return err
			}
			if _, err := readMessage(nil, socket, 1); err != nil { // if it is a refusal, the handshake fails
				return err
			}
		}
		conn = tls.Client(socket, l.tls)
	}
	if _, err := conn.Write(encode(nil, &pgproto3.CancelRequest{ProcessID: l.pid, SecretKey: l.secret})); err != nil {
		return err
	}
	_, _ = io.Copy(io.Discard, conn) // the server answers by closing the connection
	return nil
}
