package aiontest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// mixTables are the tables of TestConcurrentInserts. A row has a key id, and a number w that no other row has. The
// stand-in knows the first of them.
var mixTables = []string{"keyed", "numbered", "heap", "checked", "wide"}

var mixSetup = []string{
	"CREATE TABLE keyed (id INT PRIMARY KEY, w INT)",
	"CREATE TABLE wide (id BIGINT PRIMARY KEY, w INT)",
	"CREATE NODE LABEL wide_item ON wide",
	"CREATE TABLE numbered (num SERIAL PRIMARY KEY, id INT UNIQUE, w INT)",
	"CREATE TABLE heap (id INT, w INT)",
	"CREATE TABLE checked (id INT PRIMARY KEY, w INT CHECK (w > 0))",
	"CREATE SEQUENCE tickets",
	"CREATE NODE LABEL item ON keyed",
	"CREATE TABLE inbox (id INT, w INT)",
	"CREATE FUNCTION forward() RETURNS trigger AS $$ BEGIN INSERT INTO keyed (id, w) VALUES (NEW.id, NEW.w); " +
		"RETURN NEW; END $$ LANGUAGE plpgsql",
	"CREATE TRIGGER forwards AFTER INSERT ON inbox FOR EACH ROW EXECUTE FUNCTION forward()",
	"CREATE FUNCTION put(a INT, b INT) RETURNS INT AS $$ BEGIN INSERT INTO keyed (id, w) VALUES (a, b); RETURN a; " +
		"END $$ LANGUAGE plpgsql",
	"CREATE VIEW window_on_keyed AS SELECT id, w FROM keyed",
}

// insertion is a way to insert. In its statements, @ is the table, and {k1}, {w1}, {k2} and {w2} are the values of two
// rows.
type insertion struct {
	name       string
	statements []string
	table      string // where the rows end up, if that is fixed
	apart      bool   // its statements commit one by one, unless they are a script
	basic      bool   // the stand-in knows it
}

const (
	insertFirst  = "INSERT INTO @ (id, w) VALUES ({k1}, {w1})"
	insertSecond = "INSERT INTO @ (id, w) VALUES ({k2}, {w2})"
)

var insertions = []insertion{
	{name: "plain", statements: []string{insertFirst}, basic: true},
	{name: "two rows", statements: []string{insertFirst + ", ({k2}, {w2})"}, basic: true},
	{name: "returning", statements: []string{insertFirst + " RETURNING id"}, basic: true},
	{name: "transaction", statements: []string{"BEGIN", insertFirst, insertSecond, "COMMIT"}, basic: true},
	{name: "two statements", statements: []string{insertFirst + " RETURNING id", insertSecond}, apart: true},
	{name: "savepoint", statements: []string{"BEGIN", insertFirst, "SAVEPOINT s",
		"INSERT INTO @ (id, w) VALUES (-{w1}, {w1})",
		"ROLLBACK TO s", "COMMIT"}},
	{name: "repeatable read", statements: []string{"BEGIN ISOLATION LEVEL REPEATABLE READ", insertFirst, "COMMIT"}},
	{name: "new key", statements: []string{"BEGIN", "INSERT INTO @ (id, w) VALUES (-{w1}, {w1})",
		"UPDATE @ SET id = {k1} WHERE id = -{w1}", "COMMIT"}},
	{name: "query", statements: []string{"INSERT INTO @ (id, w) SELECT {k1}, {w1}"}},
	{name: "other spelling", statements: []string{`/* ; */ insert into PUBLIC."@"(id,w)values({k1},{w1})`}},
	{name: "sequence", statements: []string{"SELECT nextval('tickets')", insertFirst}, apart: true},
	{name: "copy", statements: []string{"COPY @ (id, w) FROM STDIN" + copyData + "{k1}\t{w1}; {k2}\t{w2}"}},
	{name: "block", statements: []string{"DO $$ BEGIN " + insertFirst + "; END $$"}},
	{name: "block with a handler", statements: []string{do(insertFirst + ", ({k2}, {w2}); " +
		"EXCEPTION WHEN division_by_zero THEN NULL")}},
	{name: "block that commits", statements: []string{do("EXECUTE reverse('timmoc'); " + insertFirst)}},
	{name: "execute", statements: []string{"EXECUTE put_keyed({k1}, {w1})"}, table: "keyed"},
	{name: "cypher", statements: []string{"CREATE (:item {id: {k1}, w: {w1}})"}, table: "keyed"},
	{name: "cypher, BIGINT", statements: []string{"CREATE (:wide_item {id: {k1}, w: {w1}})"}, table: "wide"},
	{name: "trigger", statements: []string{"INSERT INTO inbox (id, w) VALUES ({k1}, {w1})"}, table: "keyed"},
	{name: "function", statements: []string{"SELECT put({k1}, {w1})"}, table: "keyed"},
	{name: "view", statements: []string{"INSERT INTO window_on_keyed (id, w) VALUES ({k1}, {w1})"}, table: "keyed"},
}

// mixPrepare runs at the start of each session.
const mixPrepare = "PREPARE put_keyed(INT, INT) AS INSERT INTO keyed (id, w) VALUES ($1, $2)"

// verdict is what a client knows about its row.
type verdict string

const (
	acknowledged verdict = "acknowledged"
	refused      verdict = "refused"
	unknown      verdict = "unknown"
)

type sentRow struct {
	form, table string
	transport   transport
	k, w        int64
	verdict     verdict
	err         error
}

// mixer is one client.
type mixer struct {
	random *rand.Rand
	basic  bool
	next   func() int64
	rows   []sentRow
}

// contendedRun is how many consecutive rows may choose the same key.
const contendedRun = 16

func (m *mixer) choose() (f insertion, table string, by transport) {
	for f = insertions[0]; m.random.IntN(3) > 0 || m.basic && !f.basic; {
		f = insertions[m.random.IntN(len(insertions))]
	}
	tables, transports := mixTables, []transport{oneByOne, script, extended, pipeline}
	if m.basic {
		tables, transports = tables[:1], transports[:2]
	} else if f.name == "copy" {
		transports = transports[:1]
	}
	return f, cmp.Or(f.table, tables[m.random.IntN(len(tables))]), transports[m.random.IntN(len(transports))]
}

// insert sends one form, and records the verdicts on its rows.
func (m *mixer) insert(ctx context.Context, conn *pgconn.PgConn) {
	f, table, by := m.choose()
	var rows [2]sentRow
	values := []string{"@", table}
	for i := range rows {
		w := m.next()
		rows[i] = sentRow{form: f.name, table: table, transport: by, k: w, w: w}
		if m.random.IntN(3) == 0 {
			rows[i].k -= w % contendedRun
		}
		values = append(values, fmt.Sprintf("{k%d}", i+1), fmt.Sprint(rows[i].k), fmt.Sprintf("{w%d}", i+1), fmt.Sprint(w))
	}
	statements := slices.Clone(f.statements)
	for i, sql := range statements {
		statements[i] = strings.NewReplacer(values...).Replace(sql)
	}
	completed, err := sendUntilError(ctx, conn, by, statements)
	for i, row := range rows {
		number := fmt.Sprintf("{w%d}", i+1)
		at := slices.IndexFunc(f.statements, func(sql string) bool { return strings.Contains(sql, number) })
		_, reported := errors.AsType[*pgconn.PgError](err)
		switch row.verdict, row.err = unknown, err; {
		case at < 0:
			continue
		case err == nil, f.apart && at < completed:
			row.verdict = acknowledged
		case reported:
			row.verdict = refused
		}
		m.rows = append(m.rows, row)
	}
	if !conn.IsClosed() && conn.TxStatus() != 'I' {
		_ = conn.Exec(ctx, "ROLLBACK").Close() // an error closes the session
	}
}

// sendUntilError returns how many statements were completed.
func sendUntilError(ctx context.Context, conn *pgconn.PgConn, by transport, statements []string) (_ int, err error) {
	if by == oneByOne || by == extended {
		for i, sql := range statements {
			if by == oneByOne {
				err = sendOne(ctx, conn, sql)
			} else {
				err = conn.ExecParams(ctx, sql, nil, nil, nil, nil).Read().Err
			}
			if err != nil {
				return i, err
			}
		}
		return len(statements), nil
	}
	var results []*pgconn.Result
	if by == script {
		results, err = conn.Exec(ctx, strings.Join(statements, "; ")).ReadAll()
	} else {
		var batch pgconn.Batch
		for _, sql := range statements {
			batch.ExecParams(sql, nil, nil, nil, nil)
		}
		results, err = conn.ExecBatch(ctx, &batch).ReadAll()
	}
	return len(slices.DeleteFunc(results, func(r *pgconn.Result) bool { return r.CommandTag.String() == "" })), err
}
