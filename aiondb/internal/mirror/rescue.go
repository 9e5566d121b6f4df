package mirror

import (
	"fmt"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// Rescue is for a mirror from which no server starts, when no server runs that could make a Renewal.
//
// The node replays the log itself, and rebuilds every table that the log changes. It decodes no value for that. The
// server then gets only the present rows, and no record that a later one has made obsolete.
type Rescue struct {
	// Without has the rows that the server does not get.
	Without map[RowID]bool

	// Suspects are the present rows that the log has written. A server has started from all others before.
	Suspects []RowID
	// LeftOut describes the rows of Without.
	LeftOut []string

	written map[RowID]bool
}

// RowID identifies a row.
type RowID struct{ table, tuple uint64 }

// note follows a record of the log, and adds its table to a rebuild.
func (r *Rescue) note(p format.Payload, tables rebuild) {
	if table := p.Table(); table != 0 {
		tables[table] = nil
	}
	if p.Kind() == format.Insert || p.Kind() == format.Update {
		r.written[RowID{p.Table(), p.Field(1)}] = true
	}
}

// sift removes the rows of Without from a rebuild, and sets Suspects and LeftOut.
func (r *Rescue) sift(tables rebuild, schema *Schema) {
	r.Suspects, r.LeftOut = nil, nil
	for _, id := range slices.Sorted(maps.Keys(tables)) {
		if tables[id] == nil {
			continue
		}
		rows := tables[id].rows
		for _, tuple := range slices.Sorted(maps.Keys(rows)) {
			row := RowID{id, tuple}
			if r.written[row] {
				r.Suspects = append(r.Suspects, row)
			}
			if r.Without[row] {
				r.LeftOut = append(r.LeftOut, fmt.Sprintf("a row of %s, which begins with %s", schema.Name(id),
					describeFirst(rows[tuple])))
				delete(rows, tuple)
			}
		}
	}
}

// describeFirst returns the first value of a row: a number, or else its first bytes.
func describeFirst(row format.Row) string {
	values, _ := row.Values()
	if len(values) == 0 {
		return "no known value"
	}
	if n, is := values[0].Integer(); is {
		return fmt.Sprint(n)
	}
	return fmt.Sprintf("the bytes %.60q", values[0][1:])
}
