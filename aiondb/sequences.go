package aiondb

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/hashicorp/go-hclog"
)

// serial is a column that a sequence fills. Its fields are SQL text.
type serial struct{ table, column, sequence string }

// serialsQuery lists those columns.
const serialsQuery = "SELECT table_schema, table_name, column_name, column_default FROM information_schema.columns " +
	"WHERE column_default LIKE 'nextval(%' OR is_identity = 'YES'"

// plainDefault matches a default that is only a call of nextval, and captures the literal.
var plainDefault = regexp.MustCompile(`^nextval\(('(?:[^']|'')*')(?:::regclass)?\)$`)

// advanceSequences moves each sequence whose next value is taken past the values of its column.
//
// A single INSERT commits its rows before it takes the commit lock for its sequence, so a round can end between the
// two. Every later INSERT would then fail on the same duplicate key.
func (c *control) advanceSequences(ctx context.Context, log hclog.Logger) error {
	rows, err := c.query(ctx, serialsQuery)
	if err != nil {
		return fmt.Errorf("list the columns with sequences: %w", err)
	}
	var serials []serial
	for _, row := range rows {
		s := serial{table: identifier(row[0]) + "." + identifier(row[1]), column: identifier(row[2])}
		s.sequence = c.sequenceOf(ctx, s.table, row[2], row[3])
		serials = append(serials, s)
	}
	// Each transaction costs a sync, so all sequences share one unless that fails.
	if c.advance(ctx, serials, log) == nil {
		return nil
	}
	for _, s := range serials {
		if err := c.advance(ctx, []serial{s}, log); err != nil && transient(err) {
			return err
		} else if err != nil {
			log.Warn("cannot check a sequence", "table", s.table, "column", s.column, "error", err)
		}
	}
	return nil
}

// sequenceOf returns the name of a column's sequence as a literal, which is all that nextval accepts. It is empty
// if the server does not tell.
func (c *control) sequenceOf(ctx context.Context, table, column, columnDefault string) string {
	if match := plainDefault.FindStringSubmatch(columnDefault); match != nil {
		return match[1]
	}
	names, err := c.query(ctx, "SELECT pg_get_serial_sequence("+literal(table)+", "+literal(column)+")")
	if err != nil || len(names) == 0 {
		return literal("")
	}
	return literal(names[0][0])
}

func (c *control) advance(ctx context.Context, serials []serial, log hclog.Logger) error {
	if len(serials) == 0 {
		return nil
	}
	// In AionDB a rollback undoes nextval.
	var peek strings.Builder
	for _, s := range serials {
		fmt.Fprintf(&peek, "SELECT nextval(%s), nextval(%[1]s); ROLLBACK TO peek; ", s.sequence)
	}
	values, err := c.query(ctx, "BEGIN; SAVEPOINT peek; "+peek.String()+"ROLLBACK")
	for i := 0; err == nil && i < min(len(serials), len(values)); i++ {
		next, bad := strconv.ParseInt(values[i][0], 10, 64)
		after, _ := strconv.ParseInt(values[i][1], 10, 64)
		if bad == nil {
			err = c.skipTaken(ctx, serials[i], next, after > next, log)
		}
	}
	return err
}

func (c *control) skipTaken(ctx context.Context, s serial, next int64, ascending bool, log hclog.Logger) error {
	taken, err := c.query(ctx, fmt.Sprintf("SELECT %s FROM %s WHERE %[1]s = %[3]d LIMIT 1", s.column, s.table, next))
	if err != nil || len(taken) == 0 {
		return err
	}
	last := "min"
	if ascending {
		last = "max"
	}
	log.Info("advancing a sequence whose next value is taken", "table", s.table, "column", s.column, "value", next)
	_, err = c.query(ctx, fmt.Sprintf("SELECT setval(%s, (SELECT %s(%s) FROM %s))", s.sequence, last, s.column, s.table))
	return err
}
