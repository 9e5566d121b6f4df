package proxy

import (
	"fmt"
	"strings"
	"testing"
)

// story is a conversation for play, with "\n" between its steps. In it, USER is a new role that logs in and owns a
// schema of its name, and a name that begins with USER is new too.
type story struct {
	before, steps string // before is a query of the superuser before the login
	closed        string // a part of the error that ends the session; "": it must stay open
}

func (r *rig) newUser() string {
	user := fmt.Sprint("u", names.Add(1), "x")
	r.admin.must(fmt.Sprintf("create role %s login in role trusted, reader; create schema authorization %[1]s", user))
	return user
}

func (r *rig) tell(stories ...story) {
	r.t.Helper()
	for _, s := range stories {
		user := r.newUser()
		r.admin.must(strings.ReplaceAll(s.before, "USER", user))
		p := r.newTwins(r.server, user)
		p.play(strings.Split(strings.ReplaceAll(s.steps, "USER", user), "\n")...)
		if (p.closed == "") != (s.closed == "") || !strings.Contains(p.closed, s.closed) {
			r.t.Errorf("the session was closed with %q, want %q, after\n%s", p.closed, s.closed, p.history())
		}
		p.hangUp()
	}
}

const openCursor = "begin; declare c cursor for select generate_series(1, 3)\n"

func TestSnapshotSparesAStatementWhoseCursorIsClosed(t *testing.T) {
	withAndWithoutGuard(t, func(_ *testing.T, r *rig) {
		const again = "\ncommit\nrest\nmove\n" + openCursor + "run f\ncommit"
		for _, fetch := range []string{"fetch all from c", "/* select /* */ select */ FETCH c", "-- select\rfetch c",
			" ; ;fetch/**/c"} {
			r.tell(story{steps: openCursor + "parse f " + fetch + " | run f" + again})
		}
		r.tell(
			story{steps: openCursor + "parse f fetch c | parse g execute f | parse h explain execute f" + again},
			story{steps: openCursor + "parse k commit | parse _ fetch c | run k\nrest\nmove\nselect 1"},
			// The server skips the last Parse, and keeps the FETCH.
			story{steps: openCursor + "parse k commit | parse _ fetch c | run k\n" +
				"run missing | parse _ select 1\nrest\nselect 1"},
			// Not every server crashes on that, but each would answer with the skipped statement after a move.
			story{steps: "parse _ select 1\nrun missing | parse _ select 2\nmove\nrun _", closed: "that could not"},
			story{steps: "parse a select 1 | parse b execute a | close a | parse a execute b\nrest\nmove\nselect 1"},
			story{steps: "prepare a as select 1\nparse b execute a\nmove\nrun b\ndeallocate a\nmove\nrun b"})
	})
}

func TestSessionEndsWhenItMeetsAGap(t *testing.T) {
	withAndWithoutGuard(t, func(_ *testing.T, r *rig) {
		const moved, closed = openCursor + "parse f fetch c\ncommit\nmove\nselect 1\nmove\n" + openCursor, "that could not"
		const unnamed = "parse k set datestyle = dmy | parse _ select date '1/2/2000' | run k\nmove\n"
		r.tell(
			story{steps: moved + "describe f", closed: closed},
			story{steps: moved + "execute f", closed: closed},
			story{steps: "parse g execute f\n" + moved + "run g", closed: closed},
			story{steps: moved + "close f | parse f select 1 | describe f"},
			story{steps: unnamed + "run _", closed: closed},
			story{steps: "parse _ fetch c\nmove\ndescribe _", closed: closed},
			story{steps: unnamed + "parse _ select 2 | run _"})
	})
}

func TestRolesAndDefaultsStayTheSame(t *testing.T) {
	withAndWithoutGuard(t, func(t *testing.T, r *rig) {
		const who = "select session_user, current_user"
		const member = "create role USER1; create role USER2; grant USER1, USER2 to USER; "
		r.tell(
			story{steps: "select 1\nrest\nadmin alter role USER rename to USER1; create role USER login in role trusted\n" +
				"move\n" + who, closed: "another role or database"},
			story{before: "alter role USER set work_mem = '5MB'", steps: "set work_mem = '6MB'\nmove\nreset all; show work_mem"},
			story{before: "alter role USER set work_mem = '5MB'", closed: `the default of "work_mem"`,
				steps: "set work_mem = '6MB'\nadmin alter role USER set work_mem = '7MB'\nmove\nreset work_mem; show work_mem"},
			story{closed: `the default of "app.tenant"`, steps: "set app.tenant = a\n" +
				"admin alter role USER in database postgres set app.tenant = b\nmove\ndiscard all\nshow app.tenant"},
			story{before: member + "alter role USER set role USER1", closed: `the default of "role"`,
				steps: "set role none\nadmin alter role USER set role USER2\nmove\nreset role; " + who})
		if !strings.HasSuffix(t.Name(), "guarded") {
			return
		}
		const reuse = "admin alter role USER1 rename to USER3; create role USER1; grant USER1 to USER\n"
		r.tell(
			story{before: member + "alter role USER set role USER1",
				steps: "set role USER2\nmove\n" + who + "\nreset role; " + who},
			story{before: member, steps: "set role USER1\n" + reuse + "move\n" + who, closed: "another role or database"},
			story{before: member + "alter role USER superuser", closed: "another role or database",
				steps: "set session authorization USER1; set role none\nrest\n" + reuse + "move\n" + who},
			story{before: member + "alter role USER superuser", closed: "another role or database",
				steps: "set session authorization USER1\nadmin alter role USER rename to USER3; " +
					"create role USER superuser login in role trusted\nmove\nreset session authorization; " + who})
	})
}

// A server keeps such a variable defined until it restarts, so two servers differ in that for a long time.
func TestVariableThatLeavesTheConfigurationClosesNoSession(t *testing.T) {
	r := newGuardedRig(t)
	for _, steps := range []string{"select 1", "select 1\nrest", "parse s select 1\nbusy"} {
		name := fmt.Sprint("conf.v", names.Add(1))
		configure := func(change, want string) {
			r.admin.must("set " + name + " = 0")
			r.admin.must("alter system " + change)
			r.admin.must("select pg_reload_conf()")
			eventually(t, "the reload", func() bool {
				c := r.direct()
				defer c.Close(c.ctx())
				return c.must("select current_setting('"+name+"', true)") == want
			})
		}
		configure("set "+name+" = 1", "1")
		p := r.newTwins(r.server, r.newUser())
		p.play(strings.Split(steps, "\n")...)
		configure("reset "+name, "")
		if p.play("crash", "show "+name, "move", "show "+name); p.closed != "" {
			t.Errorf("the session was closed with %q, after\n%s", p.closed, p.history())
		}
		p.hangUp()
	}
}

// The proxy has no list of custom variables here, which such a session does not need.
func TestFreshSessionKeepsItsRole(t *testing.T) {
	withAndWithoutGuard(t, func(t *testing.T, shared *rig) {
		r := startRig(t, shared.server, "127.0.0.1:0", Config{Server: "sslmode=disable"})
		same, changed := shared.newUser(), shared.newUser()
		shared.admin.must("alter role " + same + " set role reader")
		moves, ends := r.connect(same), r.connect(changed)
		shared.admin.must("alter role " + changed + " set role reader")
		r.handOver()
		moves.expect("select current_user", "reader")
		ends.expectClosed("role")
	})
}

func TestRecreatedDatabaseClosesTheSession(t *testing.T) {
	r, name := newRig(t), fmt.Sprint("d", names.Add(1))
	admin := r.direct()
	admin.must("create database " + name)
	c := r.connect("app", "dbname="+name)
	c.must("select 1")
	r.park()
	r.machine.die()
	admin.must("drop database " + name + " (force)")
	admin.must("create database " + name)
	r.promote()
	c.expectClosed("another role or database")
}

//test:long
func TestStatementKeepsItsMeaning(t *testing.T) {
	withAndWithoutGuard(t, func(_ *testing.T, r *rig) {
		for _, c := range [][3]string{
			{"standard_conforming_strings", "off", `select 'a\tb'`},
			{"DateStyle", "dmy", "select date '1/2/2000'"},
			{"TimeZone", "'Asia/Tokyo'", "select timestamptz $x$2000-01-01$x$"},
			{"IntervalStyle", "sql_standard", "select extract(epoch from interval '-1 2:03:04')"},
			{"timezone_abbreviations", "'India'", "select timestamptz '2000-01-01 IST'"},
			{"array_nulls", "off", "select ('{NULL}'::text[])[1]"},
			{"transform_null_equals", "on", "select 1 = null"},
		} {
			set, parse := "set "+c[0]+" = "+c[1], "parse s "+c[2]
			r.tell(
				story{steps: set + "\n" + parse + "\nmove\nrun s\nmove\nrun s"},
				story{steps: parse + "\n" + set + "\nclose s | parse s select 1\nmove\nrun s"},
				story{steps: parse + "\nrest\n" + set + "\nmove\nrun s", closed: c[0]},
				story{steps: set + "\nprepare s as " + c[2] + "\nreset all\nmove\nexecute s", closed: c[0]},
				story{steps: "begin | set local " + set[4:] + " | " + parse + " | commit\nmove\nrun s", closed: c[0]})
		}
		const hide = "create function USER.f(text) returns void language plpgsql as 'begin execute reverse($1); end'"
		r.tell(
			story{steps: "parse s select 'now'::timestamptz < now()\nmove\nrun s", closed: "'now'"},
			story{steps: "parse t set local datestyle = dmy\nparse b begin | parse c commit\n" +
				"run b | run t | parse s select date '1/2/2000' | run c\nmove\nrun s", closed: "DateStyle"},
			story{before: hide, closed: "array_nulls",
				steps: "parse s select '{NULL}'::text[]\nselect f('ffo = sllun_yarra tes')\nmove\nrun s"},
			story{before: hide, closed: "DateStyle",
				steps: "select f('$$0002/2/1$$ etad tceles sa s eraperp')\nset datestyle = dmy\nmove\nexecute s"},
			// The yen sign and the backslash are one character in this encoding.
			story{steps: "parse sé select ascii('¥'), 'é' as é\nset client_encoding = sjis\nmove\nreset all\nrun sé"},
			story{steps: "parse k set client_encoding = latin1 | parse _ select length('é') | run k\nmove\nrun _",
				closed: "that could not"})
	})
}

func TestStatementNeedsTheSameConfiguration(t *testing.T) {
	t.Parallel()
	r := rigFor(t, "guarded")
	c := r.connect("app")
	c.must("prepare s as select timestamptz '2000-01-01'")
	for _, s := range r.sessions.all() { // as if the first server had another postgresql.conf
		s.mu.Lock()
		s.link.parameters["TimeZone"] = "Asia/Tokyo"
		s.mu.Unlock()
	}
	c.must("select 1")
	r.move()
	c.expectClosed(`"TimeZone" differs`)
}

func TestLibrariesKeepTheirSettings(t *testing.T) {
	withAndWithoutGuard(t, func(_ *testing.T, r *rig) {
		const show = "\nselect current_setting('plpgsql.print_strict_params', true)"
		r.tell(
			story{steps: "select 1\nmove" + show},
			story{steps: "do 'begin end'\nmove" + show + "\nmove" + show},
			story{steps: "do 'begin end'; set plpgsql.print_strict_params = on\nmove" + show + "\nreset all" + show},
			story{before: "alter role USER set plpgsql.print_strict_params = true", steps: "do 'begin end'\nmove" + show},
			// No function leads to this library.
			story{before: "alter role USER set session_preload_libraries = auto_explain", closed: `"auto_explain.*"`,
				steps: "select 1\nadmin alter role USER reset all\nmove\nshow auto_explain.log_analyze"})
	})
}

func TestSnapshotIsHarmlessUnderTheSettingsOfItsSession(t *testing.T) {
	withAndWithoutGuard(t, func(_ *testing.T, r *rig) {
		writer := r.direct()
		writer.must("begin isolation level serializable; select 1") // a deferrable transaction waits for its end
		r.tell(
			story{steps: "set session characteristics as transaction isolation level serializable, read only, deferrable\n" +
				"move\nshow default_transaction_deferrable"},
			story{before: "create table USER.t (); grant all on USER.t to USER",
				steps: "parse s table t | set exit_on_error = on\nadmin drop table USER.t\nrest\nselect 1"},
			story{before: "create function USER.current_setting(text) returns text language sql as 'select (1 / 0)::text'; " +
				"create view USER.pg_settings as select 1 / 0",
				steps: "set search_path = USER, pg_catalog; do 'begin end'\nmove\nselect 1"})
	})
}

// The server checks the elements of the constant whenever it parses the statement.
func TestSnapshotWritesNothing(t *testing.T) {
	r := newRig(t)
	table, c := r.table("i serial"), r.connect("admin")
	c.must(fmt.Sprintf("create domain d%s as int check (nextval('%[1]s_i_seq') > 0)", table))
	c.must(fmt.Sprintf("prepare s as select '{1}'::d%s[] from %[1]s", table))
	c.must("alter table " + table + " add j int")
	r.handOver()
	r.direct().expect("select last_value from "+table+"_i_seq", "1")
	c.expectClosed("read-only transaction")
}
