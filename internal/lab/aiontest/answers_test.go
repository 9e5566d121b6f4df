package aiontest

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

const (
	// sameAs separates a probe from its control.
	sameAs = " <=> "

	relationsQuery = "SELECT table_schema, table_name, table_type FROM information_schema.tables"
	sequencesQuery = "SELECT sequence_schema, sequence_name, start_value, increment, minimum_value, maximum_value, " +
		"cycle_option FROM information_schema.sequences"
)

// catalogQueries describe all objects by name.
var catalogQueries = []string{
	relationsQuery, sequencesQuery,
	"SELECT table_schema, table_name, column_name, ordinal_position, data_type, is_nullable, column_default, " +
		"character_maximum_length, is_identity FROM information_schema.columns",
	"SELECT table_name, constraint_name, constraint_type FROM information_schema.table_constraints",
	"SELECT trigger_name, event_object_table, event_manipulation, action_timing FROM information_schema.triggers",
	"SELECT grantee, table_name, privilege_type FROM information_schema.table_privileges",
	"SELECT routine_name, data_type FROM information_schema.routines",
	"SELECT domain_name, data_type, domain_default FROM information_schema.domains",
	"SELECT nspname FROM pg_namespace",
	"SELECT relname, relkind, relrowsecurity FROM pg_class",
	"SELECT tablename, tableowner FROM pg_tables",
	"SELECT tablename, indexname, indexdef FROM pg_indexes",
	"SELECT viewname, definition FROM pg_views",
	"SELECT matviewname, ispopulated FROM pg_matviews",
	"SELECT conname, contype, condeferrable, convalidated FROM pg_constraint",
	"SELECT typname, typtype FROM pg_type",
	"SELECT t.typname, e.enumlabel, e.enumsortorder FROM pg_enum e JOIN pg_type t ON t.oid = e.enumtypid",
	"SELECT rolname, rolsuper, rolinherit, rolcreaterole, rolcreatedb, rolcanlogin, rolconnlimit, rolvaliduntil " +
		"FROM pg_roles",
	"SELECT polname, polcmd, polqual FROM pg_policy",
	"SELECT tablename, rulename FROM pg_rules",
	"SELECT description FROM pg_description",
}

// question is a probe of a program, or the program's part of a catalog query.
type question struct {
	seed int
	sql  string
}

// unnamed returns the text with "@" in place of the program's prefix.
func (q question) unnamed() string {
	return strings.ReplaceAll(q.sql, fmt.Sprintf("p%d_", q.seed), "@")
}

// answers are sorted rows or errors.
type answers map[question][]string

// rowsOf returns the rows of a statement in ascending order.
func rowsOf(ctx context.Context, conn *pgconn.PgConn, sql string) (rows []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	results, err := conn.Exec(ctx, sql).ReadAll()
	for _, result := range results {
		for _, row := range result.Rows {
			for i := range row {
				if row[i] == nil {
					row[i] = []byte("NULL")
				}
			}
			rows = append(rows, string(bytes.Join(row, []byte("|"))))
		}
	}
	slices.Sort(rows)
	return rows, err
}

// probe answers a line that begins with "?" or "!".
func probe(ctx context.Context, conn *pgconn.PgConn, line string) (answer []string) {
	line, _, _ = strings.Cut(line, sameAs)
	statements := []string{line[2:]}
	if line[0] == '!' {
		statements = strings.Split("BEGIN; "+line[2:], "; ")
		defer rowsOf(ctx, conn, "ROLLBACK")
	}
	for _, sql := range statements {
		rows, err := rowsOf(ctx, conn, sql)
		if answer = append(answer, rows...); err != nil {
			return append(answer, err.Error())
		}
	}
	return answer
}

// ask returns what a new session sees: the catalog, all rows, the next values of all sequences, and some probes.
// It leaves out the objects without an owner.
func ask(ctx context.Context, connString string, owner func(row string) (seed int, ok bool),
	probes []question) (answers, error) {
	conn, err := pgconn.Connect(ctx, connString)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx)
	all, probes := answers{}, slices.Clone(probes)
	for _, sql := range catalogQueries {
		rows, err := rowsOf(ctx, conn, sql)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", sql, err)
		}
		for _, row := range rows {
			seed, ok := owner(row)
			if !ok {
				continue
			}
			all[question{seed, sql}] = append(all[question{seed, sql}], row)
			switch name := strings.Split(row, "|"); sql {
			case relationsQuery:
				probes = append(probes, question{seed, fmt.Sprintf("? SELECT * FROM %s.%s", name[0], name[1])})
			case sequencesQuery: // in AionDB a rollback undoes nextval
				probes = append(probes, question{seed, fmt.Sprintf("! SELECT nextval('%s.%s')", name[0], name[1])})
			}
		}
	}
	for _, q := range probes {
		if sql := control(q.sql); sql != "" {
			probes = append(probes, question{q.seed, sql})
		}
	}
	for _, q := range probes {
		if all[q] = probe(ctx, conn, q.sql); conn.IsClosed() {
			return nil, fmt.Errorf("the session has ended at %s: %s", q.sql, all[q])
		}
	}
	return all, nil
}

var lookupPattern = regexp.MustCompile(`^(\? SELECT .* FROM [\w.]+ WHERE) (.*)`)

// control returns a query with the same meaning that uses no index; "" if there is none.
func control(sql string) string {
	if _, slow, given := strings.Cut(sql, sameAs); given {
		return "? " + slow
	}
	if parts := lookupPattern.FindStringSubmatch(sql); parts != nil {
		return fmt.Sprintf("%s CASE WHEN %s THEN true ELSE false END", parts[1], parts[2])
	}
	return ""
}

// differences describes by seed where two sets of answers differ.
//
// The indexes of a running AionDB can contradict its tables, as after ADD COLUMN with a default, and a start rebuilds
// them. A query is corrected, and no difference, if its new answer is what its control answered on the old server.
func differences(before, after answers) (found map[int][]string, corrected []question) {
	found = map[int][]string{}
	all := maps.Clone(before)
	maps.Copy(all, after)
	for q := range all {
		scanned, controlled := before[question{q.seed, control(q.sql)}]
		switch {
		case slices.Equal(before[q], after[q]):
		case controlled && slices.Equal(scanned, after[q]):
			corrected = append(corrected, q)
		default:
			found[q.seed] = append(found[q.seed], fmt.Sprintf("%.150s\n  only before: %s\n  only after:  %s", q.sql,
				surplus(before[q], after[q]), surplus(after[q], before[q])))
		}
	}
	for _, texts := range found {
		slices.Sort(texts)
	}
	return found, corrected
}

// surplus describes the first rows of a that b lacks.
func surplus(a, b []string) string {
	const shown = 4
	a = slices.Clone(a)
	for _, row := range b {
		if i := slices.Index(a, row); i >= 0 {
			a = slices.Delete(a, i, i+1)
		}
	}
	return fmt.Sprintf("%d rows %.140q", len(a), a[:min(len(a), shown)])
}
