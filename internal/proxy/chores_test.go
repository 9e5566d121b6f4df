package proxy

import (
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
)

func hasSnapshot(s *session) bool { return !s.needsSnapshot() }

// The library turns the text 0.4 into a number, which the guard lists with all its digits.
func TestDefaultOfAnExtensionMoves(t *testing.T) {
	withAndWithoutGuard(t, func(_ *testing.T, r *rig) {
		r.admin.must("create extension if not exists pg_trgm")
		const set = "alter role USER set pg_trgm.similarity_threshold = 0.4"
		r.tell(
			story{before: set, steps: "select 'word' % 'ward'\nmove\nselect show_limit()\nmove\nreset all; select show_limit()"},
			story{before: set, steps: "select 1\nmove\nselect show_limit()\nmove\nselect show_limit()"},
			story{before: set, steps: "select set_limit(0.7)\nmove\nselect show_limit()\nreset all; select show_limit()"})
	})
}

func TestStatementOnARecreatedViewMoves(t *testing.T) {
	withAndWithoutGuard(t, func(_ *testing.T, r *rig) {
		create := func(columns string) string {
			return "create view USER.v as select " + columns + "; grant all on USER.v to USER"
		}
		const prepare = "parse s select n from v\nrest\nadmin drop view USER.v; "
		r.tell(
			story{before: create("1 n"), steps: prepare + create("0 first, 2 n") + "\nmove\nrun s"},
			story{before: create("1 n"), steps: prepare + create("'x' n") + "\nmove\nrun s", closed: "other types"})
	})
}

func TestDrainRepeatsASnapshotThatMetAMigration(t *testing.T) {
	r := newRig(t)
	view, admin, c := fmt.Sprint("v", names.Add(1)), r.direct(), r.connect("app")
	create := "create view " + view + " as select 1; grant all on " + view + " to app"
	admin.must(create)
	c.must("prepare s as table " + view)
	admin.must("drop view " + view)
	c.must("select 1")
	r.until("unable to move", 1, func(s *session) bool { return s.snapshot != nil && s.snapshot.obstacle != "" })
	admin.must(create)
	r.handOver()
	c.expect("execute s", "1")
}

//test:long
func TestHeldCursorOrLockUsesTheDrain(t *testing.T) {
	for name, steps := range map[string][3]string{
		"cursor": {"declare c cursor with hold for select generate_series(1, 9)", "fetch c", "close c"},
		"lock":   {"select pg_advisory_lock(56)", "select 1", "select pg_advisory_unlock(56)"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			c := r.connect("app")
			pid := c.must("set app.x = 1; select pg_backend_pid()")
			c.must(steps[0])
			parked := r.drain(time.Hour)
			for range 3 {
				r.until("read", 1, hasSnapshot)
				s, _ := r.only()
				s.mu.Lock()
				held := s.mustHold('Q', &view{belief: belief{epoch: 1, phase: api.PhaseDraining}, admission: admitOpen})
				s.mu.Unlock()
				if busy, _ := r.census(); busy != 1 || held {
					t.Fatalf("%d sessions are busy; the next request is held: %v", busy, held)
				}
				c.must(steps[1])
			}
			c.must(steps[2])
			<-parked
			r.replace()
			c.expect("select current_setting('app.x'), pg_backend_pid() <> "+pid, "1|t")
		})
	}
}

func TestDrainDoesNotWaitForASessionThatCannotMoveAnyway(t *testing.T) {
	r := newRig(t)
	r.connect("app").must("select pg_advisory_lock_shared(57); listen news")
	r.until("read", 1, hasSnapshot)
	if busy, _ := r.census(); busy != 0 {
		t.Error("a drain would wait for it")
	}
}

// The nodes report nothing new, as when the primary and its successor have died.
//
//test:long
func TestIdleSessionOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	const wait = 6 * time.Second // it limits the logins and the move too
	r := startRig(t, realServers(t).guarded, "127.0.0.1:0", Config{Server: "sslmode=disable", Wait: wait})
	idle, asking := r.connect("trusted"), r.connect("trusted")
	idle.must("set app.tenant = a")
	r.until("read", 2, hasSnapshot)
	down, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	defer down.Close()
	var attempts atomic.Int64
	go func() {
		for conn, err := down.Accept(); err == nil; conn, err = down.Accept() {
			attempts.Add(1)
			conn.Close()
		}
	}()
	r.lead(down.Addr().String())
	eventually(t, "both have tried to move", func() bool { return attempts.Load() >= 2 })
	asking.expectClosed("no primary within " + wait.String())
	before := attempts.Load()
	eventually(t, "the other tries again", func() bool { return attempts.Load() > before })
	r.promote()
	idle.expect("show app.tenant", "a")
}

// The proxy hears that the primary serves again before it hears that the restart has ended its links.
func TestRequestAfterARestartIsNotInDoubt(t *testing.T) {
	for name, inBlock := range map[string]bool{"idle": false, "transaction": true} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			v, table, admin := r.behindValve(), r.table("id int"), r.direct()
			c := r.connect("app")
			pid, request := c.must("select pg_backend_pid()"), "insert into "+table+" values (1)"
			if inBlock {
				c.must("begin; " + request)
				request = "commit"
				r.drain(0)
				eventually(t, "the drain is over", func() bool { return r.feed.view.Load().admission == admitNone })
			} else {
				r.park()
			}
			result := c.start(request)
			r.until("held", 1, isHeld)
			v.shut()
			admin.must("select pg_terminate_backend(" + pid + ", 30000)")
			before := v.sent.Load()
			r.phase(api.PhaseServing)
			eventually(t, "the proxy uses the link", func() bool { return v.sent.Load() > before })
			if v.open(); inBlock {
				expectError(t, <-result, codeShutdown, "rolled back")
				return
			}
			check(t, <-result)
			admin.expect("select count(*) from "+table, "1")
		})
	}
}

func TestTransactionOutlivesAProbe(t *testing.T) {
	r := newRig(t)
	table, c := r.table("id int"), r.connect("app")
	c.must("begin; insert into " + table + " values (1); declare c cursor for select 7")
	r.phase(api.PhaseNone)
	r.phase(api.PhaseServing)
	c.expect("fetch c", "7")
	r.direct().expect("select count(*) from "+table, "0")
	c.must("commit")
	c.expect("select count(*) from "+table, "1")
}

func TestSessionThatIsTerminatedAfterAPauseStaysEnded(t *testing.T) {
	r := newRig(t)
	c := r.connect("app")
	pid := c.must("select pg_backend_pid()")
	r.park()
	r.phase(api.PhaseServing)
	r.until("probed", 1, func(s *session) bool { return !s.needsProbe(r.feed.view.Load()) })
	r.direct().must("select pg_terminate_backend(" + pid + ")")
	r.until("linked", 0, func(s *session) bool { return !s.link.lost })
	c.expectClosed("the server has ended it")
}

func TestRequestDoesNotWaitForTheAnswersToASnapshot(t *testing.T) {
	r := newRig(t)
	v, table, admin, resume := r.behindValve(), r.table("id int"), r.direct(), r.pauseChores()
	c := r.connect("app")
	c.must("set app.x = 1")
	s, l := r.only()
	v.shut()
	resume()
	eventually(t, "the snapshot has begun", func() bool { return l.reply.Load() != nil })
	r.pauseChores()
	result := c.start("set app.x = 2; insert into " + table + " values (1)")
	eventually(t, "the request has run", func() bool { return admin.must("select count(*) from "+table) == "1" })
	v.open()
	check(t, <-result)
	r.until("tended", 0, func(s *session) bool { return s.tending })
	s.mu.Lock()
	if s.snapshot != nil {
		t.Error("the session keeps the snapshot from before its request")
	}
	s.mu.Unlock()
	r.handOver()
	c.expect("select current_setting('app.x'), current_setting('client_encoding')", "2|UTF8")
}

// inPlaceOfASnapshot starts to use the link of the one session as a snapshot does.
func (r *rig) inPlaceOfASnapshot(use func(*link)) {
	r.t.Helper()
	s, l := r.only()
	s.gate.Lock()
	s.gate.yields = true
	go func() {
		defer s.gate.Unlock()
		use(l)
	}()
	s.gate.mu.Lock() // it is free when the messages are sent
	defer s.gate.mu.Unlock()
}

func TestRequestBehindAFailedSnapshot(t *testing.T) {
	r := newRig(t)
	v, _ := r.behindValve(), r.pauseChores()
	c := r.connect("app")
	behind := func(use func(*link)) error {
		v.shut()
		r.inPlaceOfASnapshot(use)
		result := c.start("create temp table x (); drop table x")
		r.until("busy", 1, func(s *session) bool { return s.flow.inFlight() })
		v.open()
		return <-result
	}
	check(t, behind(func(l *link) { l.run(ownAll("savepoint s", "select 1 / 0")) }))
	if c.expect("select count(*) from pg_prepared_statements", "0"); c.TxStatus() != 'I' {
		t.Error("a transaction is open")
	}

	// This is what remains if a timeout hits the COMMIT too.
	unfinished := func(l *link) { l.ask(append(ownAll(beginSQL, "select 1 / 0"), probe...), 1) }
	r.inPlaceOfASnapshot(unfinished)
	r.until("stuck", 1, func(s *session) bool { return s.link.stuck.Load() })
	c.expect("select count(*) from pg_prepared_statements", "0")
	expectError(t, behind(unfinished), codeInDoubt, "the end of a snapshot")
}

func TestCancelSparesTheSnapshotBeforeItsRequest(t *testing.T) {
	r := newRig(t)
	r.pauseChores()
	c := r.connect("app")
	r.inPlaceOfASnapshot(func(l *link) { l.run(ownAll("select pg_sleep(0.5)")) })
	result := c.start("select pg_sleep(20)")
	r.until("busy", 1, func(s *session) bool { return s.flow.inFlight() })
	_, l := r.only()
	check(t, c.CancelRequest(t.Context()))
	if l.reply.Load() != nil {
		t.Error("the cancel request has come before the end of the snapshot")
	}
	// A server ignores a cancel request that comes before it has read the statement.
	eventually(t, "it is canceled", func() bool { return len(result) > 0 || c.CancelRequest(t.Context()) != nil })
	expectError(t, <-result, codeCanceled, "user request")
}
