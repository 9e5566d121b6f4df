// Package session has the connections of a node to its own server, and to that of the primary.
package session

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

const (
	// QuickPatience is how long the node waits for a query that it can do without.
	QuickPatience = 100 * time.Millisecond
	// Forever is the patience for a query that only its context ends.
	Forever = time.Duration(math.MaxInt64)
)

var errNotReady = errors.New("PostgreSQL accepts no connections yet")

// Session is a connection that stays open, so that it has its place when the server is full. No vote
// and no promotion depends on it.
//
// A query goes on when its caller stops waiting. A new connection for each attempt would fill the
// server with backends that wait for the same lock.
type Session struct {
	Server *process.Server
	report func(error) // gets the result of each login
	life   context.Context
	turn   chan struct{} // held during a query; guards the fields below the next one

	answered atomic.Pointer[time.Time]

	process   *process.Postmaster // to which the rest belongs
	conn      *pgwire.Conn
	refusal   error
	refusedAt time.Time
}

// New returns a session that lasts until life ends. It connects at its first query.
func New(life context.Context, s *process.Server, report func(error)) *Session {
	return &Session{Server: s, report: report, life: life, turn: make(chan struct{}, 1)}
}

// Connect opens another connection as the superuser. more has names and values of parameters, in turn.
func (s *Session) Connect(ctx context.Context, more ...string) (*pgwire.Conn, error) {
	conn, err := pgwire.Connect(ctx, s.Server.Dir, s.Server.Port, process.AdminRole, "postgres",
		append(s.Server.Programs().SessionSettings(), more...)...)
	s.report(err)
	return conn, err
}

// Query runs statements, and waits for their rows at most for patience.
func (s *Session) Query(ctx context.Context, patience time.Duration, query string) ([][]string, error) {
	return s.await(ctx, patience, func() ([][]string, error) { return s.conn.Query(s.life, query) })
}

// Poll is Query for constant statements that the node repeats. Planning them would cost more than running them.
func (s *Session) Poll(ctx context.Context, patience time.Duration, statements ...string) ([][]string, error) {
	return s.await(ctx, patience, func() ([][]string, error) { return s.conn.QueryPrepared(s.life, statements...) })
}

// request uses the open connection of a session.
type request func() ([][]string, error)

func (s *Session) await(ctx context.Context, patience time.Duration, query request) ([][]string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	select {
	case s.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	var rows [][]string
	done := make(chan error, 1)
	go func() { // Close waits for it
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

func (s *Session) run(query request) ([][]string, error) {
	if p := s.Server.Current(); p != s.process {
		s.disconnect()
		s.process, s.refusal = p, nil
	}
	if s.conn == nil {
		if !s.Server.Ready() {
			return nil, errNotReady
		}
		if s.refusal != nil && time.Since(s.refusedAt) < pace.PatienceBrief { // the server logs each attempt
			return nil, s.refusal
		}
		if s.conn, s.refusal = s.Connect(s.life); s.refusal != nil {
			s.refusedAt = time.Now()
			return nil, s.refusal
		}
	}
	rows, err := query()
	if s.conn.Broken() {
		s.disconnect()
	} else {
		s.answered.Store(new(time.Now()))
	}
	return rows, err
}

// AnsweredWithin reports whether the server has lately answered a query.
func (s *Session) AnsweredWithin(d time.Duration) bool {
	at := s.answered.Load()
	return at != nil && time.Since(*at) <= d
}

func (s *Session) disconnect() {
	if s.conn != nil {
		_ = s.conn.Close()
		s.conn = nil
	}
}

// Close waits for the last query, after life has ended.
func (s *Session) Close() {
	s.turn <- struct{}{}
	s.disconnect()
	<-s.turn
}
