package gate

import (
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
)

func labeledCatalog() *reach.Snapshot {
	c := sampleCatalog()
	define(c, format.CreateNodeLabel, `{"label":"Item","table_id":11}`)
	define(c, format.CreateEdgeLabel, `{"label":"link","table_id":11}`)
	define(c, format.CreateNodeLabel, `{"label":"loose","table_id":1}`)
	define(c, format.CreateNodeLabel, `{"label":"counted","table_id":14}`)
	define(c, format.CreateNodeLabel, `{"label":"gone","table_id":11}`)
	define(c, format.DropNodeLabel, "gone")
	return c.Snapshot()
}

// In these texts, « and » surround what gets a cast, and ! marks a refusal.
var reviewed = []string{
	";CREATE (:item {v: {k: 1}, K: «1»})-[:link {k:«-f(1, 2)»}]->(b:loose {k: 1}); MERGE (:`Item` {k: «$1»})",
	"MATCH (a:item {k: 1}) WITH a AS b SET b.v = 1, b.k = «b.k + 1» RETURN b.k = 2",
	"MERGE (a:item {v: 1}) ON CREATE SET a += {k: «1»} ON MATCH SET a.k = «2» // end",
	"FOREACH (x IN [1] | CREATE (:item {k: «x»}))",
	"CREATE TABLE n (id INTEGER, v INT, UNIQUE (id)); CREATE NODE LABEL l ON public.n; CREATE (:l {id: «1», v: 1})",
	"MATCH (a) SET a.v = 1; CREATE (:gone {k: 1}), (:loose); UPDATE t SET t.k = 1; SET app.k = 1",
	"COPY t (k) FROM STDIN; COPY t (k, v) FROM STDIN; COPY t (v) TO STDOUT; COPY heap (v) FROM STDIN; COPY t FROM STDIN",
	"ALTER TABLE t DROP COLUMN k; COPY t (v) FROM STDIN",
	"CREATE TABLE n (UNIQUE)",
	"ALTER TABLE t RENAME k TO j; ALTER TABLE t RENAME TO u; CREATE (:item {j: «1», k: 1})",
	"CREATE UNIQUE INDEX i ON heap (k); ALTER TABLE t ALTER k TYPE BIGINT; CREATE (:loose {k: «1»}), (:item {k: 1})",
	"!ALTER TABLE heap DROP v, ADD COLUMN IF NOT EXISTS w SERIAL; COPY heap (k) FROM STDIN",
	"!ALTER TABLE heap ALTER COLUMN v SET NOT NULL; COPY heap (k) FROM STDIN",
	"!MATCH (a) SET a.k = 1", "!CREATE (:item {k: '1'})", "!CREATE (:item)", "!CREATE (a:counted {v: 1})",
	"!CREATE TABLE n (id UUID PRIMARY KEY); CREATE NODE LABEL l ON n; CREATE (:l {id: 'a'})",
	"!COPY public.numbered (v) FROM STDIN", "!COPY t (v) FROM STDIN", "!COPY heap (v, k) FROM STDIN",
	"!CREATE TABLE n (id SERIAL, v INT); COPY n (v) FROM STDIN",
}

var unmarked = strings.NewReplacer("«", "", "»", "", "!", "")

func TestReview(t *testing.T) {
	for _, marked := range reviewed {
		want := strings.NewReplacer("«", " CAST(", "»", " AS INT)", "!", "").Replace(marked)
		got, refusal := new(drafts).review(unmarked.Replace(marked), labeledCatalog())
		if again, _ := new(drafts).review(got, labeledCatalog()); got != want || again != got ||
			(refusal != "") != (marked[0] == '!') {
			t.Errorf("%s: %s, then %s; refusal: %q", marked, got, again, refusal)
		}
	}
}

func TestFindingOfAnAuditFailsTheStatement(t *testing.T) {
	for _, sql := range []string{"CREATE UNIQUE INDEX ON t (k)", "SELECT dynamic('CREATE (:item)')"} {
		eachWay(t, func(s *scheduled, way string) {
			define(s.catalog, format.CreateNodeLabel, `{"label":"item","table_id":11}`)
			s.start(s.connect(), way, sql)(stateUnsupported, 'I')
			a := audit{count: `SELECT count(*) FROM "public"."t" WHERE pg_column_size("k") <> 4`}
			s.ran("BEGIN", sql, a.statement(), "ROLLBACK")
			s.start(s.connect(), way, "BEGIN", sql)(stateUnsupported, 'E')
		})
	}
}

// A review adds nothing but casts.
func FuzzReview(f *testing.F) {
	for _, marked := range reviewed {
		f.Add(unmarked.Replace(marked))
	}
	catalog, bare := labeledCatalog(), strings.NewReplacer(" CAST(", "", " AS INT)", "", " AS BIGINT)", "",
		" AS TEXT)", "")
	f.Fuzz(func(t *testing.T, sql string) {
		if got, _ := new(drafts).review(sql, catalog); bare.Replace(sql) == sql && bare.Replace(got) != sql &&
			!strings.Contains(got, "pg_column_size") {
			t.Fatal(got)
		}
	})
}
