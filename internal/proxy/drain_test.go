package proxy

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/api"
)

func TestDrainLetsTransactionsEndAndHoldsNewOnes(t *testing.T) {
	r := newRig(t)
	table, open, next := r.table("id int"), r.connect("app"), r.connect("app")
	open.must("begin; insert into " + table + " values (1)")
	parked := r.drain(time.Hour)
	select {
	case <-parked:
		t.Fatal("the proxy has parked an open transaction")
	default:
	}
	open.must("insert into " + table + " values (2); commit")
	<-parked
	held := next.start("insert into " + table + " values (3)")
	r.until("held", 1, isHeld)
	r.direct().expect("select count(*) from "+table, "2")
	r.replace()
	check(t, <-held)
	open.expect("select count(*) from "+table, "3")
}

func TestThreadWithTwoConnectionsDoesNotDeadlockADrain(t *testing.T) {
	r := newRig(t)
	outer, inner := r.connect("app"), r.connect("app")
	outer.must("begin")
	parked := r.drain(time.Hour)
	inner.must("select 1")
	outer.must("commit")
	<-parked
}

func TestEndlessPipelineIsParked(t *testing.T) {
	r := newRig(t)
	table, c := r.table("id int"), r.connect("app")
	request := encode(nil, &pgproto3.Parse{Query: "insert into " + table + " select 1 from pg_sleep(0.001)"},
		&pgproto3.Bind{}, &pgproto3.Execute{}, &pgproto3.Sync{})
	var stop atomic.Bool
	var answered atomic.Int64
	var pipeline sync.WaitGroup
	window := make(chan struct{}, 20)
	pipeline.Go(func() {
		for !stop.Load() {
			window <- struct{}{}
			c.Conn().Write(request)
		}
		close(window)
	})
	pipeline.Go(func() {
		for range window {
			for ready := false; !ready; {
				m, err := c.Frontend().Receive()
				if _, failed := m.(*pgproto3.ErrorResponse); failed || err != nil {
					t.Errorf("%v, %v", m, err)
					stop.Store(true)
					break
				}
				_, ready = m.(*pgproto3.ReadyForQuery)
			}
			answered.Add(1)
		}
	})
	for range 3 {
		before := answered.Load()
		eventually(t, "the pipeline runs", func() bool { return answered.Load() > before+5 })
		r.handOver()
	}
	stop.Store(true)
	pipeline.Wait()
	r.direct().expect("select count(*) from "+table, fmt.Sprint(answered.Load()))
}

func TestLateCommitIsNotSent(t *testing.T) {
	r := newRig(t)
	table, c := r.table("id int"), r.connect("app")
	c.must("begin; insert into " + table + " values (1)")
	r.drain(0)
	eventually(t, "the drain is over", func() bool { return r.feed.view.Load().admission == admitNone })
	commit := c.start("commit")
	eventually(t, "the commit is held or done", func() bool {
		s := r.sessions.all()[0]
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.held || len(commit) > 0
	})
	r.replace()
	expectError(t, <-commit, codeShutdown, "rolled back")
	r.direct().expect("select count(*) from "+table, "0")
}

//test:long
func TestDrainEndsEarlierForAFarPrimary(t *testing.T) {
	r := newRig(t)
	r.connect("app").must("begin")
	const drain, trip = 8 * time.Second, 2 * time.Second
	if r.dials.note(trip); r.dials.roundTrip() == 0 || r.dials.roundTrip() == trip {
		t.Errorf("after a login and one slow dial, the round trip is %v", r.dials.roundTrip())
	}
	r.dials.note(trip)
	began := time.Now()
	r.drain(drain)
	eventually(t, "the drain is over", func() bool { return r.feed.view.Load().admission == admitNone })
	if took := time.Since(began); took > drain-drainMargin-trip/2 {
		t.Errorf("requests went out for %v of %v, and need %v", took, drain, trip)
	}
}

func TestHeldRequestOfAClientThatGaveUpIsNotSent(t *testing.T) {
	r := newRig(t)
	table, left, canceled := r.table("id int"), r.connect("app"), r.connect("app")
	r.park()
	insert := "insert into " + table + " values (1)"
	left.exchange(0, &pgproto3.Query{String: insert})
	result := canceled.start(insert)
	r.until("held", 2, isHeld)
	check(t, canceled.CancelRequest(t.Context()))
	left.exchange(0, &pgproto3.Terminate{})
	left.Conn().Close()
	r.phase(api.PhaseServing)
	expectError(t, <-result, codeCanceled, "was not sent")
	r.until("open", 0, func(*session) bool { return true })
	eventually(t, "no backend runs it", func() bool {
		return r.direct().must("select count(*) from pg_stat_activity where query = '"+insert+"'") == "0"
	})
	r.direct().expect("select count(*) from "+table, "0")
}

func TestCrash(t *testing.T) {
	for name, fault := range map[string]func(*machine){
		"kill": func(m *machine) { m.die() }, "freeze": func(m *machine) { m.frozen.Store(true) }} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			table, idle, open, busy := r.table("id int"), r.connect("app"), r.connect("app"), r.connect("app")
			idle.must("set app.x = 1")
			open.must("begin; select 1")
			result := busy.start("insert into " + table + " values (1); commit; select pg_sleep(20), '" + table + ".'")
			r.direct().untilRunning(table + ".")
			r.until("known", 1, func(s *session) bool { return s.snapshot != nil })
			fault(r.machine)
			r.promote()
			expectError(t, <-result, codeInDoubt, "unknown")
			r.until("open", 1, func(*session) bool { return true })
			open.expectClosed("rolled back")
			idle.expect("show app.x", "1")
			idle.expect("select count(*) from "+table, "1")
		})
	}
}

func TestSessionWithAnOldSnapshotIsClosed(t *testing.T) {
	r := newRig(t)
	c := r.connect("app")
	c.must("set app.tenant = a")
	r.until("known", 1, func(s *session) bool { return s.snapshot != nil })
	r.chores.mu.Lock()
	r.chores.spent = time.Now().Add(time.Hour) // no further snapshot
	r.chores.mu.Unlock()
	c.must("prepare p as select 1")
	r.replace()
	r.until("linked", 0, func(s *session) bool { return !s.link.lost })
	c.expectClosed("before the state of the session was read")
}

// The server answers the first Sync only if COPY has failed before it has read that message.
func TestCopyInTheExtendedProtocol(t *testing.T) {
	r := newRig(t)
	table, early, c := r.table("id int"), r.table("id int"), r.connect("app")
	r.direct().must(fmt.Sprintf(`create function %s() returns trigger language plpgsql as $$ begin raise 'no'; end $$;
		create trigger x before insert on %[1]s execute function %[1]s()`, early))
	for _, step := range []struct {
		table, data, want string
		end               pgproto3.Message
		syncs             int
	}{
		{table, "1\n", "12GCZ", &pgproto3.CopyDone{}, 1},
		{table, "x\n", "12GEZ", &pgproto3.CopyDone{}, 1},
		{table, "1\n", "12GEZ", &pgproto3.CopyFail{Message: "no"}, 1},
		{early, "1\n", "12GEZZ", &pgproto3.CopyDone{}, 2},
		{"missing", "1\n", "12EZZ", &pgproto3.CopyDone{}, 2},
	} {
		got := c.exchange(step.syncs, &pgproto3.Parse{Query: "copy " + step.table + " from stdin"}, &pgproto3.Bind{},
			&pgproto3.Execute{}, &pgproto3.Sync{}, &pgproto3.CopyData{Data: []byte(step.data)}, step.end, &pgproto3.Sync{})
		if got != step.want {
			t.Fatalf("%+v: got the messages %s", step, got)
		}
		r.handOver()
		if got := c.exchange(1, &pgproto3.Query{String: "select 1"}); got != "TDCZ" {
			t.Fatalf("after %+v: got the messages %s", step, got)
		}
	}
}

// The request waits for the gate, as it does behind a snapshot or a move.
func TestHeldRequestIsCheckedBeforeItIsSent(t *testing.T) {
	r := newRig(t)
	table := r.table("id int")
	c := r.connect("app", "application_name="+table)
	s := r.sessions.all()[0]
	s.gate.Lock()
	c.exchange(0, &pgproto3.Query{String: "insert into " + table + " values (1)"})
	r.until("held", 1, isHeld)
	c.Conn().Close()
	eventually(t, "the client has left", func() bool { return hungUp(s.socket) })
	s.gate.Unlock()
	r.until("open", 0, func(*session) bool { return true })
	admin := r.direct()
	eventually(t, "its backend has ended", func() bool {
		return admin.must("select count(*) from pg_stat_activity where application_name = '"+table+"'") == "0"
	})
	admin.expect("select count(*) from "+table, "0")
}

// The outcome of a request on the link to a former primary would be unknown.
func TestRequestWaitsOnceTheNextEpochIsKnown(t *testing.T) {
	s := &session{link: &link{epoch: 1, reign: t.Context()}}
	if s.mustHold('Q', &view{belief: belief{epoch: 1}, admission: admitAll}) {
		t.Error("a request waits for its own primary")
	}
	if !s.mustHold('Q', &view{belief: belief{epoch: 2}, admission: admitAll}) {
		t.Error("a request goes to the former primary")
	}
}
