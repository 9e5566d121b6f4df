package proxy

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/api"
)

// moves checks that a session gets another backend in a handover.
func (r *rig) moves(c *client) {
	r.t.Helper()
	before := c.must("select pg_backend_pid()")
	r.handOver()
	if c.must("select pg_backend_pid()") == before {
		r.t.Fatal("the session has not moved")
	}
}

// The name of the variable is in no statement, and a policy that finds no tenant shows all rows.
func TestTenantSurvivesUnderRowLevelSecurity(t *testing.T) {
	r := newRig(t)
	table := r.table("tenant text")
	r.direct().must(fmt.Sprintf(`insert into %s values ('a'), ('b'); alter table %[1]s enable row level security;
		create policy p on %[1]s using (tenant = coalesce(current_setting('app' || '.tenant', true), tenant))`, table))
	set, reset := r.connect("app"), r.connect("app")
	set.must("do $$ begin perform set_config(reverse('tnanet.ppa'), 'b', false); end $$")
	reset.must("begin; set local app.tenant = 'a'; commit")
	for range 2 {
		r.moves(set)
		set.expect("select * from "+table, "b")
		reset.expect("select count(*) from "+table, "0")
	}
}

func TestChangedDefaultOfARoleClosesTheSession(t *testing.T) {
	r := newRig(t)
	role := fmt.Sprint("tenant", names.Add(1))
	r.direct().must(fmt.Sprintf("create role %s login password $$%s$$; alter role %[1]s set app.tenant = a",
		role, password))
	c := r.connect(role)
	r.moves(c)
	r.direct().must("alter role " + role + " set app.tenant = b")
	r.handOver()
	c.expectClosed(`"app.tenant" differs`)
}

func TestRoleAndHiddenSettingsMove(t *testing.T) {
	r := newRig(t)
	c := r.connect("admin")
	c.must("set dynamic_library_path = '/x:$libdir'; set log_statement = ddl")
	c.must("set session authorization app; set role reader")
	r.moves(c)
	c.expect("select session_user, current_user", "app|reader")
	c.must("reset session authorization")
	c.expect("select current_setting('dynamic_library_path'), current_setting('log_statement')",
		"/x:$libdir|ddl")
}

func TestGuardKeepsPrivilegedSettingsSecret(t *testing.T) {
	r := newRig(t)
	function := fmt.Sprint("f", names.Add(1))
	r.direct().must("create function " + function + `() returns void security definer language sql as
		$$ select set_config('dynamic_library_path', '/secret', false) $$`)
	c := r.connect("app")
	if listing := c.must("select " + function + "(); show aiondb_guard.session"); strings.Contains(listing,
		fmt.Sprintf("%x", "/secret")) {
		t.Errorf("the listing has the value: %s", listing)
	}
	r.handOver()
	c.expectClosed("a setting that its user may not read")
}

func TestWhatCannotMoveIsClosed(t *testing.T) {
	r := newRig(t)
	clients := map[string]*client{}
	for part, sql := range map[string]string{
		"it has temporary objects":     "create temp table x ()",
		"it has a cursor WITH HOLD":    "declare k cursor with hold for select 1",
		"it has an advisory lock":      "select pg_advisory_lock_shared(1)",
		"it has a channel from LISTEN": "listen news",
		"it has a library from LOAD":   "load 'plpgsql'",
		"it has a random seed":         "set seed = 0.5",
		"a random seed":                "select setseed(0.5)",
		"exceed 4 MiB":                 "prepare big as select '" + strings.Repeat("x", maxStateBytes) + "'",
	} {
		clients[part] = r.connect("admin")
		clients[part].must(sql)
	}
	tidy := r.connect("app")
	tidy.must("create temp table x (); listen news; select pg_advisory_lock(2)")
	tidy.must("drop table x; unlisten *; select pg_advisory_unlock_all()")
	r.moves(tidy)
	for part, c := range clients {
		c.expectClosed(part)
	}
}

func TestPrepareBesideAnInsertDoesNotRunItAgain(t *testing.T) {
	r := newRig(t)
	table, c := r.table("id int"), r.connect("app")
	c.must("insert into " + table + " values (1); commit; prepare p as select 1")
	r.handOver()
	c.expectClosed("multiple commands")
	r.direct().expect("select count(*) from "+table, "1")
}

func TestPreparedStatementWithOtherTypesClosesTheSession(t *testing.T) {
	r := newRig(t)
	clients, tables := map[string]*client{}, map[string]string{}
	for _, name := range []string{"before", "after", "dropped", "unnamed"} {
		clients[name], tables[name] = r.connect("app"), r.table("id int")
		_, err := clients[name].Prepare(t.Context(), strings.TrimPrefix(name, "unnamed"), "select * from "+tables[name], nil)
		check(t, err)
	}
	r.direct().must("alter table " + tables["before"] + " add more text")
	r.park()
	r.direct().must(fmt.Sprintf("alter table %s alter id type text; drop table %s; alter table %s add more text",
		tables["after"], tables["dropped"], tables["unnamed"]))
	r.replace()
	clients["before"].expectClosed("prepared statement")
	clients["after"].expectClosed("other types")
	clients["dropped"].expectClosed("does not exist")
	clients["unnamed"].expectClosed("other types")
}

func TestUnnamedStatementMoves(t *testing.T) {
	r := newRig(t)
	c, skipped := r.connect("app"), r.connect("app")
	_, err := c.Prepare(t.Context(), "", "select $1::int + 1", nil)
	check(t, err)
	// The server skips the second Parse after the error, and keeps the first statement.
	skipped.exchange(1, &pgproto3.Parse{Query: "select 1"}, &pgproto3.Bind{PreparedStatement: "missing"},
		&pgproto3.Parse{Query: "select 2"}, &pgproto3.Sync{})
	for range 2 {
		r.handOver()
		if result := c.ExecPrepared(c.ctx(), "", [][]byte{[]byte("41")}, nil, nil).Read(); text(result) != "42" {
			t.Fatalf("got %q, %v", text(result), result.Err)
		}
	}
	expectError(t, skipped.ExecPrepared(c.ctx(), "", nil, nil, nil).Read().Err, codeShutdown, "a prepared statement")
}

func TestTerminatedSessionStaysEnded(t *testing.T) {
	r := newRig(t)
	c := r.connect("app")
	pid := c.must("select pg_backend_pid()")
	r.until("known", 1, func(s *session) bool { return s.snapshot != nil })
	r.direct().must("select pg_terminate_backend(" + pid + ")")
	r.until("linked", 0, func(s *session) bool { return !s.link.lost })
	c.expectClosed("the server has ended it")
}

func TestSessionsReturnAfterAFailedHandover(t *testing.T) {
	r := newRig(t)
	kept, ended := r.connect("app"), r.connect("app")
	keptPID, endedPID := kept.must("select pg_backend_pid()"), ended.must("set app.x = 1; select pg_backend_pid()")
	r.park()
	r.direct().must("select pg_terminate_backend(" + endedPID + ")")
	r.until("lost", 1, func(s *session) bool { return s.link.lost })
	r.phase(api.PhaseServing)
	kept.expect("select pg_backend_pid()", keptPID)
	ended.expect("show app.x", "1")
}

func TestStatementTimeoutAndLocksSpareTheSnapshot(t *testing.T) {
	r := newRig(t)
	table, c, locker := r.table("id int"), r.connect("app"), r.direct()
	_, err := c.Prepare(t.Context(), "s", "select * from "+table, nil)
	check(t, err)
	locker.must("begin; lock " + table)
	c.must("select 1")
	r.until("tended", 1, func(s *session) bool { return s.tending })
	c.must("set statement_timeout = 1") // it does not wait for the lock
	locker.must("commit")
	r.handOver()
	eventually(t, "SHOW has needed less than a millisecond", func() bool {
		got, err := c.query("show statement_timeout")
		if err != nil {
			expectError(t, err, codeCanceled, "timeout")
		} else if got != "1ms" {
			t.Fatalf("statement_timeout is %s", got)
		}
		return err == nil
	})
}

func TestChangedParametersAreReported(t *testing.T) {
	r := newRig(t)
	role := fmt.Sprint("zone", names.Add(1))
	r.direct().must(fmt.Sprintf("create role %s login password $$%s$$", role, password))
	c := r.connect(role)
	r.until("read", 1, func(s *session) bool { return !s.needsSnapshot() })
	for _, s := range r.sessions.all() { // as if the primary had died right after the login
		s.mu.Lock()
		s.snapshot = &snapshot{fresh: true}
		s.mu.Unlock()
	}
	r.direct().must("alter role " + role + " set timezone = 'Asia/Tokyo'")
	r.handOver()
	if c.must("select 1"); c.ParameterStatus("TimeZone") != "Asia/Tokyo" {
		t.Errorf("the client believes in the time zone %s", c.ParameterStatus("TimeZone"))
	}
}

func TestWithoutTheGuard(t *testing.T) {
	t.Parallel()
	r := startRig(t, realServers(t).plain, "127.0.0.1:0", Config{})
	used, fresh := r.connect("app"), r.connect("app")
	used.must("select 1")
	r.handOver()
	used.expectClosed("install-guard")
	fresh.must("select 1")

	r = startRig(t, r.server, "127.0.0.1:0", Config{CustomVariables: []string{"app.tenant", "app.unused"}})
	c, role := r.connect("app", "application_name=x"), r.connect("admin")
	c.must("set app.tenant = 'ä'; set work_mem = '5MB'; set statement_timeout = '1h'; set search_path = other")
	c.must("prepare p as select 7")
	role.must("set dynamic_library_path = '/x'; set role reader")
	r.moves(c)
	c.expect(`select current_setting('app.tenant'), current_setting('app.unused', true), current_setting('work_mem'),
		current_setting('statement_timeout'), current_schema`, "ä|NULL|5MB|1h|other")
	c.expect("execute p", "7")
	role.expectClosed("changed its role")
}

func TestOtherEnginesMoveOnlyFreshSessions(t *testing.T) {
	r := newRig(t)
	r.announce(func(s *api.PrimaryState) { s.Engine = "aiondb" })
	used, fresh := r.connect("app"), r.connect("app")
	used.must("select 1")
	r.handOver()
	used.expectClosed("only PostgreSQL")
	fresh.must("select 1")
}

func TestReplicationConnectionsGetNoSnapshot(t *testing.T) {
	r := newRig(t)
	c := r.connect("admin", "replication=database")
	c.must("IDENTIFY_SYSTEM")
	r.park()
	c.must("IDENTIFY_SYSTEM")
	r.replace()
	c.expectClosed("replication connection")
}

// stateSteps change the state of a session. Those that fail are part of the test too.
var stateSteps = []string{
	"set app.a = '%d'", "set \"App\".\"B c\" = 'x''%d\\'", "select set_config('app.' || 'c', 'é%d', false)",
	"begin; set local app.d = '%d'; commit", "begin; set app.a = '%d'; rollback", "reset app.a -- %d",
	"begin; savepoint s; set app.d = '%d'; rollback to s; commit", "select set_config('app.c', '', false), %d",
	"do $$ begin execute 'set ' || 'app.d = %d'; end $$", "set work_mem = '1%d kB'", "set statement_timeout = '9%d s'",
	"set lock_timeout = '9%d s'", "set random_page_cost = 1.23456789%d", "set time zone -7 -- %d",
	"set time zone interval '+05:30' hour to minute -- %d", "set datestyle = 'German' -- %d", "set datestyle = ymd -- %d",
	"set search_path = other, \"a %d\", public", "set search_path = '' -- %d", "set client_encoding = 'LATIN1' -- %d",
	"set client_encoding = 'SJIS' -- %d", "set standard_conforming_strings = off -- %d", "set application_name = 'n%d'",
	"set session characteristics as transaction isolation level serializable, read only -- %d",
	"begin isolation level repeatable read; select %d; commit", "set role reader -- %d", "reset role -- %d",
	"set session authorization app -- %d", "reset session authorization -- %d",
	"set session_replication_role = replica -- %d",
	"set plpgsql.variable_conflict = use_column -- %d", "set client_min_messages = debug5 -- %d",
	"prepare a (int) as select $1 + %d", "prepare \"b c\" as select %d, 'é'::text", "deallocate a -- %d",
	"reset all -- %d", "discard all -- %d", "set enable_seqscan = off -- %d", "set bytea_output = escape -- %d",
}

// obstacleSteps create state that cannot move.
var obstacleSteps = []string{"create temp table x%d ()", "listen c%d", "select pg_advisory_lock_shared(%d)",
	"declare k%d cursor with hold for select 1", "select 1; prepare m%d as select 1"}

// stateSQL shows the state of a session without the guard. Its first part needs no privileges.
const stateSQL = `select session_user, current_user, current_setting('app.a', true), current_setting('App.B c', true),
 current_setting('app.c', true)::bytea, current_setting('app.d', true),
 current_setting('plpgsql.variable_conflict', true) = 'use_column' is true,
 (select string_agg(name || '=' || setting, ',' order by name) from pg_settings where name !~ '^plpgsql'),
 (select string_agg(concat(name, statement, parameter_types, from_sql), ',' order by name) from pg_prepared_statements),
 (select count(*) from pg_cursors), (select count(*) from pg_listening_channels()),
 (select count(*) from pg_class where relnamespace = pg_my_temp_schema()),
 (select count(*) from pg_locks where locktype = 'advisory' and pid = pg_backend_pid())`

// Each session has a twin without the proxy, which runs the same statements and never moves.
//
//test:long
func TestSeededStateIsEqualOrClosed(t *testing.T) {
	r := newRig(t)
	const sessions, rounds, steps = 12, 3, 6
	type pair struct {
		moving, twin *client
		random       *rand.Rand
		script       []string
	}
	var pairs []*pair
	for seed := range uint64(sessions) {
		user := []string{"app", "admin"}[seed%2]
		twin, err := dial(t, r.server, user, password, "sslmode=disable")
		check(t, err)
		pairs = append(pairs, &pair{moving: r.connect(user), twin: twin, random: rand.New(rand.NewPCG(seed, 32))})
	}
	moved := 0
	for range rounds {
		for _, p := range pairs {
			for range steps {
				from := stateSteps
				if p.random.IntN(30) == 0 {
					from = obstacleSteps
				}
				sql := fmt.Sprintf(from[p.random.IntN(len(from))], 100+p.random.IntN(900))
				p.script = append(p.script, sql)
				for _, c := range []*client{p.moving, p.twin} {
					if c.query(sql); c.TxStatus() != 'I' {
						c.query("rollback")
					}
					c.Prepare(t.Context(), fmt.Sprint("s", len(p.script)%5), "select $1::text, $2", []uint32{0, 20})
				}
			}
		}
		r.handOver()
		var open []*pair
		for _, p := range pairs {
			got, err := p.moving.query(stateSQL)
			if p.moving.IsClosed() {
				expectError(t, err, codeShutdown, "cannot move")
				t.Log(err)
				continue
			}
			if want, twinErr := p.twin.query(stateSQL); got != want || (err == nil) != (twinErr == nil) {
				t.Fatalf("after %q:\n got %s, %v\nwant %s, %v", p.script, got, err, want, twinErr)
			}
			open, moved = append(open, p), moved+1
		}
		pairs = open
	}
	if moved < sessions*rounds/2 {
		t.Errorf("only %d of %d moves have succeeded", moved, sessions*rounds)
	}
}
