package gate

import (
	"slices"
	"strconv"

	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
)

// distinctKeys reports whether the rows of an INSERT certainly have different keys, and no other constraint. Such a
// batch needs no transaction, which takes the server time in proportion to the table.
func (t tokens) distinctKeys(table reach.Table) bool {
	values := slices.Index(t, "values")
	if table.Checked || table.AnyKey || values < 0 {
		return false
	}
	rows := t[values+1:].lists()
	return rows != nil && !slices.ContainsFunc(table.Keys, func(key string) bool {
		at := slices.IndexFunc(table.Columns, func(c reach.Column) bool { return c.Name == key })
		if at < 0 || !table.Columns[at].Integer() {
			return true
		}
		if open := slices.Index(t[:values], "("); open >= 0 {
			names, serial := t[open:values].lists(), table.Columns[at].Serial
			if len(names) != 1 {
				return true
			}
			if at = slices.IndexFunc(names[0], func(name tokens) bool { return folded(name.at(0)) == key }); at < 0 {
				return !serial
			}
		}
		return !distinctIntegers(rows, at)
	})
}

func distinctIntegers(rows [][]tokens, column int) bool {
	seen := map[int64]bool{}
	for _, row := range rows {
		if column >= len(row) || len(row[column]) != 1 {
			return false
		}
		n, err := strconv.ParseInt(row[column][0], 10, 64)
		if err != nil || seen[n] {
			return false
		}
		seen[n] = true
	}
	return true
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
