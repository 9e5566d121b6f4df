package gate

import (
	"maps"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
)

// drafts has the tables and labels that a session has defined since it was idle. The catalog learns them only after
// their commit.
type drafts struct {
	tables map[string][]reach.Column
	labels map[string]reach.Label // without columns; a dropped one has no table
	cypher bool                   // see reach.Snapshot.Cypher
	// suspects has the tables whose keys need an audit after the text that was reviewed last.
	suspects []string
}

func (d *drafts) clone() drafts {
	return drafts{tables: maps.Clone(d.tables), labels: maps.Clone(d.labels), cypher: d.cypher}
}

var (
	constraintWords = setOf("constraint primary unique check foreign exclude like")
	// storedTypes has the names in the catalog of the types in keyTypes.
	storedTypes = map[string]string{"int": "Int", "integer": "Int", "int4": "Int", "smallint": "Int", "int2": "Int",
		"serial": "Int", "smallserial": "Int", "bigint": "BigInt", "int8": "BigInt", "text": "Text", "varchar": "Text",
		"bigserial": "BigInt", "uuid": "Uuid", "date": "Date", "timestamp": "Timestamp", "timestamptz": "TimestampTz"}
)

// define follows a statement, and reports whether it is about a table, a key or a label.
func (r *review) define(t tokens) bool {
	table := slices.Index(t[:min(3, len(t))], "table")
	switch name, at := t.name(table + 1); {
	case t[0] == "create" && table > 0:
		if t.at(table+1) != "if" || r.columns(name) == nil {
			r.draft(name, withItems(nil, t.items(at)...))
		}
	case t[0] == "drop" && table > 0:
		r.draft(name, nil)
	case t[0] == "alter" && table > 0:
		for _, action := range slices.Concat(tokens{"("}, t[min(at, len(t)):], tokens{")"}).items(0) {
			r.alter(name, action)
		}
	case t[0] == "create" && t.at(1) == "unique":
		name, _ = t.name(slices.Index(t, "on") + 1)
		r.alter(name, slices.Concat(tokens{"add"}, t[1:]))
	case (t[0] == "create" || t[0] == "drop") && t.at(2) == "label" && t[1] != "(":
		var l reach.Label
		l.Name, at = t.name(3)
		if l.Table, at = t.name(at + 1); t.at(at-2) == "." {
			l.Schema = folded(t.at(at - 3))
		}
		r.draftLabel(l)
	default:
		return false
	}
	return true
}

// draftBlock follows the statements of a DO block that add something, as if all of them ran.
func (r *review) draftBlock() {
	for _, token := range r.t {
		body, _ := literal(token)
		l := lexer{sql: body}
		for s := l.statement(nil); len(s) > 0; s = l.statement(nil) {
			if at := slices.Index(s, "create"); at >= 0 {
				r.define(s[at:])
			} else if at = slices.Index(s, "alter"); at >= 0 && s.has("add") {
				r.define(s[at:])
			}
		}
	}
}

// alter follows one action of ALTER TABLE. A key that is dropped still counts.
func (r *review) alter(table string, action tokens) {
	columns, at := slices.Clone(r.columns(table)), 1
	if action.at(at) == "column" {
		at++
	}
	name, at := action.name(at)
	if columns == nil || at > len(action) {
		return
	}
	switch verb, i, rest := action[0], placeOf(columns, name), action[at:]; {
	case verb == "add":
		if columns = withItems(columns, action[at-1:]); action.isKey() {
			r.suspect(table)
		}
	case verb == "rename" && name == "to":
		r.rename(table, folded(rest.at(0)))
		return
	case i < 0:
	case verb == "rename":
		columns[i].Name = folded(rest.at(1))
	case verb == "drop":
		columns = slices.Delete(columns, i, i+1)
	case verb == "alter" && rest.has("type"):
		columns[i].Type = rest[slices.Index(rest, "type")+1:].storedType()
	case verb == "alter" && rest.at(1) == "not":
		columns[i].Required = rest[0] == "set" || columns[i].Serial
	}
	r.draft(table, columns)
}

func (r *review) rename(from, to string) {
	for _, l := range r.allLabels() {
		if l.Table == from {
			r.draftLabel(reach.Label{Name: l.Name, Table: to, Schema: l.Schema})
		}
	}
	r.draft(to, r.columns(from))
	r.draft(from, nil)
}

func placeOf(columns []reach.Column, name string) int {
	return slices.IndexFunc(columns, func(c reach.Column) bool { return c.Name == name })
}

func (t tokens) isKey() bool { return t.has("primary") || t.has("unique") }

func (t tokens) storedType() string {
	if t.at(1) == "[" {
		return ""
	} else if t.at(0) == "timestamp" && t.has("with") {
		return "TimestampTz"
	}
	return storedTypes[t.at(0)]
}

// withItems adds the columns and constraints of a definition.
func withItems(columns []reach.Column, items ...tokens) []reach.Column {
	for _, item := range items {
		if len(item) == 0 || constraintWords[item[0]] || placeOf(columns, folded(item[0])) >= 0 {
			continue
		}
		c := reach.Column{Name: folded(item[0]), Type: item[1:].storedType(), Key: item.isKey()}
		c.Serial = strings.HasSuffix(item.at(1), "serial") || item.has("identity") || item.has("nextval")
		c.Required = c.Serial || item.has("primary") || item.at(slices.Index(item, "null")-1) == "not" && !item.has("check")
		columns = append(columns, c)
	}
	for _, item := range items {
		for _, name := range item.items(slices.Index(item, "(")) {
			if i := placeOf(columns, folded(name.at(0))); i >= 0 && constraintWords[item[0]] && item.isKey() {
				columns[i].Key, columns[i].Required = true, columns[i].Required || item.has("primary")
			}
		}
	}
	return columns
}

func (d *drafts) draft(table string, columns []reach.Column) {
	if d.tables == nil {
		d.tables = map[string][]reach.Column{}
	}
	d.tables[table] = columns
}

func (d *drafts) draftLabel(l reach.Label) {
	if d.labels == nil {
		d.labels = map[string]reach.Label{}
	}
	d.labels[l.Name] = l
}

// columns returns the columns of a table; nil if they are unknown.
func (r *review) columns(table string) []reach.Column {
	if columns, drafted := r.tables[table]; drafted {
		return columns
	}
	return r.catalog.Table(table).Columns
}

// allLabels returns the labels as the session sees them.
func (r *review) allLabels() (all []reach.Label) {
	for _, l := range r.labels {
		l.Columns = r.columns(l.Table)
		all = append(all, l)
	}
	for _, l := range r.catalog.Labels() {
		if drafted, changed := r.tables[l.Table]; changed {
			l.Columns = drafted
		}
		if _, replaced := r.labels[l.Name]; !replaced {
			all = append(all, l)
		}
	}
	return all
}
