package proxy

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

var (
	conversations = flag.Int("differential.seeds", 25, "number of seeded conversations on each server")
	firstSeed     = flag.Uint64("differential.seed", 1, "first seed, also of the moves among the regression statements")
	scriptNames   = flag.String("differential.scripts", "", "run only the regression scripts that match this `regexp`")
)

// vocabulary has the parts of conversations, in the language of play. In each, NAME becomes the name of a statement,
// SQL a statement, and SETTING a change of a setting. Parts that fail belong to the test too.
var vocabulary = []struct {
	weight int
	parts  []string
}{
	{10, []string{"close NAME | parse NAME SQL", "close NAME | parse NAME SQL | run NAME", "parse NAME SQL",
		"prepare NAME as SQL", "parse _ SQL", "SQL | SQL", "close NAME | parse NAME SQL | describe NAME | run NAME"}},
	{10, []string{"run NAME", "run NAME | run NAME", "execute NAME", "describe NAME", "run _", "begin\nrun NAME\ncommit"}},
	{2, []string{"close NAME", "deallocate NAME", "deallocate all", "discard all", "reset all", "reset role",
		"run missing | parse _ SQL | close NAME"}},
	{4, []string{"set SETTING", "begin\nset local SETTING\nclose NAME | parse NAME SQL\ncommit",
		"begin | set SETTING | close NAME | parse NAME SQL | rollback", "begin; set SETTING; select 1 / 0\nrollback",
		"set SETTING | run NAME", "do 'begin end'", "select set_config('app.' || 'c', 'é', false)"}},
	// f is described and g is run only while the cursor is open. The direct session would crash its server too.
	{3, []string{openCursor + "close f | parse f fetch 2 from c | describe f | run f\ncommit",
		openCursor + "run f\ncommit", "run f", openCursor + "run g\ncommit",
		openCursor + "close f | parse f /* ( */ ;Fetch c | close g | parse g execute f | run g\nrollback",
		openCursor + "close k | parse k commit | parse _ fetch all c | run _ | run k\nrest\nselect 1"}},
	{1, []string{"create temp table x ()", "listen news", "select pg_advisory_lock_shared(7)", "set role USER1",
		"set role USER1", "declare h cursor with hold for select 1", "select 1; prepare NAME as SQL"}},
	{1, []string{"admin alter role USER set SETTING", "admin alter role USER reset all",
		"admin alter role USER set role USER1",
		"admin alter role USER1 rename to USER3; alter role USER2 rename to USER1; alter role USER3 rename to USER2"}},
}

var wordsOfParts = map[string][]string{
	"NAME": {"a", "b", "é"},
	"SQL": {"select 1", "table USER.t", "(select n from USER.t)", "with w as (select 2) table w", "values (1, 'é')",
		`select 'a\tb'`, "select date '1/2/2000'", "select extract(epoch from timestamptz '2000-01-01')",
		"select interval '-1 2:03:04'", "select '{null}'::text[], 1 = null", "select current_user, current_schema",
		"select current_setting('app.a', true), current_setting('plpgsql.print_strict_params', true)", "show work_mem",
		"explain (costs off) select 1", "call USER.p(1)", "update USER.t set n = n where false returning n", "",
		"delete from USER.t where false", "do 'begin end'", "select 'unended", "set app.d = 1"},
	"SETTING": {"standard_conforming_strings = off", "backslash_quote = off", "datestyle = dmy", "datestyle = german",
		"timezone = 'Asia/Tokyo'", "intervalstyle = sql_standard", "client_encoding = latin1", "array_nulls = off",
		"transform_null_equals = on", "search_path = other", "work_mem = '5MB'", "work_mem = '6MB'", "app.a = 1", "app.a = 2",
		"app.d = x", "statement_timeout = '1h'", "default_transaction_read_only = on", "extra_float_digits = 0"},
}

var placeholder = regexp.MustCompile(`NAME|SQL|SETTING`)

// nextPart returns the steps of a random part.
func nextPart(random *rand.Rand, user string) []string {
	var deck [][]string
	for _, group := range vocabulary {
		for range group.weight {
			deck = append(deck, group.parts)
		}
	}
	pick := func(from []string) string { return from[random.IntN(len(from))] }
	name := pick(wordsOfParts["NAME"])
	part := placeholder.ReplaceAllStringFunc(pick(deck[random.IntN(len(deck))]), func(word string) string {
		if word == "NAME" {
			return name
		}
		return pick(wordsOfParts[word])
	})
	return strings.Split(strings.ReplaceAll(part, "USER", user), "\n")
}

// lastQuestions show what a conversation has left, and what RESET makes of it.
var lastQuestions = []string{"run a", "run b", "run é", stateSQL, "reset role; reset all", stateSQL, "run a", "run b"}

//test:long
func TestDifferentialConversations(t *testing.T) {
	withAndWithoutGuard(t, func(t *testing.T, r *rig) { converse(t, r.isolate(), *conversations) })
}

// The sessions are on a real replica. They move because it is stopped or killed, or to even out the load.
//
//test:long
func TestDifferentialConversationsOnReplicas(t *testing.T) {
	withAndWithoutGuard(t, func(t *testing.T, r *rig) {
		converse(t, standbyRig(t, r.isolate()), (*conversations+1)/2)
	})
}

// A server parses a statement again at its first use under another search path, with the settings of that moment. So
// two direct sessions can differ, and a snapshot, which is a use, makes a session answer as the eager one does.
func TestUseDecidesWhenAStatementIsParsedAgain(t *testing.T) {
	r := rigFor(t, "guarded")
	p, user := r.beginConversation(0)
	defer p.hangUp()
	p.eager = r.newDirect(r.server, user)
	p.play("parse a select date '1/2/2000'", "set search_path = "+user+", pg_catalog", "rest")
	for c, want := range map[*talker]string{p.direct: "2000-02-01", p.eager: "2000-01-02", p.proxied: "2000-01-02"} {
		got, err := c.talk(messagesOf("set datestyle = dmy | run a"))
		if check(t, err); !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}

func TestSchemaOfAnotherTestCanMakeTwinsDiffer(t *testing.T) {
	other := rigFor(t, "guarded")
	for r, differ := range map[*rig]bool{other: true, rigFor(t, "guarded").isolate(): false} {
		first, second := r.newDirect(r.server, "app"), r.newDirect(r.server, "app")
		for _, c := range []*talker{first, second} {
			c.must("prepare a as select date '1/2/2000'; set datestyle = dmy")
		}
		before := first.must("execute a")
		other.newUser()
		if after := second.must("execute a"); (before != after) != differ {
			t.Errorf("with the login %v, two direct sessions answer %s and %s", r.login, before, after)
		}
	}
}

const conversationParts = 20

func (r *rig) beginConversation(n uint64) (p *twins, user string) {
	user = r.newUser()
	r.administer(strings.ReplaceAll(`create role USER1; create role USER2; grant USER1, USER2 to USER;
		create table USER.t as select 1 n; grant all on USER.t to public; grant usage on schema USER to public;
		create procedure USER.p(inout n int) language sql as 'select n + 1'`, "USER", user))
	p = r.newTwins(r.server, user)
	p.log = []string{fmt.Sprint("-differential.seed=", *firstSeed+n)}
	return p, user
}

func converse(t *testing.T, r *rig, seeds int) {
	const parts = conversationParts
	var moves, closed int
	for n := range uint64(seeds) {
		random := rand.New(rand.NewPCG(*firstSeed+n, 51))
		p, user := r.beginConversation(n)
		p.eager = r.newDirect(r.server, user)
		p.play("rest")
		for i := 0; i <= parts && p.closed == ""; i++ {
			steps := nextPart(random, user)
			if i == parts {
				steps = lastQuestions
			}
			moved := i == parts || random.IntN(4) == 0
			if moved {
				p.play("move", "close unused")
				moves++
			}
			p.play(steps...)
			if p.direct.status != 'I' {
				p.play("rollback")
			}
			p.play("rest")
		}
		if p.hangUp(); p.closed != "" {
			closed++
		}
	}
	t.Logf("%d conversations, %d moves, %d closed", seeds, moves, closed)
	if seeds >= 10 && closed > moves/4 {
		t.Error("too few sessions have moved")
	}
}

// Each statement of PostgreSQL's regression suite is prepared and run, through the proxy on one server and directly
// on the other. The last few stay prepared, as in the cache of a driver.
func TestDifferentialRegression(t *testing.T) {
	source := os.Getenv("AIONDB_TEST_PG_SOURCE")
	if source == "" {
		t.Skip("needs the source code of PostgreSQL: make postgres-regress")
	}
	suite := filepath.Join(source, "src/test/regress")
	schedule, err := os.ReadFile(filepath.Join(suite, "parallel_schedule"))
	check(t, err)
	for _, names := range [][2]string{{"guarded", "plain"}, {"plain", "guarded"}} {
		t.Run(names[0], func(t *testing.T) {
			run := &regression{rig: rigFor(t, names[0]), other: rigFor(t, names[1]), database: "regression_" + names[0],
				random: rand.New(rand.NewPCG(*firstSeed, 52))}
			run.admin.must("create database " + run.database)
			run.other.admin.must("create database " + run.database)
			for _, line := range regexp.MustCompile(`(?m)^test: (.*)`).FindAllSubmatch(schedule, -1) {
				for name := range strings.FieldsSeq(string(line[1])) {
					if name == "test_setup" || regexp.MustCompile(*scriptNames).MatchString(name) {
						run.script(name, readScript(t, suite, name))
						t.Logf("after %s: %d statements, %d compared; %d moves, %d closed", name, run.statements, run.compared,
							run.moves, run.closed)
					}
				}
			}
			if run.compared == 0 || run.closed > run.moves/2 {
				t.Error("too few sessions have moved")
			}
		})
	}
}

// regression is a run of the regression statements.
type regression struct {
	*rig
	other    *rig
	database string
	random   *rand.Rand

	statements, compared, moves, closed int
}

var (
	// unstable matches statements whose answers differ between any two servers, or show the proxy's own statements.
	unstable = regexp.MustCompile(`(?is)\bpg_stat|pg_backend|pg_prepared_statements|pg_locks|pg_current_|txid_|random|` +
		`pg_show_all_settings|^\s*explain\b.*\banalyze\b`)
	// noticesMoves matches what the manual names as different after a move: the state of sequences, login triggers, and
	// that statements are parsed again. A script that needs its outdated plans turns debug_discard_caches off.
	noticesMoves = regexp.MustCompile(`(?i)currval|lastval|\bon login\b|debug_discard_caches`)
)

func (run *regression) script(name string, statements []statement) {
	const cached, splitEvery, moveEvery, closeEvery = 3, 20, 50, 1000
	stays := false
	for _, s := range statements {
		stays = stays || noticesMoves.MatchString(s.sql)
	}
	var p *twins
	hangUp := func() {
		p.hangUp()
		for _, r := range []*rig{run.rig, run.other} { // a backend drops its temporary objects at its end
			eventually(run.t, "the backend has ended", func() bool {
				return r.admin.must("select count(*) from pg_stat_activity where datname = '"+run.database+"' and "+
					"backend_type = 'client backend'") == "0"
			})
		}
		p = nil
	}
	rest := func(odds int) {
		if p.direct.status != 'I' || p.closed != "" {
			return
		}
		if _, obstacle := p.rest(); obstacle { // the rest of the script may need what would be lost
			odds = closeEvery
		}
		if !stays && run.random.IntN(odds) == 0 {
			p.play("move", "close unused")
			run.moves++
		}
	}
	for i, s := range statements {
		if p != nil && (s.reconnect || p.closed != "") {
			hangUp()
		}
		if p == nil {
			p = run.newTwins(run.other.server, "postgres", "dbname="+run.database, "timezone=PST8PDT", "datestyle=Postgres,MDY")
		}
		id, old := fmt.Sprint("s", i), fmt.Sprint("s", i-cached)
		compared := !s.hidden && !unstable.MatchString(s.sql)
		var difference string
		messages := []pgproto3.Message{&pgproto3.Close{ObjectType: 'S', Name: old}, &pgproto3.Parse{Name: id, Query: s.sql},
			&pgproto3.Describe{ObjectType: 'S', Name: id}}
		if run.random.IntN(splitEvery) == 0 {
			difference, messages = p.ask(append(messages, &pgproto3.Sync{})...), nil
			rest(2)
		}
		messages = append(messages, messagesOf("run "+id)...)
		if copiesIn.MatchString(s.sql) {
			messages = slices.Insert[[]pgproto3.Message, pgproto3.Message](messages, len(messages)-1,
				&pgproto3.CopyData{Data: []byte(s.input)}, &pgproto3.CopyDone{})
		}
		difference += p.ask(messages...)
		rest(moveEvery)
		if run.statements++; p.closed != "" {
			run.closed++
		} else if compared {
			run.compared++
			if difference != "" {
				run.t.Errorf("%s: %s", name, difference)
			}
		}
		p.log = p.log[max(len(p.log)-2, 0):]
	}
	if p != nil {
		hangUp()
	}
}

// statement is one statement of a script for psql.
type statement struct {
	sql, input string
	hidden     bool // psql does not print its result
	reconnect  bool // it begins a new session
}

// scriptToken matches a comment, a constant, a quoted name, a command or variable of psql, the start of a constant in
// dollars, a word, or any other character.
var scriptToken = regexp.MustCompile(`(?s)^(--[^\n]*|/\*.*?\*/|[eE]'(\\.|[^'\\])*'|'[^']*'|"[^"]*"|` +
	`\\[^\n]*|::|:'?\w+'?|\$([A-Za-z_]\w*)?\$|\w+|.)`)

// readScript splits a script. Of the commands of psql, it follows only those that connect or name a data file.
func readScript(t *testing.T, suite, name string) (statements []statement) {
	data, err := os.ReadFile(filepath.Join(suite, "sql", name+".sql"))
	check(t, err)
	variables := map[string]string{":abs_srcdir": suite}
	var next statement
	for text, depth := string(data), 0; text != ""; {
		token, ends := scriptToken.FindString(text), false
		if len(token) > 1 && token[0] == '$' {
			body, _, _ := strings.Cut(text[len(token):], token)
			token = text[:min(2*len(token)+len(body), len(text))]
		}
		text = text[len(token):]
		switch words := strings.Fields(token); {
		case token[0] == '\\':
			if words[0] == `\set` && len(words) == 4 {
				variables[":'"+words[1]+"'"] = "'" + variables[words[2]] + strings.Trim(words[3], "'") + "'"
			}
			next.reconnect = next.reconnect || words[0] == `\c`
			ends = strings.HasPrefix(token, `\g`) && words[0] != `\getenv`
			next.hidden = ends
		case strings.HasPrefix(token, "--"):
		case variables[token] != "":
			next.sql += variables[token]
		default:
			depth += map[string]int{"(": 1, ")": -1}[token]
			next.sql, ends = next.sql+token, token == ";" && depth <= 0
		}
		if !ends {
			continue
		}
		if copiesIn.MatchString(next.sql) {
			_, rest, _ := strings.Cut(text, "\n")
			if input, after, found := strings.Cut("\n"+rest, "\n\\.\n"); found && !strings.Contains(input, ";\n") {
				next.input, text = (input + "\n")[1:], after
			}
		}
		statements, next, depth = append(statements, next), statement{}, 0
	}
	return statements
}

var copiesIn = regexp.MustCompile(`(?is)\bcopy\b.*\bfrom\s+std(in|out)`)
