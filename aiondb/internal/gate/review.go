package gate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
)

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
	to          reach.Column
}

var errRetyped = &denial{stateUnsupported, "this Cypher statement was prepared before its table had its keys, " +
	"and could damage them: prepare it again"}

// review returns a text with the casts that it needs, or why it is refused.
func (q *requests) review(sql string, e effects) (typed, refusal string) {
	if q.drafts.suspects = nil; q.scheduler == nil || e.refusal != "" {
		return sql, e.refusal
	}
	catalog := q.scheduler.catalog.Snapshot()
	if !e.defines && !e.copies && !e.block && len(catalog.Labels())+len(q.drafts.labels) == 0 {
		return sql, ""
	}
	return q.drafts.review(sql, catalog)
}

// reviewAgain checks a prepared statement, whose tables may have changed.
func (q *requests) reviewAgain(s statementRequest, f footprint) error {
	if s.kind != 'E' {
		return nil
	}
	if q.drafts.suspects = nil; s.text == nil || !f.scope.All && !s.copies {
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
				out.WriteString(sql[copied:start])
				copied = start
			}
			if i == r.casts[0].last {
				out.WriteString(converted(sql[copied:again.at], r.casts[0].to))
				copied, r.casts = again.at, r.casts[1:]
			}
		}
	}
}

func (r *review) check() {
	t := r.t
	switch r.noteDynamic(); {
	case t[0] == "copy":
		r.checkCopy()
	case t[0] == "do":
		r.draftBlock()
	case r.define(t):
	case t[0] != "insert" && t[0] != "update" && t[0] != "select" && t[0] != "alter":
		r.checkCypher()
	}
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

// checkCopy refuses the lists of columns that AionDB gets wrong: it stores NULL for a missing column, and ignores the
// order of a complete list.
func (r *review) checkCopy() {
	table, at := r.t.name(1)
	names, candidates := r.t.items(at), r.catalog.Table(table).Namesakes
	if names == nil || r.t.at(r.t.closing(at)+1) != "from" {
		return
	}
	if columns, drafted := r.tables[table]; drafted {
		candidates = [][]reach.Column{columns}
	}
	for _, columns := range candidates {
		r.refusal = ""
		if r.checkList(table, names, columns); r.refusal == "" {
			return
		}
	}
}

func (r *review) checkList(table string, names []tokens, columns []reach.Column) {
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
