package proxy

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"net"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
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
	// Only pgconn knows the proxy's certificate. It takes nothing but the address from Conn.
	conn, err := pgconn.Construct(&pgconn.HijackedConn{Conn: l.socket, TLSConfig: l.tls, PID: l.pid, SecretKey: l.secret,
		Config: l.forCancel})
	if err != nil {
		return err
	}
	return conn.CancelRequest(ctx)
}

// forCancel strips the configuration of a finished login down to what cancel requests need.
func forCancel(cfg *pgconn.Config) *pgconn.Config {
	cfg.DialFunc, cfg.BuildFrontend = new(net.Dialer).DialContext, pgproto3.NewFrontend
	cfg.Password, cfg.RuntimeParams, cfg.AfterNetConnect, cfg.OnNotice = "", nil, nil, nil
	return cfg
}
