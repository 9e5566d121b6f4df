package aiondb

import (
	"os"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/aiontest"
)

func needsAionDB(t *testing.T) {
	if os.Getenv("AIONDB_BIN") == "" {
		t.Skip("the stand-in lacks these statements; set AIONDB_BIN")
	}
}

// survives checks that a warm and then a cold successor give the answers of the primary that ran some statements.
func survives(t *testing.T, statements []string, queries ...string) *aiontest.Client {
	t.Helper()
	g := newGroup(t, 3)
	c := g.begin(1, 2)
	g.awaitWarm(2)
	c.Do(statements...)
	var before [][]string
	for _, query := range queries {
		before = append(before, c.Do(query))
	}
	g.Level(1, 2)
	for _, cold := range []bool{false, true} {
		if g.Stop(1); cold {
			g.Stop(2)
			g.tune = func(c *Config) { c.ColdStandby = true }
			g.Start(2)
		}
		g.Start(1)
		c = g.promote(2)
		for i, query := range queries {
			c.Want(query, before[i]...)
		}
	}
	return c
}

//test:quick
func TestDroppedColumnSurvives(t *testing.T) {
	survives(t, []string{"CREATE TABLE u (id INT PRIMARY KEY, a TEXT, b TEXT)",
		"INSERT INTO u (id, a, b) VALUES (1, 'a', 'b')",
		"ALTER TABLE u DROP COLUMN a", "INSERT INTO u (id, b) VALUES (2, 'c')"}, "SELECT id, b FROM u").
		Want("SELECT id, b FROM u", "1|b", "2|c")
}

//test:quick
func TestRollbackToSavepointSurvives(t *testing.T) {
	survives(t, []string{"BEGIN", insert(1, 1), "SAVEPOINT s", insert(2, 1), "ROLLBACK TO s", insert(3, 1), "COMMIT",
		"BEGIN; SAVEPOINT s; " + insert(4, 1) + "; SAVEPOINT r; " + insert(5, 1) + "; ROLLBACK TO r; RELEASE s; COMMIT",
		"BEGIN; SAVEPOINT s; " + insert(6, 1) + "; ROLLBACK TO s; COMMIT"}, "SELECT n FROM t").
		Want("SELECT n FROM t", "1", "3", "4")
}

//test:quick
func TestNoFailoverMovesASequence(t *testing.T) {
	c := survives(t, []string{"CREATE TABLE u (id SERIAL PRIMARY KEY, n INT)", "INSERT INTO u (id) VALUES (1), (2), (9)",
		"CREATE TABLE spent (id SERIAL PRIMARY KEY)", "SELECT setval('spent_id_seq', 2147483647)"})
	_, err := c.Try("INSERT INTO u (n) VALUES (0)")
	wantError(t, err, "23505")
}

func TestCatalogSurvives(t *testing.T) {
	needsAionDB(t)
	const body = " RETURNS INT AS 'SELECT 1' LANGUAGE sql"
	survives(t, []string{"CREATE TABLE u (a INT, CONSTRAINT once UNIQUE (a))",
		"BEGIN; ALTER TABLE u DROP CONSTRAINT once; ALTER TABLE u ADD CONSTRAINT once UNIQUE (a); COMMIT",
		"ALTER TABLE u DROP CONSTRAINT once", "INSERT INTO u VALUES (1), (1)",
		"CREATE FUNCTION f(x INT)" + body, "CREATE FUNCTION f(x TEXT)" + body, "DROP FUNCTION f(TEXT)"},
		"SELECT a FROM u WHERE a = 1", "SELECT indexname FROM pg_indexes",
		"SELECT proargtypes FROM pg_proc WHERE proname = 'f'",
		"SELECT f(1)").Do("INSERT INTO u VALUES (1)")
}

// After an error in ADD COLUMN, a lone server returns to a savepoint of its own, and would commit the first row.
func TestCommitAfterAnErrorRollsBack(t *testing.T) {
	needsAionDB(t)
	c := newGroup(t, 1).begin(1)
	c.Do("BEGIN", insert(1, 1))
	if _, err := c.Try("ALTER TABLE t ADD COLUMN v INT"); err == nil {
		t.Fatal("a column was added twice")
	}
	c.Do("COMMIT")
	c.Want("SELECT n FROM t")
}

func TestWarningOfWhatAStartForgets(t *testing.T) {
	g := newGroup(t, 1)
	g.begin(1).Do("CREATE EXTENSION vector")
	g.awaitCondition(1, "only in memory: extensions")
}
