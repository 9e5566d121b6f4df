package proxy

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

// forgetRest takes back the snapshots that a slow test has given the proxy the time for.
func (r *rig) forgetRest() {
	for _, s := range r.sessions.all() {
		s.gate.Lock()
		s.mu.Lock()
		s.snapshot = nil
		s.mu.Unlock()
		s.gate.Unlock()
	}
}

func (p *twins) crash() {
	p.t.Helper()
	defer p.pauseChores()()
	p.until("tended", 0, func(s *session) bool { return s.tending })
	p.forgetRest()
	p.replace()
}

func (p *twins) busy() {
	p.t.Helper()
	for range 2 {
		p.until("tended", 0, func(s *session) bool { return s.tending })
		p.forgetRest()
		p.chores.mu.Lock()
		p.chores.spent = time.Time{}
		p.chores.mu.Unlock()
		for _, s := range p.sessions.all() {
			s.mu.Lock()
			s.reserve.due = time.Time{}
			s.mu.Unlock()
		}
		p.play("close _")
	}
}

func newGuardedRig(t *testing.T) *rig {
	t.Parallel()
	return rigFor(t, "guarded")
}

//test:long
func TestBusySessionOutlivesItsServer(t *testing.T) {
	state := strings.ReplaceAll(stateSQL, "\n", "")
	asked := "\ncrash\n" + state
	const function = "create function USER.f() returns text language plpgsql as " +
		"$$ begin return set_config('app.' || 'c', 'f', false); end $$"
	newGuardedRig(t).tell(
		story{steps: "select 1" + asked + asked},
		story{steps: "set app.a = 1; set work_mem = '5MB'" + asked + "\nset app.a = 2" + asked + "\nmove\n" + state},
		story{steps: "begin; set local role reader; set local app.a = 1; commit" + asked},
		story{steps: "set app.a = 1\nrest\nreset all" + asked},
		story{steps: "set app.a = 1; commit; begin; set app.a = 2\nrollback" + asked},
		story{steps: "set app.a = '" + strings.Repeat("ab", bufferBytes) + "'" + asked},
		story{steps: "begin\nset app.a = 1\ncommit and chain\nselect 1 / 0\nrollback" + asked},
		story{steps: "set role reader; set app.a = 1\nbusy\ndiscard all\nbusy\nset app.c = 1\ndiscard all" + asked},
		story{steps: "set client_encoding = latin1; set statement_timeout = '1h'" + asked},
		story{steps: "begin; declare c cursor for select 1; select pg_advisory_xact_lock(1); commit" + asked},
		story{steps: "set role reader\nbusy\nset app.a = 1" + asked + asked},
		story{before: function, steps: "select USER.f()\nbusy\nreset all\nselect USER.f()" + asked},
		story{steps: "parse s select 1 | run s\nbusy\nrun s\ncrash\nrun s\ncrash\nrun s\nmove\nrun s"},
		story{steps: "parse s select date '1/2/2000'\nrest\nset app.a = 1\ncrash\nrun s"})
}

func TestSessionWhoseStateIsUnknownEndsWithItsServer(t *testing.T) {
	const unread, asked = "before the state of the session was read", "\ncrash\nselect 1"
	const alias = "create function USER.f(int8) returns void language internal as 'pg_advisory_lock_shared_int8'"
	r := newGuardedRig(t)
	for _, step := range []string{"parse s select 1", "parse s select 1\nrest\nclose s", "prepare s as select 1",
		"prepare s as select 1\nrest\ndiscard all", "set role reader", "create temp table x ()", "listen news",
		"explain (analyze, timing off, summary off, buffers off) create temp table x as select 1",
		"declare c cursor with hold for select 1",
		"select pg_advisory_lock_shared(9)", "select pg_try_advisory_lock_shared(9, 9); select 1 / 0", "select USER.f(9)",
		"begin\nselect pg_advisory_lock_shared(9)\nselect 1 / 0\nrollback",
		"set role reader; commit; begin; select 1 / 0\nrollback",
		"select pg_advisory_lock_shared(9)\nbusy", "listen news\nrest\nselect 1"} {
		r.tell(story{before: alias, steps: step + asked, closed: unread})
	}
	r.tell(
		story{steps: "select setseed(0.5)" + asked, closed: "a random seed"},
		story{steps: "set app.a = '" + strings.Repeat("x", 40<<10) + "'" + asked, closed: "too long"},
		story{steps: "parse _ select 1\ncrash\nrun _", closed: "that could not"},
		story{steps: "select 1\nadmin alter role USER set app.a = 1" + asked, closed: "other defaults"},
		story{steps: "parse s select date '1/2/2000'\nrest\nset datestyle = dmy" + asked, closed: "DateStyle"},
		story{before: "create table USER.t (n int); grant all on USER.t to USER",
			steps: "parse s table USER.t\nbusy\nadmin alter table USER.t add more int" + asked, closed: "other types"})
}

func TestSteadySessionNeedsNoFurtherSnapshot(t *testing.T) {
	r := newGuardedRig(t)
	p := r.newTwins(r.server, r.newUser())
	p.play("parse s select set_config('app.a', random()::text, false) is null", "busy")
	for range 3 {
		p.play("run s", "busy")
		r.until("asked", 0, func(s *session) bool { return s.reserve.asked != nil && s.reserve.draft == nil })
	}
}

func TestSnapshotsOfABusySessionBecomeRare(t *testing.T) {
	var r reserve
	now := time.Now()
	for _, want := range []time.Duration{1, 2, 4, 8, 16, 32, 50, 50} {
		if r.postpone(now); r.due.Sub(now) != want*idleDelay {
			t.Fatalf("the pause is %v, want %v", r.due.Sub(now), want*idleDelay)
		}
		now = r.due
	}
	if r.postpone(now.Add(time.Minute)); r.pause != idleDelay {
		t.Errorf("after a steady minute the pause is %v", r.pause)
	}
	var chores budget
	for chores.takeSpare(now) {
	}
	if !chores.take(now) {
		t.Error("busy sessions leave no snapshot to an idle one")
	}
}

func TestOnlyTheProxyGetsReports(t *testing.T) {
	r := newGuardedRig(t)
	for _, c := range []*client{r.direct(), r.connect("app")} {
		if c.must("set app.a = 1"); c.ParameterStatus(stateParameter) != "" {
			t.Errorf("a client has got %q", c.ParameterStatus(stateParameter))
		}
	}
}

func TestReportHasNoPrivilegedSetting(t *testing.T) {
	r := newGuardedRig(t)
	user := r.newUser()
	r.admin.must("alter role " + user + " set dynamic_library_path = '/secret:$libdir'")
	r.connect(user)
	_, l := r.only()
	if state := l.login.listing; state == "" || strings.Contains(state, fmt.Sprintf("%x", "/secret")) {
		t.Errorf("the report is %q", state)
	}
}

// These conversations never rest, and their server dies at random.
//
//test:long
func TestDifferentialConversationsWithCrashes(t *testing.T) {
	r := newGuardedRig(t).isolate()
	var crashes, closed int
	for n := range uint64(*conversations) {
		random := rand.New(rand.NewPCG(*firstSeed+n, 56))
		p, user := r.beginConversation(n)
		for i := 0; i <= conversationParts && p.closed == ""; i++ {
			if p.play(nextPart(random, user)...); p.direct.status != 'I' {
				p.play("rollback")
			}
			dies := i == conversationParts || random.IntN(4) == 0
			if random.IntN(8) > 0 {
				p.play("busy", "set app.c = "+fmt.Sprint(i))
			}
			if dies {
				p.play("crash", stateSQL)
				crashes++
			}
		}
		p.play(lastQuestions...)
		if p.hangUp(); p.closed != "" {
			closed++
		}
	}
	t.Logf("%d crashes, %d closed", crashes, closed)
	if *conversations >= 10 && closed > crashes/2 {
		t.Error("too few sessions have moved")
	}
}
