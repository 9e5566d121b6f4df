package gate

import "testing"

func TestTraceBlock(t *testing.T) {
	for want, bodies := range map[block][]string{
		{}: {"RAISE EXCEPTION 'commit'", "CREATE TABLE x () ON COMMIT DROP", "CREATE TRIGGER g EXECUTE FUNCTION f()",
			"EXECUTE format('DROP TABLE %I', f(x)) || quote_ident(y) USING z"},
		{ends: true}: {"IF x THEN ABORT; END IF", "EXECUTE 'com' || 'mit'", "EXECUTE 'SELECT 1; END'",
			"DELETE FROM t; COMMIT; RAISE 'x'", "FOR r IN SELECT 1 FOR UPDATE LOOP COMMIT; END LOOP"},
		{opaque: true}: {"EXECUTE x", "EXECUTE 'SELECT ' || x", "EXECUTE format('SELECT %s', x)",
			"EXECUTE quote_ident(x)", `EXECUTE E'\x63ommit'`},
		{handles: true}:               {"INSERT INTO t VALUES (1), (2); RAISE NOTICE 'x'; EXCEPTION WHEN x THEN RAISE"},
		{handles: true, nested: true}: {"BEGIN NULL; EXCEPTION WHEN x THEN NULL; END"},
		{fragile: true}:               {"DELETE FROM t; RAISE 'x'", "EXECUTE 'INSERT INTO t VALUES (1), (1)'"},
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
			s.ran("BEGIN", plainInsert, "BEGIN", "COMMIT", sql, "BEGIN", plainInsert, "COMMIT")
		})
	}
}

func TestFragileBlockRunsOnlyInATransaction(t *testing.T) {
	const twice = "DO $$BEGIN INSERT INTO t VALUES (1), (1);"
	eachWay(t, func(s *scheduled, way string) {
		s.start(s.connect(), way, twice+"EXCEPTION$$")("", 'I')
		s.start(s.connect(), way, twice+"COMMIT$$")(stateUnsupported, 'I')
		s.ran("BEGIN", twice+"EXCEPTION$$", "COMMIT", refusedSQL)
	})
}
