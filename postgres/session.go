package postgres

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// reconnectAfter is the time until a session that was refused tries again. The server logs each attempt.
const reconnectAfter = 500 * time.Millisecond

var errNotReady = errors.New("PostgreSQL accepts no connections yet")

// sessionSettings returns the settings that the node's queries depend on. At the start of a connection
// they override the configuration and the defaults of roles and databases.
func (s *server) sessionSettings() []string {
	settings := []string{
		"aiondb_guard.for_node", "on", "role", "none", "search_path", "pg_catalog", "session_preload_libraries", "",
		"local_preload_libraries", "", "default_transaction_isolation", "read committed",
		"default_transaction_read_only", "off", "exit_on_error", "off", "jit", "off", "log_statement", "none",
		"log_min_duration_statement", "-1", "log_duration", "off",
	}
	if s.programs.Major >= 17 {
		settings = append(settings, "event_triggers", "off")
	}
	return append(settings, s.noTimeouts()...)
}

// noTimeouts returns the part of sessionSettings that a connection for replication needs. Any role may set it.
func (s *server) noTimeouts() []string {
	settings := []string{"statement_timeout", "0", "lock_timeout", "0", "idle_session_timeout", "0",
		"idle_in_transaction_session_timeout", "0"}
	if s.programs.Major >= 17 {
		settings = append(settings, "transaction_timeout", "0")
	}
	return settings
}

// connect opens a connection as the superuser. more has names and values of parameters, in turn.
func (s *server) connect(ctx context.Context, more ...string) (*pgwire.Conn, error) {
	conn, err := pgwire.Connect(ctx, s.cfg.Dir, s.port, AdminRole, "postgres", append(s.sessionSettings(), more...)...)
	s.refused(err)
	return conn, err
}

func (s *server) dial(ctx context.Context) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "unix", pgwire.SocketPath(s.cfg.Dir, s.port))
}

// ping returns nil if the postmaster answers a connection attempt.
func (s *server) ping(ctx context.Context) error {
	conn, err := s.dial(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	return pgwire.Ping(conn)
}

// session is a connection that stays open, so that it has its place when the server is full. No vote
// and no promotion depends on it.
//
// A query goes on when its caller stops waiting. A new connection for each attempt would fill the
// server with backends that wait for the same lock.
type session struct {
	server *server
	life   context.Context
	turn   chan struct{} // held during a query; guards the fields below the next one

	answered atomic.Pointer[time.Time]

	process   *process.Postmaster[launch] // to which the rest belongs
	conn      *pgwire.Conn
	refusal   error
	refusedAt time.Time
}

func newSession(life context.Context, s *server) *session {
	return &session{server: s, life: life, turn: make(chan struct{}, 1)}
}

// query runs statements, and waits for their rows at most for patience.
func (s *session) query(ctx context.Context, patience time.Duration, query string) ([][]string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	select {
	case s.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	var rows [][]string
	done := make(chan error, 1)
	go func() { // close waits for it
		var err error
		rows, err = s.run(query)
		<-s.turn
		done <- err
	}()
	select {
	case err := <-done:
		return rows, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (s *session) run(query string) ([][]string, error) {
	if p := s.server.postmaster.Current(); p != s.process {
		s.disconnect()
		s.process, s.refusal = p, nil
	}
	if s.conn == nil {
		if !s.server.postmaster.Ready() {
			return nil, errNotReady
		}
		if s.refusal != nil && time.Since(s.refusedAt) < reconnectAfter {
			return nil, s.refusal
		}
		if s.conn, s.refusal = s.server.connect(s.life); s.refusal != nil {
			s.refusedAt = time.Now()
			return nil, s.refusal
		}
	}
	rows, err := s.conn.Query(s.life, query)
	if s.conn.Broken() {
		s.disconnect()
	} else {
		s.answered.Store(new(time.Now()))
	}
	return rows, err
}

// answeredWithin reports whether the server has lately answered a query.
func (s *session) answeredWithin(d time.Duration) bool {
	at := s.answered.Load()
	return at != nil && time.Since(*at) <= d
}

func (s *session) disconnect() {
	if s.conn != nil {
		_ = s.conn.Close()
		s.conn = nil
	}
}

// close waits for the last query, after life has ended.
func (s *session) close() {
	s.turn <- struct{}{}
	s.disconnect()
	<-s.turn
}
