package gate

import (
	"errors"
	"io"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

const (
	plainInsert = "INSERT INTO t VALUES (1)"
	queryInsert = "INSERT INTO t SELECT 1"
	// stalledInsert runs until scheduled.resume is called.
	stalledInsert = "INSERT INTO t VALUES ('stalls')"
)

// scheduled is a gate with a scheduler.
type scheduled struct {
	*journal
	*Scheduler
	t        *testing.T
	gate     *Gate
	connect  func() *pgconn.PgConn
	stalls   chan struct{}
	resume   func()
	failures chan string  // the SQLSTATEs of the next commits
	quorum   sync.RWMutex // locked while there is none
	learns   atomic.Pointer[func()]
}

func newScheduled(t *testing.T) *scheduled {
	resumed := make(chan struct{})
	s := &scheduled{Scheduler: NewScheduler(sampleCatalog()), t: t, stalls: make(chan struct{}),
		resume: sync.OnceFunc(func() { close(resumed) }), failures: make(chan string, 1)}
	s.journal = &journal{before: func(sql string) string {
		if sql == stalledInsert {
			close(s.stalls)
			<-resumed
		} else if sql == "COMMIT" && len(s.failures) > 0 {
			return <-s.failures
		} else if strings.Contains(sql, "aiondb_ha_audit") {
			return stateRaised
		}
		return ""
	}}
	s.connect = open(t, s.journal, func(g *Gate) {
		s.gate = g
		g.cfg.Scheduler = func() *Scheduler { return s.Scheduler }
		g.cfg.Confirm = func() error {
			s.quorum.RLock()
			defer s.quorum.RUnlock()
			if learn := s.learns.Swap(nil); learn != nil {
				(*learn)()
			}
			return nil
		}
	})
	t.Cleanup(s.resume)
	return s
}

func (s *scheduled) until(what string, condition func() bool) {
	s.t.Helper()
	for began := time.Now(); !condition(); runtime.Gosched() {
		if time.Since(began) > 10*time.Second {
			panic("no sign of " + what) // sessions would keep the test from ending
		}
	}
}

func (s *scheduled) awaitWaiter() {
	s.t.Helper()
	s.until("a session that waits", func() bool {
		s.Scheduler.mu.Lock()
		defer s.Scheduler.mu.Unlock()
		return len(s.waiting) > 0
	})
}

func (s *scheduled) awaitEvents(n int) {
	s.t.Helper()
	s.until("the statements", func() bool {
		s.journal.mu.Lock()
		defer s.journal.mu.Unlock()
		return len(s.events) >= n
	})
}

// start sends statements. Its result waits for their end, and checks the SQLSTATE and the status of the transaction.
func (s *scheduled) start(c *pgconn.PgConn, way string, statements ...string) func(state string, status byte) {
	var results []*pgconn.Result
	var err error
	var sent sync.WaitGroup
	sent.Go(func() { results, err = ways[way](s.t.Context(), c, statements) })
	return func(state string, status byte) {
		s.t.Helper()
		sent.Wait()
		e, reported := errors.AsType[*pgconn.PgError](err)
		if state == "" && (err != nil || len(results) != len(statements)) || state != "" && (!reported || e.Code != state) ||
			c.TxStatus() != status {
			s.t.Errorf("%q: %d results, %v, status %c; want %q and %c", statements, len(results), err, c.TxStatus(), state,
				status)
		}
		if state != "" && len(results) > 0 && results[0].CommandTag.Insert() {
			s.t.Errorf("%q: a refused INSERT was completed", statements)
		}
	}
}

func eachWay(t *testing.T, test func(s *scheduled, way string)) {
	for way := range ways {
		t.Run(way, func(t *testing.T) { test(newScheduled(t), way) })
	}
}

func (s *scheduled) ran(statements ...string) {
	s.t.Helper()
	s.want(s.t, strings.Join(statements, ", "))
}

func TestInsertIsWrappedOnlyBesideATransaction(t *testing.T) {
	eachWay(t, func(s *scheduled, way string) {
		a, b := s.connect(), s.connect()
		s.start(a, way, "BEGIN", queryInsert)("", 'T')
		s.start(b, way, plainInsert)("", 'I')
		s.start(a, way, "ROLLBACK")("", 'I')
		s.start(b, way, plainInsert)("", 'I')
		s.ran("BEGIN", queryInsert, "BEGIN", plainInsert, "COMMIT", "ROLLBACK", plainInsert)
	})
}

func TestWrappedStatementFailsAsAWhole(t *testing.T) {
	eachWay(t, func(s *scheduled, way string) {
		c := s.connect()
		s.start(c, way, "INSERT INTO t SELECT fail", "SELECT never")("22012", 'I')
		s.ran("BEGIN", "INSERT INTO t SELECT fail", "ROLLBACK")
		s.failures <- "23505"
		s.start(c, way, queryInsert)("23505", 'I')
		s.ran("BEGIN", queryInsert, "COMMIT")
		s.failures <- stateConflict
		s.start(c, way, queryInsert)("", 'I')
		s.ran("BEGIN", queryInsert, "COMMIT", "BEGIN", queryInsert, "COMMIT")
	})
}

// The stalled session has ended, but the server still runs its statement.
func TestWriteWaitsAndCanBeCanceledWhileReadsPass(t *testing.T) {
	eachWay(t, func(s *scheduled, way string) {
		gone, c := s.connect(), s.connect()
		gone.Conn().Write(query(stalledInsert))
		<-s.stalls
		s.gate.EndTransactions()
		io.ReadAll(gone.Conn())
		s.start(c, way, "BEGIN", "SELECT k FROM t", "COMMIT")("", 'I')
		end := s.start(c, way, plainInsert)
		s.awaitWaiter()
		c.CancelRequest(t.Context())
		end(stateCanceled, 'I')
		s.ran(stalledInsert, "BEGIN", "SELECT k FROM t", "COMMIT", refusedSQL)
		end = s.start(c, way, "BEGIN", plainInsert)
		s.awaitWaiter()
		s.resume()
		end("", 'T')
	})
}

func TestCommitWaitsAndRollsBackIfCanceled(t *testing.T) {
	eachWay(t, func(s *scheduled, way string) {
		c := s.connect()
		s.start(c, way, "BEGIN", plainInsert)("", 'T')
		s.quorum.Lock() // the definition keeps its turn
		defined := s.start(s.connect(), "script", "ALTER x")
		s.awaitEvents(5)
		end := s.start(c, map[bool]string{true: "pipeline", false: way}[way == "prepared"], "COMMIT")
		s.awaitWaiter()
		c.CancelRequest(t.Context())
		s.quorum.Unlock()
		end(stateCanceled, 'I')
		defined("", 'I')
		s.ran("BEGIN", plainInsert, "BEGIN", "ALTER x", "COMMIT", "ROLLBACK", refusedSQL)
	})
}

func TestTurnDoesNotWaitForTheQuorum(t *testing.T) {
	s := newScheduled(t)
	s.quorum.Lock()
	one, other := s.start(s.connect(), "pipeline", plainInsert, queryInsert), s.start(s.connect(), "script", plainInsert)
	s.awaitEvents(5)
	s.quorum.Unlock()
	one("", 'I')
	other("", 'I')
}

func TestStatementThatWaitedSeesANewTrigger(t *testing.T) {
	const insert = "INSERT INTO t VALUES (1 + 1)" // one with known keys is always classified again
	s := newScheduled(t)
	s.quorum.Lock()
	s.learns.Store(new(func() { define(s.catalog, format.CreateTrigger, `{"table_name":"t","function_name":"put"}`) }))
	defined := s.start(s.connect(), "script", "CREATE TRIGGER")
	s.awaitEvents(3)
	end := s.start(s.connect(), "script", insert)
	s.awaitWaiter()
	s.quorum.Unlock()
	end("", 'I')
	defined("", 'I')
	s.ran("BEGIN", "CREATE TRIGGER", "COMMIT", "BEGIN", insert, "COMMIT")
}

func TestNameKeepsItsTextAfterAFailedPrepare(t *testing.T) {
	s := newScheduled(t)
	c := s.connect()
	s.start(c, "script", "PREPARE r AS SELECT 1", "PREPARE w AS "+plainInsert, "PREPARE w AS SELECT fail")("22012", 'I')
	s.events = nil
	s.start(c, "script", "EXECUTE r", "EXECUTE w")("", 'I')
	s.ran("EXECUTE r", "BEGIN", "EXECUTE w", "COMMIT")
}
