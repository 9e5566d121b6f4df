package gate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
)

// drafts has the tables and labels that a session has defined since it was idle. The catalog learns them only after
// their commit.
type drafts struct {
	tables map[string][]reach.Column
	labels map[string]string
}

// review checks Cypher and COPY against the columns of their tables, which AionDB does not.
type review struct {
	*drafts
	catalog *reach.Snapshot
	t       tokens
	casts   []cast
	refusal string
}

// cast gives a type to the tokens from first to last.
type cast struct {
	first, last int
	to          string
}

var errRetyped = &denial{stateUnsupported, "this Cypher statement was prepared before its table had its keys, " +
	"and could damage them: prepare it again"}

// review returns a text with the casts that it needs, or why it is refused.
func (q *requests) review(sql string, e effects) (typed, refusal string) {
	if q.scheduler == nil || e.refusal != "" {
		return sql, e.refusal
	}
	catalog := q.scheduler.catalog.Snapshot()
	if !e.defines && !e.copies && len(catalog.Labels())+len(q.drafts.labels) == 0 {
		return sql, ""
	}
	return q.drafts.review(sql, catalog)
}

// reviewAgain checks a prepared statement, whose tables may have changed.
func (q *requests) reviewAgain(s statementRequest, f footprint) error {
	if s.kind != 'E' || s.text == nil || !f.scope.All && !s.copies {
		return nil
	}
	if typed, refusal := q.review(s.text.sql, s.effects); refusal != "" {
		return &denial{stateUnsupported, refusal}
	} else if typed != s.text.sql {
		return errRetyped
	}
	return nil
}

func (d *drafts) review(sql string, catalog *reach.Snapshot) (typed, refusal string) {
	var out strings.Builder
	l, copied := lexer{sql: sql}, 0
	for t := make(tokens, 0, usualTokens); ; {
		again := l
		if t = l.statement(t[:0]); len(t) == 0 {
			return out.String() + sql[copied:], ""
		}
		r := review{drafts: d, catalog: catalog, t: t}
		if r.check(); r.refusal != "" {
			return sql, r.refusal
		}
		for i := 0; len(r.casts) > 0; i++ {
			token := again.next()
			for token == ";" {
				token = again.next()
			}
			if start := again.at - len(token); i == r.casts[0].first {
				out.WriteString(sql[copied:start] + " CAST(")
				copied = start
			}
			if i == r.casts[0].last {
				out.WriteString(sql[copied:again.at] + " AS " + r.casts[0].to + ")")
				copied, r.casts = again.at, r.casts[1:]
			}
		}
	}
}

func (r *review) check() {
	t := r.t
	table := slices.Index(t[:min(3, len(t))], "table")
	switch {
	case t[0] == "copy":
		r.checkCopy()
	case t[0] == "create" && table > 0:
		name, at := t.name(table + 1)
		if t.at(table+1) != "if" || r.columns(name) == nil {
			r.draft(name, t.items(at))
		}
	case t[0] == "drop" && table > 0, t[0] == "alter" && table > 0 && t.reshapes():
		name, _ := t.name(table + 1)
		r.draft(name, nil)
	case t[0] == "create" && t.at(2) == "label" && t[1] != "(":
		if r.labels == nil {
			r.labels = map[string]string{}
		}
		label, at := t.name(3)
		r.labels[label], _ = t.name(at + 1)
	case t[0] != "insert" && t[0] != "update" && t[0] != "select" && t[0] != "alter":
		r.checkCypher()
	}
}

// reshapes reports whether an ALTER TABLE may change the columns that the table has.
func (t tokens) reshapes() bool {
	return t.has("rename") || t[1:].has("alter") || t.has("drop") && !t.has("constraint")
}

// name returns the name of an object, and the place after it.
func (t tokens) name(at int) (string, int) {
	for slices.Contains([]string{"if", "not", "exists", "only"}, t.at(at)) {
		at++
	}
	for t.at(at+1) == "." {
		at += 2
	}
	return folded(t.at(at)), at + 1
}

// items returns the list in the parentheses that open at a place, or nil.
func (t tokens) items(at int) []tokens {
	if end := t.closing(at); t.at(at) == "(" && t.at(end) == ")" {
		return slices.Concat(t[at : end+1].lists()...)
	}
	return nil
}

var (
	constraintWords = setOf("constraint primary unique check foreign exclude like")
	// storedTypes has the names in the catalog of the types in keyTypes.
	storedTypes = map[string]string{"int": "Int", "integer": "Int", "int4": "Int", "smallint": "Int", "int2": "Int",
		"serial": "Int", "smallserial": "Int", "bigint": "BigInt", "int8": "BigInt", "text": "Text", "varchar": "Text",
		"uuid": "Uuid", "date": "Date", "timestamp": "Timestamp", "timestamptz": "TimestampTz"}
)

// draft records a table with the items of its definition.
func (d *drafts) draft(table string, items []tokens) {
	var columns []reach.Column
	keys := map[string]tokens{}
	for _, item := range items {
		if constraintWords[item.at(0)] && (item.has("primary") || item.has("unique")) {
			for _, name := range item.items(slices.Index(item, "(")) {
				keys[folded(name.at(0))] = item
			}
		}
	}
	for _, item := range items {
		if constraintWords[item.at(0)] {
			continue
		}
		c := reach.Column{Name: folded(item.at(0))}
		if item.at(2) != "[" {
			c.Type = storedTypes[item.at(1)]
		}
		c.Serial = strings.HasSuffix(item.at(1), "serial") || item.has("identity") || item.has("nextval")
		c.Key = item.has("primary") || item.has("unique") || keys[c.Name] != nil
		c.Required = c.Serial || item.has("primary") || keys[c.Name].has("primary") ||
			item.at(slices.Index(item, "null")-1) == "not" && !item.has("check")
		columns = append(columns, c)
	}
	if d.tables == nil {
		d.tables = map[string][]reach.Column{}
	}
	d.tables[table] = columns
}

// columns returns the columns of a table; nil if they are unknown.
func (r *review) columns(table string) []reach.Column {
	if columns, drafted := r.tables[table]; drafted {
		return columns
	}
	return r.catalog.Table(table).Columns
}

// checkCopy refuses the lists of columns that AionDB gets wrong: it stores NULL for a missing column, and ignores the
// order of a complete list.
func (r *review) checkCopy() {
	table, at := r.t.name(1)
	names, columns := r.t.items(at), r.columns(table)
	if names == nil || r.t.at(r.t.closing(at)+1) != "from" {
		return
	}
	for i, c := range columns {
		place := slices.IndexFunc(names, func(name tokens) bool { return folded(name.at(0)) == c.Name })
		if place < 0 && c.Required {
			r.refusal = fmt.Sprintf("AionDB's COPY applies no defaults, and would store NULL in the column %q of %q: "+
				"supply that column, or use INSERT", c.Name, table)
			return
		} else if place >= 0 && place != i && len(names) == len(columns) {
			r.refusal = fmt.Sprintf("AionDB's COPY would store these values in the wrong columns of %q: when you supply "+
				"all columns, use the table's order", table)
		}
	}
}
