package gate

import (
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
)

func TestTraceBlock(t *testing.T) {
	for want, bodies := range map[block][]string{
		{}: {"RAISE NOTICE 'commit'", "start := 1", "CREATE TABLE x () ON COMMIT DROP",
			"CREATE TRIGGER g EXECUTE FUNCTION f()",
			"EXECUTE format('DROP TABLE %I', f(x)) || quote_ident(y) USING z"},
		{ends: true}: {"IF x THEN ABORT; END IF", "EXECUTE 'com' || 'mit'", "EXECUTE 'SELECT 1; END'",
			"DELETE FROM t; COMMIT", "FOR r IN SELECT 1 FOR UPDATE LOOP COMMIT; END LOOP"},
		{opaque: true}: {"EXECUTE x", "EXECUTE 'SELECT ' || x", "EXECUTE format('SELECT %s', x)",
			"EXECUTE quote_ident(x)", `EXECUTE E'\x63ommit'`},
		{handles: true}:               {"INSERT INTO t VALUES (1), (2); RAISE NOTICE 'x'; EXCEPTION WHEN x THEN RAISE"},
		{handles: true, nested: true}: {"BEGIN NULL; EXCEPTION WHEN x THEN NULL; END"},
		{raises: true}:                {"RAISE 'x'", "ASSERT x"},
		{ends: true, fragile: true}:   {"EXECUTE 'COMMIT; INSERT INTO t VALUES (1), (1)'"},
	} {
		for _, body := range bodies {
			l := lexer{sql: "DO $$ BEGIN " + body + "; END $$"}
			if got := l.statement(nil).traceBlock(sampleCatalog().Snapshot()).block; got != want {
				t.Errorf("%s: %+v, want %+v", body, got, want)
			}
		}
	}
}

func TestBlockThatMayCommitWaitsForOtherTransactions(t *testing.T) {
	for _, sql := range []string{"DO $$BEGIN COMMIT;END$$", "DO $$BEGIN EXECUTE x;END$$"} {
		eachWay(t, func(s *scheduled, way string) {
			a, b := s.connect(), s.connect()
			s.start(a, way, "BEGIN", plainInsert)("", 'T')
			end := s.start(b, way, "BEGIN", sql)
			s.awaitWaiter()
			s.start(a, way, "COMMIT")("", 'I')
			end("", 'T')
			s.start(a, way, plainInsert)("", 'I')
			s.ran("BEGIN", plainInsert, "BEGIN", "COMMIT", rewrite{}.apply(strings.Split(sql, "$$")[1]),
				"BEGIN", plainInsert, "COMMIT")
		})
	}
}

func TestFragileBlockIsRefused(t *testing.T) {
	eachWay(t, func(s *scheduled, way string) {
		s.start(s.connect(), way, "DO $$BEGIN EXECUTE 'END;INSERT INTO t VALUES (1), (1)';END$$")(stateUnsupported, 'I')
		s.ran(refusedSQL)
	})
}

func TestRehearsalIsNeverCommitted(t *testing.T) {
	const body = "BEGIN BEGIN INSERT INTO t VALUES (1);EXCEPTION WHEN x THEN END;END"
	eachWay(t, func(s *scheduled, way string) {
		s.failures <- stateDuplicate
		s.start(s.connect(), way, "DO $$"+body+"$$")("", 'I')
		s.ran("BEGIN", probing.apply(body), "COMMIT", "BEGIN", rehearsing.apply(body), "ROLLBACK",
			"BEGIN", stepping.apply(body), "COMMIT")
	})
}

func TestWaitEndsWhenTheClientLeaves(t *testing.T) {
	s := newScheduled(t)
	s.start(s.connect(), "script", "BEGIN", plainInsert)("", 'T')
	gone := s.connect().Conn().(*net.TCPConn)
	gone.Write(query("DO $$BEGIN COMMIT;INSERT INTO t VALUES (2);END$$"))
	s.awaitWaiter()
	gone.Write([]byte("X\x00\x00\x00\x04"))
	gone.CloseWrite()
	io.ReadAll(gone)
	s.ran("BEGIN", plainInsert)
}

// In these bodies, ‹, › and ! mark what enters, leaves and handles, ¶ a start, and « and » dynamic SQL.
var rewritten = []string{
	"DECLARE start INT; BEGIN‹ start := 1; COMMIT;¶› EXCEPTION WHEN a OR b THEN! RAISE EXCEPTION 'x'; WHEN c THEN! END",
	"BEGIN <<l>> LOOP‹ <<b>> DECLARE n INT; BEGIN BEGIN x; END;› EXCEPTION WHEN a THEN! END b; END LOOP; END -- $ha",
	"BEGIN‹› EXCEPTION WHEN a THEN! CASE WHEN b THEN x; WHEN c THEN ABORT;¶ END CASE; WHEN d THEN! END",
	"BEGIN IF CASE WHEN a THEN b END THEN EXECUTE« f(a, ';')» INTO b USING c; ELSE EXECUTE« x»; END IF; END",
	"BEGIN‹‹ BEGIN› RETURN;› EXCEPTION WHEN a THEN!› RETURN; END;› EXCEPTION WHEN a THEN! RETURN; END",
	"BEGIN <<l>> LOOP‹ BEGIN LOOP EXIT;› CONTINUE L; END LOOP;› EXIT;› EXCEPTION WHEN a THEN! EXIT; END; END LOOP; END",
	"BEGIN‹ LOOP‹ BEGIN EXIT;› EXCEPTION WHEN a THEN! END; END LOOP;› EXCEPTION WHEN a THEN! END",
	"BEGIN‹ <<b>> BEGIN EXIT b WHEN x; END;› EXCEPTION WHEN a THEN! END",
}

var (
	withoutMarks = strings.NewReplacer("‹", "", "›", "", "!", "", "¶", "", "«", "", "»", "")
	asMarks      = strings.NewReplacer(" DECLARE found BOOLEAN; BEGIN", "", "§ END; ", "",
		" (", "«", ") || chr(10) || ';"+startSQL+"' ", "»", startSQL, "¶")
)

func marksOf(body string) string {
	l := lexer{sql: rewrite{"‹§", "›§", "!§"}.apply(body)}
	code, _ := literal(l.statement(nil)[1])
	return asMarks.Replace(code)
}

func TestRewrite(t *testing.T) {
	for _, want := range rewritten {
		if got := marksOf(withoutMarks.Replace(want)); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestRewriteOfAConditionalJump(t *testing.T) {
	const want = `<<B>> BEGIN‹ EXIT B WHEN false; DECLARE aiondb_ha_jumps BOOLEAN; BEGIN aiondb_ha_jumps :=  f(); ` +
		`IF aiondb_ha_jumps THEN›EXIT B; END IF; END;› EXCEPTION WHEN a THEN! END`
	if got := marksOf(`<<B>> BEGIN EXIT B WHEN f(); EXCEPTION WHEN a THEN END`); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// A rewrite keeps all of the code, inside one pair of quotes.
func FuzzBlock(f *testing.F) {
	for _, body := range rewritten {
		f.Add(withoutMarks.Replace(body))
	}
	catalog := labeledCatalog()
	f.Fuzz(func(t *testing.T, body string) {
		l := lexer{sql: rehearsing.apply(body)}
		do := l.statement(nil)
		code, ok := literal(do.at(1))
		for i := 0; ok && i < len(body); i++ {
			_, code, ok = strings.Cut(code, body[i:i+1])
		}
		if !ok || len(do) != 2 || l.next() != "" {
			t.Fatal(l.sql)
		}
		classify("DO $$"+body+"$$", catalog)
		new(drafts).review("DO $$"+body+"$$", catalog)
	})
}

// A panic in a parser would end the node.
//
//test:long
func TestParsersTakeAnyOrderOfWords(t *testing.T) {
	starts := []string{"", "alter table t", "alter table t add", "alter table t alter k", "create table n (",
		"create unique", "create node label", "insert into t", "insert into t values (", "create (:item {k:", "copy t",
		"match (a) set", "begin", "begin execute", "get"}
	words := strings.Fields("( ) ( ) [ ] { } , ; ; . : = $ 1 ' 'a' # < k t a begin end exception when then case loop " +
		"exit continue return " +
		"declare execute commit get row_count into values add drop rename to type column unique if not on set create")
	random, catalog := rand.New(rand.NewPCG(1, 2)), labeledCatalog()
	for range 20000 {
		parts := []string{starts[random.IntN(len(starts))]}
		for range random.IntN(8) {
			parts = append(parts, words[random.IntN(len(words))])
		}
		body := strings.Join(parts, " ")
		for _, sql := range []string{body, stepping.apply(body)} {
			classify(sql, catalog).insertion.keys(arguments{})
			new(drafts).review(sql, catalog)
		}
	}
}
