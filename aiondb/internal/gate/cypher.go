package gate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
)

var (
	// keyTypes has the types whose unique indexes miss a value of another type, which Cypher stores as it is. The
	// size of a value tells its type; 0 means any.
	keyTypes = map[string]int{"Int": 4, "BigInt": 8, "Text": 0, "Uuid": 16, "Date": 4, "Timestamp": 8, "TimestampTz": 8}
	// clauseWords begin the clauses of Cypher.
	clauseWords = setOf("match optional create merge set on with return unwind delete detach remove call foreach " +
		"where union")
)

func (t tokens) beginsClause(i int) bool {
	before := t.at(i - 1)
	return clauseWords[t[i]] && before != "." && before != ":" && before != "starts" && before != "ends" &&
		t.at(i+1) != ":"
}

// valueEnd returns the place after the expression that begins at a place.
func (t tokens) valueEnd(i int) int {
	for i < len(t) && !slices.Contains([]string{",", ")", "]", "}"}, t[i]) && !t.beginsClause(i) {
		i = t.closing(i) + 1
	}
	return min(i, len(t))
}

// checkCypher finds the values that CREATE, MERGE and SET store in keys.
func (r *review) checkCypher() {
	t, clause, labels := r.t, "", map[string]string{}
	for i := 0; i < len(t); i++ {
		assigns := clause == "set" && (t.at(i-1) == "set" || t.at(i-1) == ",") && t[:i].has(t[i])
		switch {
		case t.beginsClause(i):
			clause = t[i]
		case t[i] == "as":
			labels[t.at(i+1)] = labels[t.at(i-1)]
		case (t[i] == "(" || t[i] == "[") && t.at(i+2) != t.at(i+3) && (t.at(i+1) == ":" || t.at(i+2) == ":"):
			colon := i + slices.Index(t[i:], ":")
			label := folded(t.at(colon + 1))
			if labels[t[colon-1]] = label; clause == "create" || clause == "merge" {
				r.checkPattern(i, colon, label)
				i = t.closing(i)
			}
		case assigns && t.at(i+1) == "." && t.at(i+3) == "=":
			i = r.checkValue(labels[t[i]], folded(t[i+2]), i+4) - 1
		case assigns && (t.at(i+1)+t.at(i+2) == "={" || t.at(i+1)+t.at(i+2)+t.at(i+3) == "+={"):
			open := i + slices.Index(t[i:], "{")
			r.checkMap(labels[t[i]], open)
			i = t.closing(open)
		}
	}
}

// checkPattern checks a node or an edge that may be created.
func (r *review) checkPattern(open, colon int, label string) {
	t, at := r.t, colon
	for t.at(at) == ":" {
		at += 2
	}
	given := r.checkMap(label, at)
	for i, c := range r.labeled(label) {
		numbered := i == 0 && c.Serial && c.Type != "Int" // the server supplies a BIGINT
		if t[open] == "(" && c.Key && c.Required && !numbered && !given[c.Name] && !t[open:].sets(t[colon-1], c.Name) {
			r.refusal = fmt.Sprintf("AionDB's Cypher would store no valid value in the key %q of the label %q: supply "+
				"that property, make it a BIGSERIAL in the first column, or use INSERT", c.Name, label)
		}
	}
}

// sets reports whether a SET may assign to a property of a variable.
func (t tokens) sets(variable, property string) bool {
	for i := slices.Index(t, "set"); i >= 0 && i < len(t); i++ {
		if t[i] == variable && (t.at(i+1) == "=" || t.at(i+1) == "+" || folded(t.at(i+2)) == property && t.at(i+3) == "=") {
			return true
		}
	}
	return false
}

// checkMap checks the properties in the braces that may open at a place, and returns their names.
func (r *review) checkMap(label string, at int) map[string]bool {
	given := map[string]bool{}
	for before := "{"; r.t.at(at) == before && r.t.at(at+2) == ":"; before = "," {
		property := folded(r.t[at+1])
		given[property], at = true, r.checkValue(label, property, at+3)
	}
	return given
}

// checkValue checks the value of a property, and returns the place after it. A string is never converted: Cypher
// would no longer match the value with the expression that has stored it.
func (r *review) checkValue(label, property string, at int) (end int) {
	end = r.t.valueEnd(at)
	value := r.t[at:end]
	for _, c := range r.labeled(label) {
		_, typed := keyTypes[c.Type]
		switch to := strings.ToUpper(c.Type); {
		case c.Name != property || !c.Key || !typed || len(value) == 0 || value.fits(c):
		case label == "" && (c.Serial && c.Type == "BigInt" || !c.Integer() && !value.isLiteral()):
			r.suspect(anyTable)
		case label == "":
			r.refusal = fmt.Sprintf("the property %q may be a key, which AionDB's Cypher damages with a value of another "+
				"type: give the variable a label in its pattern", property)
		case !value.isLiteral() || c.Integer() && !value.isString():
			if len(r.casts) == 0 || r.casts[len(r.casts)-1].last < at {
				r.casts = append(r.casts, cast{at, end - 1, c})
			}
		default:
			r.refusal = fmt.Sprintf("AionDB's Cypher would store a value of another type in the key %q of the label %q, "+
				"which then accepts duplicates: write CAST(value AS %s), here and where you match it", property, label, to)
		}
	}
	return end
}

func (t tokens) isString() bool { return len(t) == 1 && (t[0][0] == '\'' || t[0][0] == '"') }

func (t tokens) isNumber() bool { return len(t) == 1 && strings.Trim(t[0], "0123456789") == "" }

func (t tokens) isLiteral() bool { return t.isString() || t.isNumber() }

// fits reports whether an expression may be stored in a key as it is.
func (t tokens) fits(c reach.Column) bool {
	last := len(t) - 1
	return t[0] == "cast" && t.closing(1) == last && storedTypes[t.at(last-1)] == c.Type ||
		c.Type == "BigInt" && t.isNumber() || c.Type == "Text" && t.isString()
}

// converted returns an expression with the type of a key. For a UUID or a time, it fails for a value of another type.
func converted(value string, c reach.Column) string {
	to := strings.ToUpper(c.Type)
	if !c.Integer() && c.Type != "Text" {
		value = fmt.Sprintf("CASE WHEN pg_column_size(%s) <> %d THEN 'aiondb-ha: a value of another type would damage "+
			"this key: write CAST(value AS %s), here and where you match it' ELSE CAST(%[1]s AS TEXT) END", value,
			keyTypes[c.Type], to)
	}
	return " CAST(" + value + " AS " + to + ")"
}

// labeled returns the columns of a label; for "", those of all labels.
func (r *review) labeled(label string) (columns []reach.Column) {
	for _, l := range r.allLabels() {
		if label == l.Name || label == "" {
			columns = append(columns, l.Columns...)
		}
	}
	return columns
}
