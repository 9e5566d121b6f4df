package gate

import (
	"fmt"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
	"github.com/aiondb/aiondb-ha/aiondb/internal/schedule"
)

func define(c *reach.Catalog, kind format.Kind, texts ...string) {
	p := format.NewPayload(kind, 1)
	for _, text := range texts {
		p = p.WithName(text)
	}
	c.Apply(p)
}

// defineTable describes a table with the columns k and v.
func defineTable(c *reach.Catalog, id int, name, defaultOfK, more string) {
	define(c, format.DescribeTable, fmt.Sprintf(`{"table_id":%d,"name":{"schema":"public","name":%q},"columns":[`+
		`{"column_id":1,"name":"k","data_type":"Int","default_value":%q},{"column_id":2,"name":"v"}]%s}`, id, name,
		defaultOfK, more))
}

func sampleCatalog() *reach.Catalog {
	c := new(reach.Catalog)
	for i, name := range []string{"heap", "indexed", "fires", "stamped", "ruled", "parent", "calmed", "old"} {
		defineTable(c, 1+i, name, "", "")
	}
	defineTable(c, 11, "t", "", `,"primary_key":[1]`)
	defineTable(c, 12, "serial", "nextval('s')", "")
	defineTable(c, 14, "numbered", "nextval('s')", `,"primary_key":[1]`)
	defineTable(c, 13, "child", "", `,"foreign_keys":[{"referenced_table":"public.parent","on_delete":"SetDefault"}]`)
	define(c, format.DescribeIndex, `{"index_id":1,"table_id":2,"unique":true,"key_columns":[{"column_id":2}]}`)
	for name, body := range map[string]string{"public.put": "BEGIN INSERT INTO t VALUES (1); END", "relay": "SELECT PUT()",
		"pure": "SELECT 1", "dynamic": "BEGIN EXECUTE x; END"} {
		define(c, format.CreateFunction, fmt.Sprintf(`{"name":%q,"body":%q}`, name, body))
	}
	for table, function := range map[string]string{"fires": "relay", "stamped": "pure", "calmed": "put", "old": "put"} {
		define(c, format.CreateTrigger, fmt.Sprintf(`{"name":"g","table_name":"public.%s","function_name":%q}`, table,
			function))
	}
	define(c, format.DropTrigger, "g", "public.calmed")
	defineTable(c, 8, "renamed", "", "")
	define(c, format.CreateRule, `{"name":"r","table_name":"ruled"}`)
	define(c, format.CreateView, `{"name":{"name":"calls"},"query_sql":"SELECT relay()"}`)
	define(c, format.CreateView, `{"name":{"name":"shows"},"query_sql":"SELECT k FROM t"}`)
	return c
}

func (f footprint) summary() string {
	mode := map[schedule.Mode]string{schedule.Direct: "direct", schedule.Append: "append", schedule.Alone: "alone",
		schedule.Wrapped: "wrapped"}[f.mode]
	switch {
	case f.scope.Empty():
		return "free"
	case f.defines:
		return mode + " definitions"
	case f.scope.All:
		return mode + " all"
	case f.scope.Sequences:
		mode += " sequences"
	}
	return strings.Join(append([]string{mode}, f.scope.Tables...), " ")
}

func TestClassify(t *testing.T) {
	catalog := sampleCatalog().Snapshot()
	for want, texts := range map[string][]string{
		"free": {"", "SELECT pure(k), put, 'insert' FROM shows FOR NO KEY UPDATE", "MATCH (a) RETURN a.set",
			"SHOW x; SET x = 1",
			"EXPLAIN INSERT INTO t VALUES (1)", "COPY t TO STDOUT", "COPY (SELECT k FROM t) TO STDOUT", "CALL db.labels()",
			"UPDATE t SET v = f(1, k) WHERE k = 1 RETURNING v, k", "DELETE FROM t", "SELECT pg_sleep(9)", "CHECKPOINT"},
		"append heap":   {"INSERT INTO heap VALUES (1), (2)"},
		"append calmed": {"INSERT INTO calmed VALUES (1)"},
		"direct heap":   {"INSERT INTO heap VALUES (1) RETURNING k"},
		"direct t": {`; /* x */ Insert Into "default".Public."T"(k) VALUES ($1);`,
			"INSERT INTO t VALUES (1, f(1, 2)), (2, 1)",
			"INSERT INTO t (v, k) VALUES (ARRAY[1, 1], 1), (0, 2)"},
		"direct child":  {"INSERT INTO child VALUES (1)"},
		"wrapped child": {"INSERT INTO child VALUES (1), (2)"},
		"wrapped t": {"INSERT INTO t VALUES (1, 1), (01, 2)", "INSERT INTO t (v, k) VALUES (1, 1), (2, 1)",
			"INSERT INTO t VALUES (1 + 1, 1), (2, 2)", "INSERT INTO t (v) VALUES (1), (2)",
			"INSERT INTO t SELECT 1", "INSERT INTO t VALUES (pg_sleep(1))", "INSERT INTO t VALUES (pure())",
			"INSERT INTO t VALUES (1); SELECT 1", "COPY t FROM STDIN", `UPDATE ONLY t x SET v = a[1,2], "K" = 2`,
			"UPDATE t SET (v, k) = (1, 2)", "INSERT INTO t VALUES (1) ON CONFLICT (k) DO UPDATE SET v = 1"},
		"wrapped indexed":           {"INSERT INTO indexed VALUES (1, 1), (2, 1)", "UPDATE indexed SET v = 1"},
		"wrapped stamped":           {"UPDATE stamped SET v = 1", "INSERT INTO stamped VALUES (1)"},
		"direct sequences":          {"SELECT pg_catalog.nextval('s')"},
		"wrapped sequences":         {"SELECT nextval('s') FROM t", "UPDATE serial SET k = DEFAULT"},
		"direct sequences serial":   {"INSERT INTO serial DEFAULT VALUES"},
		"direct sequences numbered": {"INSERT INTO numbered (v) VALUES (1), (1)"},
		"wrapped all": {"INSERT INTO fires VALUES (1)", "DELETE FROM renamed", "UPDATE ruled SET v = 1", "DELETE FROM parent",
			"INSERT INTO shows VALUES (1)", "INSERT INTO unknown VALUES (1)", "SELECT * FROM calls", `SELECT "relay" ()`,
			"WITH x AS (INSERT INTO t VALUES (1)) SELECT 1", "EXPLAIN ANALYZE INSERT INTO t VALUES (1)", "CREATE (:item)",
			"MATCH (a) SET a.k = 1", "MERGE INTO t", "INSERT INTO t WITH x AS (DELETE FROM heap) SELECT 1"},
		"wrapped definitions": {"ALTER TABLE t", "SELECT dynamic()", "CALL p()", "what is this",
			"DO $$ RAISE EXCEPTION 'x' $$"},
		"alone definitions": {"DO $$ BEGIN EXECUTE x; EXCEPTION WHEN others THEN NULL; END $$"},
		"alone t":           {"DO LANGUAGE plpgsql 'BEGIN COMMIT; INSERT INTO t VALUES (1); END'"},
		"wrapped t heap": {"DO $a$ BEGIN INSERT INTO t VALUES ($$;$$); EXCEPTION WHEN x THEN " +
			"INSERT INTO heap SELECT 1; END $a$"},
	} {
		for _, sql := range texts {
			if got := classify(sql, catalog).summary(); got != want {
				t.Errorf("%s: %s, want %s", sql, got, want)
			}
		}
	}
}

func TestUnreadableDefinitionMakesEveryTableUnknown(t *testing.T) {
	c := sampleCatalog()
	define(c, format.CreateTrigger, `{"table_name":7}`)
	if got := classify("DELETE FROM heap", c.Snapshot()).summary(); got != "wrapped all" {
		t.Error(got)
	}
}

func TestSplit(t *testing.T) {
	for _, want := range []string{"a; b", "a;| BEGIN; b; ';';| COMMIT;| c; -- end", "BEGIN;| SAVEPOINT s;| a;| END;;",
		"PREPARE p AS a;| EXECUTE p", "a;| CHECKPOINT;| b", "DO $$ BEGIN EXECUTE x; END $$;| a"} {
		if got := strings.Join(split(strings.ReplaceAll(want, "|", "")), "|"); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

// The pieces are the whole script, and no text in front of an INSERT hides it, unless it makes it a part of itself.
func FuzzClassify(f *testing.F) {
	f.Add(`BEGIN; UPDATE "t" SET (k) = 1; PREPARE p AS COPY t TO x; END`, uint8(format.DropTrigger), `{"name":"t"}`)
	f.Add(`DO $$ BEGIN EXECUTE format('a %I', b) || quote_ident(c); RAISE 'x'; END $$`, uint8(0), "")
	f.Fuzz(func(t *testing.T, sql string, kind uint8, definition string) {
		c := sampleCatalog()
		define(c, format.Kind(kind), definition)
		sql += "\n;INSERT INTO t"
		pieces, writes := split(sql), false
		for _, piece := range pieces {
			writes = !classify(piece, c.Snapshot()).scope.Empty()
		}
		if strings.Join(pieces, "") != sql || !writes && !strings.ContainsAny(sql, "'\"`$*") {
			t.Fatalf("%q, writes: %t", pieces, writes)
		}
	})
}
