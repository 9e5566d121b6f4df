package gate

import (
	"encoding/binary"
	"encoding/hex"
	"hash/maphash"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
)

// insertion is an INSERT … VALUES that checks nothing but a primary key. If the keys are known to differ, its rows
// need no transaction, and it may overlap other inserts.
type insertion struct {
	table  reach.Table
	places []int // of each column's value in a row; -1 for a default
	rows   [][]tokens
}

// insertion returns nil for any other statement.
func (t tokens) insertion(table reach.Table) *insertion {
	values := slices.Index(t, "values")
	if table.Checked || table.AnyKey || table.Columns == nil || table.Keys == nil || values < 0 || t.has("overriding") {
		return nil
	}
	in := &insertion{table: table, rows: slices.Clone(t[values+1:]).lists()}
	names, seen := t.items(slices.Index(t[:values], "(")), map[string]bool{}
	for i, c := range table.Columns {
		if names != nil {
			i = slices.IndexFunc(names, func(name tokens) bool { return folded(name.at(0)) == c.Name })
		}
		in.places, seen[c.Name] = append(in.places, i), true
	}
	if in.rows == nil || len(seen) < len(table.Columns) { // names that differ only in case
		return nil
	}
	for i, token := range t {
		if token == "$" {
			if seen["$"+t.at(i+1)] { // its other use may decide its type
				return nil
			}
			seen["$"+t.at(i+1)] = true
		}
	}
	return in
}

var keySeed = maphash.MakeSeed()

// keys returns the sorted hashes of the keys that no sequence supplies. Equal keys have equal hashes. The result is
// nil if a key is unknown, or may be there twice.
func (in *insertion) keys(with arguments) []uint64 {
	if in == nil {
		return nil
	}
	var hashes []uint64
	for _, row := range in.rows {
		var key []byte
		for i, c := range in.table.Columns {
			switch at := in.places[i]; {
			case !c.Key:
			case at < 0 && c.Serial:
				return []uint64{}
			case at < 0 || at >= len(row):
				return nil
			default:
				value, known := with.canonical(row[at], c)
				if !known {
					return nil
				}
				key = append(key, value+","...)
			}
		}
		hashes = append(hashes, maphash.Bytes(keySeed, key))
	}
	if slices.Sort(hashes); len(slices.Compact(hashes)) < len(hashes) {
		return nil
	}
	return hashes
}

// arguments is the parameters of a portal.
type arguments struct {
	pgproto3.Bind
	types []uint32
}

// arguments returns the parameters of a statement, if the gate still has them.
func (q *requests) arguments(s statementRequest) (a arguments) {
	if s.kind != 'E' || !q.canResend(s) || a.Decode(q.lastBind[headerBytes:]) != nil {
		return arguments{}
	}
	a.types = s.text.types
	return a
}

// exactTypes has the OIDs of the parameters that a type of column stores without rounding. 0 leaves it to the server.
var exactTypes = map[string][]uint32{"Int": {0, 20, 21, 23}, "BigInt": {0, 20, 21, 23}, "Text": {0, 25, 1043},
	"Uuid": {0, 2950}}

// text returns a parameter in the text format.
func (a arguments) text(number string, c reach.Column) (value string, known bool) {
	n, _ := strconv.Atoi(number) // 0 is no parameter
	if n--; n < 0 || n >= len(a.Parameters) || a.Parameters[n] == nil ||
		n < len(a.types) && !slices.Contains(exactTypes[c.Type], a.types[n]) {
		return "", false
	}
	switch b, formats := a.Parameters[n], a.ParameterFormatCodes; {
	case len(formats) == 0 || formats[min(n, len(formats)-1)] == 0 || c.Type == "Text":
		return string(b), true
	case c.Type == "Uuid":
		return hex.EncodeToString(b), true
	case len(b) > 0 && len(b) <= 8 && b[0] < 0x80:
		return strconv.FormatUint(binary.BigEndian.Uint64(append(make([]byte, 8-len(b)), b...)), 10), true
	}
	return "", false
}

// canonical returns one text for all spellings of a value. Different values may share it.
func (a arguments) canonical(expression tokens, c reach.Column) (value string, known bool) {
	if len(expression) == 2 && expression[0] == "$" {
		value, known = a.text(expression[1], c)
	} else if len(expression) == 1 {
		if value, known = literal(expression[0]); !known && c.Integer() {
			value, known = expression[0], true
		}
	}
	switch value = strings.ToLower(strings.TrimSpace(value)); {
	case !known || !c.Verbatim:
	case c.Integer():
		n, err := strconv.ParseInt(value, 10, 64)
		return strconv.FormatInt(n, 10), err == nil
	case c.Type == "Uuid":
		value = strings.ReplaceAll(value, "-", "")
		return value, strings.Trim(value, "0123456789abcdef") == ""
	case c.Type == "Text":
		return value, !strings.Contains(value, `\`)
	}
	return "", false
}

// lists divides "(a, b), (c, d)" into its lists and their items. It returns nil if anything else follows.
func (t tokens) lists() (all [][]tokens) {
	var items []tokens
	depth, start := 0, 0
	for i, token := range t {
		switch {
		case token == "(" || token == "[":
			if depth++; depth == 1 {
				items, start = nil, i+1
			}
		case depth == 0 && token != ",":
			return nil
		case token == ")" || token == "]":
			if depth--; depth == 0 {
				all = append(all, append(items, t[start:i]))
			}
		case depth == 1 && token == ",":
			items, start = append(items, t[start:i]), i+1
		}
	}
	return all
}
