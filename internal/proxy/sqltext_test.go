package proxy

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

func TestInputsOfAStatement(t *testing.T) {
	const dates = inDateStyle | inTimeZone | inIntervalStyle | inAbbreviations | inMoney | inXML
	for sql, want := range map[string]inputs{
		"select a1 from t2 where b = $1 limit 1000":     0,
		`select "it's 1-2", a$b$ /* '1-2' */ -- '1-2'`:  0,
		"select now() - interval '30 days', 'Buy now'":  inMoney | inXML,
		"select 'é' where a is null":                    inEncoding | inXML | inNullEquals,
		"select $é$ $$ 1-2 $é$":                         inEncoding | dates,
		"select '20'\n'20'":                             dates,
		"select '[today,)'::daterange, '{NULL}'::int[]": inClock | inArrayNulls | inXML,
		`select '\'`:             inSettings &^ inEncoding,
		"set time zone '+02:00'": 0,
		"select '8 Jan 99' -- the text ends in a comment": dates,
	} {
		if got := inputsOf(sql); got != want {
			t.Errorf("%s: got %b %v, want %b %v", sql, got, got.names(), want, want.names())
		}
	}
}

func TestEffectsOfARequest(t *testing.T) {
	for sql, want := range map[string]effects{
		"update t set time = now() at time zone 'UTC', xml = $1 offset 1": {},
		"select set_config('app.tenant', $1, true)":                       {},
		"select set_config($1, $2, true)":                                 {sets: inReported},
		`SET LOCAL TIME ZONE 7; reset "Array_Nulls"; set xml option x`:    {sets: inTimeZone | inArrayNulls | inXML},
		"do $$ begin execute 'prepare a as select'; end $$; DISCARD ALL":  {resetsAll: true, prepares: true, executes: true},
	} {
		if got := effectsOf([]byte(sql)); got != want {
			t.Errorf("%s: got %+v, want %+v", sql, got, want)
		}
	}
}

// No comment makes a FETCH look like a query, and the proxy reads a Parse as the server does.
func FuzzStatementText(f *testing.F) {
	f.Add("s", "select $a$ '2000-01-01' $a$, \"x\" /* /* */ */ -- set time zone")
	f.Add("", "(set_config($")
	f.Fuzz(func(t *testing.T, name, sql string) {
		inputsOf(sql)
		plain := strings.NewReplacer("*", "", "/", "", "\n", "", "\r", "").Replace(sql)
		if hidden := "/* " + plain + " /* */ " + plain + " */;--" + plain + "\rFETCH " + sql; describable(hidden) ||
			!borrowsColumns(hidden) {
			t.Errorf("%q is taken for a query", hidden)
		}
		body := encode(nil, &pgproto3.Parse{Name: name, Query: sql})[headerBytes:]
		var want pgproto3.Parse
		if r := parseRequest('P', body); want.Decode(body) == nil &&
			(string(r.statement) != want.Name || string(r.text) != want.Query || r.cut) {
			t.Errorf("got %+v, want %+v", r, want)
		}
		for _, kind := range []byte("QPBDC") {
			parseRequest(kind, []byte(sql))
		}
	})
}
