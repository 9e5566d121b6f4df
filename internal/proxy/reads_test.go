package proxy

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestReadsAreSpreadAndCannotWrite(t *testing.T) {
	r := newReadRig(t, ReadConfig{})
	table := r.table("n int")
	for range 6 {
		_, err := r.connect("app", "DEFAULT_transaction_read_only=off").query("insert into " + table + " values (1)")
		expectError(t, err, codeReadOnly, "read-only")
	}
	// A login that is under way at a count is missed, so the shares are not exact.
	w := httptest.NewRecorder()
	r.primary.Handler().ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	for part, want := range map[string]bool{"proxy_sessions 6\n": true, "read_replicas 2\n": true, `{node="1"} 0`: true,
		`{node="2"} 0`: false, `{node="3"} 0`: false} {
		if strings.Contains(w.Body.String(), part) != want {
			t.Errorf("the metrics have %q: %v", part, !want)
		}
	}
	_, err := dial(t, r.address, "admin", password, "replication=database")
	expectError(t, err, codeUnsupported, "any replica")
	_, err = dial(t, r.address, "app", "wrong", "")
	expectError(t, err, "28P01", "password")
}

func TestReplicaStopsWhenItsSessionsHaveLeft(t *testing.T) {
	r := newReadRig(t, ReadConfig{})
	idle, open, stuck := r.connectTo(2), r.connectTo(2), r.connectTo(2)
	idle.must("set app.tenant = a")
	open.must("begin; set app.tenant = b")
	stuck.must("select setseed(0)")
	allowed := r.leave(2)
	r.until("on node 2", 1, func(s *session) bool { return !s.ended && !s.link.gone() && s.link.seat.source.node == 2 })
	if r.expectOn(open, 2); allowed() {
		t.Fatal("the replica may stop during a transaction")
	}
	open.must("commit")
	eventually(t, "the replica may stop", allowed)
	r.nodes[2].machine.die()
	idle.expect("show app.tenant", "a")
	open.expect("show app.tenant", "b")
	stuck.expectClosed("node 2 stops, and the session cannot move because it has a random seed")
}

func TestHeldCursorUsesTheDrainOfAReplica(t *testing.T) {
	r := newReadRig(t, ReadConfig{})
	c := r.connectTo(2)
	c.must("declare h cursor with hold for values (1), (2)")
	allowed := r.leave(2)
	c.expect("fetch h", "1")
	if c.expect("fetch h", "2"); allowed() {
		t.Fatal("the replica may stop")
	}
	c.must("close h")
	eventually(t, "the replica may stop", allowed)
	r.expectOn(c, 3)
}

func TestHeldCursorOutlastsThePromotionOfItsReplica(t *testing.T) {
	r := newReadRig(t, ReadConfig{MaxLag: time.Minute})
	r.report(3, func(s *api.ReadState) { s.Epoch = 2 })
	c, forever := r.connectTo(2), r.connectTo(2)
	c.must("declare h cursor with hold for values (1), (2)")
	forever.must("declare h cursor with hold for values (1), (2)")
	r.primary.announce(func(s *api.PrimaryState) { s.Epoch, s.Node, s.Primary = 2, 2, 2 })
	r.untilStanding(2, "is primary")
	c.expect("fetch h", "1")
	if left := r.reads.vacatePrimary(); left != 2 {
		t.Errorf("a handover from that node would wait for %d sessions", left)
	}
	c.expect("fetch h", "2")
	c.must("close h")
	r.expectOn(c, 3)
	for _, s := range r.sessions.all() {
		s.gate.Lock()
		s.link.seat.grace = time.Now()
		s.gate.Unlock()
	}
	forever.expectClosed("node 2 is primary, and the session cannot move because it has a cursor WITH HOLD")
}

func TestHeldCursorGoesOnWithoutAnotherServer(t *testing.T) {
	r := newReadRig(t, ReadConfig{})
	r.breakDown(3)
	c := r.connect("app")
	c.must("declare h cursor with hold for values (1), (2)")
	r.breakDown(2)
	c.expect("fetch h", "1")
	c.expect("fetch h", "2")
}

func TestHeldCursorDoesNotLiftTheBoundOnLag(t *testing.T) {
	r := newReadRig(t, ReadConfig{MaxLag: time.Second})
	c := r.connectTo(2)
	c.must("declare h cursor with hold for values (1)")
	r.replay(3, 200)
	r.replay(1, 200)
	r.untilStanding(2, "may lag by more than 1s")
	c.expectClosed("may lag by more than 1s, and the session cannot move")
}

func TestLoginWaitsForTheCommitsBeforeIt(t *testing.T) {
	r := newReadRig(t, ReadConfig{OwnWrites: true, Wait: 50 * time.Millisecond})
	r.write(r.primary.connect("app"), 200)
	_, err := dial(t, r.address, "app", password, "sslmode=disable")
	expectError(t, err, codeNotNow, "has not replayed the commits before this request")
	r.replay(3, 200)
	eventually(t, "a login succeeds", func() bool {
		_, err := dial(t, r.address, "app", password, "sslmode=disable")
		return err == nil
	})
	r.reads.eachLink(func(_ *session, l *link) {
		if l.seat.source.node != 3 {
			t.Errorf("the login has gone to node %d", l.seat.source.node)
		}
	})
}

func TestKilledReplicaFailsTheRequestInFlight(t *testing.T) {
	r := newReadRig(t, ReadConfig{})
	idle, busy, other := r.connectTo(2), r.connectTo(2), r.connectTo(3)
	idle.must("set app.tenant = a")
	other.must("begin")
	marker := r.table("n int") + "."
	result := busy.start("select pg_sleep(20), '" + marker + "'")
	r.direct().untilRunning(marker)
	r.until("known", 1, func(s *session) bool { return s.snapshot != nil })
	r.nodes[2].machine.die() // its node has not noticed yet
	expectError(t, <-result, codeInDoubt, "unknown")
	r.until("moved", 2, func(s *session) bool { return s.link.seat.source.node == 3 })
	idle.expect("show app.tenant", "a")
	other.must("commit")
	r.expectOn(r.connect("app"), 3)
}

func TestTerminatedReadSessionStaysClosed(t *testing.T) {
	r := newReadRig(t, ReadConfig{})
	c := r.connect("app")
	pid := c.must("select pg_backend_pid()")
	r.until("known", 1, func(s *session) bool { return s.snapshot != nil })
	r.direct().must("select pg_terminate_backend(" + pid + ")")
	r.until("open", 0, func(*session) bool { return true })
	c.expectClosed("has ended it")
}

func TestSessionLeavesAReplicaBetweenTransactions(t *testing.T) {
	for name, change := range map[string]func(*readRig){
		"fault": func(r *readRig) { r.breakDown(2) },
		"promoted": func(r *readRig) {
			r.primary.announce(func(s *api.PrimaryState) { s.Epoch, s.Node, s.Primary = 2, 2, 2 })
			r.untilStanding(2, "is primary")
		},
		"lag": func(r *readRig) {
			r.replay(3, 200)
			r.replay(1, 200)
			r.untilStanding(2, "may lag by more than 1s")
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReadRig(t, ReadConfig{MaxLag: time.Second})
			r.report(3, func(s *api.ReadState) { s.Epoch = 2 })
			c := r.connectTo(2)
			c.must("set app.tenant = a; begin")
			change(r)
			r.expectOn(c, 2)
			c.must("commit")
			r.expectOn(c, 3)
			c.expect("show app.tenant", "a")
		})
	}
}

func TestReadsWaitForAReplica(t *testing.T) {
	r := newReadRig(t, ReadConfig{})
	c := r.connectTo(2)
	c.must("select setseed(0)") // it cannot move, and need not
	r.breakDown(3)
	r.breakDown(2)
	result := c.start("select 1")
	r.until("held", 1, isHeld)
	r.repair(2)
	check(t, <-result)
}

func TestErrorSaysWhyThereIsNoReplica(t *testing.T) {
	t.Parallel()
	r := startReadRig(t, realServers(t).guarded, Config{Wait: 100 * time.Millisecond, Reads: &ReadConfig{}})
	r.untilStanding(1, "is primary")
	r.breakDown(2)
	r.leave(3)
	_, err := dial(t, r.address, "app", password, "")
	if expectError(t, err, codeNotNow, "node 1 is primary, node 2 does not serve, node 3 stops"); strings.Contains(
		err.Error(), "secret") {
		t.Errorf("a client that has not logged in has learned the fault: %v", err)
	}
	r.primary.announce(func(s *api.PrimaryState) { s.Engine = "aiondb" })
	_, err = dial(t, r.address, "app", password, "")
	expectError(t, err, codeUnsupported, "aiondb has no replicas to read")
}

func TestReadsFallBackToThePrimaryAndReturn(t *testing.T) {
	r := newReadRig(t, ReadConfig{Fallback: true})
	c, table := r.connectTo(2), r.table("n int")
	r.breakDown(3)
	r.breakDown(2)
	r.expectOn(c, 1)
	_, err := c.query("insert into " + table + " values (1)")
	expectError(t, err, codeReadOnly, "read-only")

	c.must("begin; set app.tenant = a")
	parked := r.primary.drain(patience)
	r.expectOn(c, 1)
	select {
	case <-parked:
		t.Fatal("the handover has not waited for a transaction")
	default:
	}
	c.must("commit")
	<-parked
	r.primary.replace()
	c.expect("show app.tenant", "a")

	r.report(3, func(s *api.ReadState) { s.Fault, s.Epoch = "", 2 })
	eventually(t, "the session returns", func() bool { return r.nodeOf(c) == 3 })
	c.expect("show app.tenant", "a")
}

func TestSessionThatCannotMoveStaysOnAReplicaThatServes(t *testing.T) {
	r := newReadRig(t, ReadConfig{})
	seeded, changed := r.connectTo(2), r.connectTo(2)
	seeded.must("select setseed(0)")
	r.nodes[3].machine.die()
	for _, s := range r.sessions.all() {
		s.gate.Lock()
		r.reads.with(func(*sources) { s.link.seat.source.sessions += 100 })
		if s.relocate(s.ctx, s.link, protocol.Position{}) {
			t.Error("a session has moved")
		}
		s.gate.Unlock()
	}
	r.expectOn(seeded, 2)
	r.expectOn(changed, 2)
}

// Each conversation ends with a request that begins a transaction after a commit, or does not.
func TestTransactionWaitsForTheCommitsBeforeIt(t *testing.T) {
	r := newReadRig(t, ReadConfig{OwnWrites: true, Wait: patience})
	r.breakDown(3)
	writer, lsn := r.primary.connect("app"), protocol.LSN(100)
	for _, c := range []struct {
		before, last string
		waits        bool
	}{
		{"select 1", "select 1", true},
		{"parse a select 1", "run a", true},
		{"begin", "select 1", false},
		{"begin", "select 1;\n", false},
		{"begin | parse a select 1", "run a", false},
		{"begin", "commit; select 1", true},
		{"begin", "commit | select 1", true},
		{"begin; commit and chain", "select 1", true},
		{"begin; rollback and chain", "select 1", true},
		{"begin | parse a rollback and Chain | run a", "select 1", true},
		{"begin; savepoint s; rollback to s", "commit", false},
	} {
		reader := &talker{client: r.connect("app"), parameters: map[string]string{}}
		talk := func(step string) error {
			_, err := reader.talk(messagesOf(step))
			return err
		}
		check(t, talk(c.before))
		lsn++
		r.write(writer, lsn)
		result := make(chan error, 1)
		go func() { result <- talk(c.last) }()
		if c.waits {
			eventually(t, fmt.Sprintf("%+v waits", c), func() (behind bool) {
				if len(result) > 0 {
					t.Fatalf("%+v has not waited: %v", c, <-result)
				}
				r.reads.with(func(all *sources) { behind = all.replicas[2].behind.LSN == lsn })
				return behind
			})
			r.replay(2, lsn)
		}
		check(t, <-result)
		r.replay(2, lsn)
	}
}

// Some drivers prepare a statement with Flush, and run it much later in the same implicit transaction.
func TestStatementAfterAFlushWaitsToo(t *testing.T) {
	r := newReadRig(t, ReadConfig{OwnWrites: true, Wait: 50 * time.Millisecond})
	c := r.connect("app")
	c.exchange(0, &pgproto3.Parse{Name: "a", Query: "select 1"}, &pgproto3.Flush{})
	_, err := c.Frontend().Receive()
	check(t, err)
	r.write(r.primary.connect("app"), 200)
	_, err = c.ExecPrepared(c.ctx(), "a", nil, nil, nil).Close()
	expectError(t, err, codeNotNow, "has not replayed the commits before this request")
}

func TestReadsAskNothingWithoutWrites(t *testing.T) {
	r := newReadRig(t, ReadConfig{OwnWrites: true})
	c := r.connectTo(2)
	asked := func() (sum int) {
		for _, n := range r.nodes {
			n.locked(func() { sum += n.asked })
		}
		return sum
	}
	r.write(r.primary.connect("app"), 100)
	c.must("select 1")
	before := asked()
	for range 20 {
		c.must("select 1")
	}
	if asked() > before+1 { // the proxy's own regular question may have been under way
		t.Errorf("%d questions, and then %d", before, asked())
	}
}

func TestSessionMovesToAReplicaThatHasItsCommit(t *testing.T) {
	r := newReadRig(t, ReadConfig{OwnWrites: true, Fallback: true, Wait: patience})
	c, writer := r.connectTo(2), r.primary.connect("app")
	r.replay(3, 200)
	r.write(writer, 200)
	r.expectOn(c, 3)
	r.write(writer, 300)
	r.expectOn(c, 1)
}

func TestReplicaThatASessionReachesLateIsAsked(t *testing.T) {
	r := newReadRig(t, ReadConfig{OwnWrites: true, Wait: time.Minute})
	r.write(r.primary.connect("app"), 100)
	r.connect("app")
	s, since := r.sessions.all()[0], time.Now().Add(-time.Hour)
	s.gate.Lock()
	defer s.gate.Unlock()
	for s.reader.acks = r.reads.writes.acks.Load(); !s.sees(s.link.seat); {
		if refusal := s.catchUp(s.ctx, s.link, true, &since); refusal != nil {
			t.Fatal(refusal)
		}
	}
}

func TestSlowMoveDoesNotMakeASessionLeaveAgain(t *testing.T) {
	r := newReadRig(t, ReadConfig{OwnWrites: true, Fallback: true, Wait: time.Hour})
	r.connectTo(2)
	r.write(r.primary.connect("app"), 100)
	s, l := r.only()
	s.gate.Lock()
	defer s.gate.Unlock()
	since := time.Now().Add(-time.Minute)
	l.seat.since, s.reader.acks = since, r.reads.writes.acks.Load()
	eventually(t, "the commit has a position", func() bool { return s.reader.place(&r.reads.writes) })
	if refusal := s.catchUp(s.ctx, l, true, &since); refusal != nil || s.link != l {
		t.Errorf("the session has left a replica that has its commit, without asking it: %v", refusal)
	}
}

// The other replica refuses the first attempt, and the primary hands over for longer than the wait.
func TestSessionThatCanFallBackIsNotRefused(t *testing.T) {
	r := newReadRig(t, ReadConfig{OwnWrites: true, Fallback: true, Wait: 10 * time.Millisecond})
	c, stuck := r.connectTo(2), r.connectTo(2)
	stuck.must("select setseed(0)")
	r.nodes[3].machine.die()
	r.write(r.primary.connect("app"), 200)
	r.primary.park()
	result := c.start("select 1")
	r.until("held", 1, isHeld)
	_, err := stuck.query("select 1")
	expectError(t, err, codeNotNow, "has not replayed")
	r.primary.phase(api.PhaseServing)
	check(t, <-result)
	r.expectOn(c, 1)
}

//test:long
func TestWhatDoesNotProveAReplay(t *testing.T) {
	for name, prepare := range map[string]func(*readRig, *client){
		"a longer WAL of an old timeline": func(r *readRig, _ *client) {
			r.report(1, func(s *api.ReadState) { s.Visible.Timeline = 2 })
			r.replay(2, 900)
		},
		"the word of a deposed primary": func(r *readRig, _ *client) {
			r.replay(2, 200)
			r.primary.promote()
		},
		"a position during a promotion": func(r *readRig, c *client) {
			c.must("begin")
			r.report(2, func(s *api.ReadState) { s.Primary, s.Visible.LSN = true, 200 })
		},
		"a replay before a restart": func(r *readRig, c *client) {
			r.replay(2, 900)
			r.write(r.primary.connect("app"), 150)
			c.must("select 1")
			eventually(r.t, "the proxy allows the stop", r.leave(2))
			r.replay(2, 100)
			r.restart(2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startReadRig(t, realServers(t).guarded, Config{Server: "sslmode=disable", Wait: 6 * time.Second,
				Reads: &ReadConfig{OwnWrites: true, Wait: time.Second}})
			r.breakDown(3)
			r.report(2, func(s *api.ReadState) { s.Epoch = 2 })
			c := r.connect("app")
			prepare(r, c)
			r.write(r.primary.connect("app"), 200)
			_, err := c.query("commit; select 1")
			expectError(t, err, codeNotNow, "")
		})
	}
}
