package mirror

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// rebuildID is the ID of the transaction that a rebuild results in. No server gets that far.
const rebuildID = 1 << 62

// rebuild replaces the changes of altered tables by a transaction that creates those tables again.
//
// A live server rewrites the rows and the indexes of a table whose columns change. A recovery changes only its
// descriptor, and then fails or shows values in the wrong columns. A rebuild does what the live server has done.
type rebuild map[uint64]*table // by ID; nil while the table does not exist

// table is the content of a table.
type table struct {
	creator    *transaction
	descriptor format.Payload
	rows       map[uint64]format.Row     // by tuple
	indexes    map[uint64]format.Payload // by ID
}

// alteredBy returns an empty rebuild of the tables that some transactions alter.
func alteredBy(transactions []*transaction) rebuild {
	b := rebuild{}
	for _, t := range transactions {
		for _, c := range t.changes {
			if c.Kind() == format.AlterTable {
				b[c.Table()] = nil
			}
		}
	}
	return b
}

// load takes a record of a snapshot.
func (b rebuild) load(p format.Payload) error {
	if _, altered := b[p.Table()]; !altered {
		return nil
	}
	return b.apply(nil, bytes.Clone(p))
}

// take applies a transaction, and returns its changes of other tables.
func (b rebuild) take(t *transaction) (*transaction, error) {
	rest := &transaction{id: t.id, alone: t.alone}
	for _, c := range t.changes {
		if c.Kind() == format.DropIndex { // which names no table
			b.dropIndex(c.Field(0))
		}
		if _, altered := b[c.Table()]; !altered {
			rest.changes = append(rest.changes, c)
		} else if err := b.apply(t, c.Payload); err != nil {
			return nil, fmt.Errorf("rewrite the altered table with the ID %d: %w", c.Table(), err)
		}
	}
	return rest, nil
}

func (b rebuild) dropIndex(id uint64) {
	for _, content := range b {
		if content != nil {
			delete(content.indexes, id)
		}
	}
}

func (b rebuild) apply(t *transaction, p format.Payload) error {
	content := b[p.Table()]
	switch kind := p.Kind(); {
	case kind == format.CreateTable:
		b[p.Table()] = &table{t, p, map[uint64]format.Row{}, map[uint64]format.Payload{}}
	case content == nil:
	case kind == format.DropTable:
		b[p.Table()] = nil
	case kind == format.Insert, kind == format.Update:
		content.rows[p.Field(1)] = p.Row()
	case kind == format.Delete:
		delete(content.rows, p.Field(1))
	case kind == format.CreateIndex:
		content.indexes[p.Field(0)] = p
	case content.creator == t: // a live server leaves the rows of a table that is not committed yet as they are
		content.descriptor = p
	default:
		return content.alter(p)
	}
	return nil
}

// alter gives each row the columns of a new descriptor.
func (t *table) alter(descriptor format.Payload) error {
	before, err := t.descriptor.Columns()
	if err != nil {
		return err
	}
	after, err := descriptor.Columns()
	if err != nil {
		return err
	}
	var positions []int
	for _, column := range after {
		positions = append(positions, slices.Index(before, column))
	}
	for tuple, row := range t.rows {
		if t.rows[tuple], err = row.Select(positions); err != nil {
			return err
		}
	}
	t.descriptor = descriptor
	return nil
}

// result returns the transaction that replaces the tables. It empties b.
func (b rebuild) result() *transaction {
	t := &transaction{id: rebuildID}
	add := func(kind format.Kind, p format.Payload) {
		p.SetHead(kind, rebuildID)
		t.changes = append(t.changes, change{Payload: p})
	}
	for _, id := range slices.Sorted(maps.Keys(b)) {
		add(format.DropTable, format.NewPayload(format.DropTable, 0, id))
		content := b[id]
		if delete(b, id); content == nil {
			continue
		}
		indexes := func(unique bool) {
			for _, index := range slices.Sorted(maps.Keys(content.indexes)) {
				if p := content.indexes[index]; p.Flag() == unique {
					add(format.CreateIndex, bytes.Clone(p))
				}
			}
		}
		add(format.CreateTable, bytes.Clone(content.descriptor))
		indexes(true) // a recovery adds duplicate keys to an index, but builds no index of them
		for _, tuple := range slices.Sorted(maps.Keys(content.rows)) {
			add(format.Insert, append(format.NewPayload(format.Insert, 0, id, tuple), content.rows[tuple]...))
			delete(content.rows, tuple)
		}
		indexes(false)
	}
	return t
}
