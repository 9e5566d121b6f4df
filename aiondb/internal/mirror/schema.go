package mirror

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
)

// Schema is the tables and indexes that a catalog describes.
type Schema struct {
	tables  map[uint64]Table
	indexes map[uint64]index
	reach   *reach.Catalog
}

// Table is a table of a Schema.
type Table struct {
	ID      uint64                        `json:"table_id"`
	Name    struct{ Schema, Name string } `json:"name"`
	Columns []column                      `json:"columns"`
	// Keys has the name of the first column of each index.
	Keys []string `json:"-"`
}

type column struct {
	ID   uint64 `json:"column_id"`
	Name string `json:"name"`
}

type index struct {
	ID    uint64                `json:"index_id"`
	Table uint64                `json:"table_id"`
	Name  struct{ Name string } `json:"name"`
	Keys  []column              `json:"key_columns"`
}

func newSchema() *Schema { return &Schema{map[uint64]Table{}, map[uint64]index{}, new(reach.Catalog)} }

// apply takes a transaction of the catalog.
func (s *Schema) apply(t *transaction) {
	for _, p := range t.changes {
		s.reach.Apply(p.Payload)
		switch p.Kind() { //nolint:exhaustive // others concern neither tables nor indexes
		case format.DescribeTable:
			var d Table
			if json.Unmarshal(p.Text(), &d) == nil && d.Name.Name != "" {
				s.tables[d.ID] = d
			}
		case format.DescribeIndex:
			var d index
			if json.Unmarshal(p.Text(), &d) == nil {
				s.indexes[d.ID] = d
			}
		case format.ForgetIndex:
			delete(s.indexes, p.Field(0))
		case format.ForgetTable:
			delete(s.tables, p.Field(0))
			maps.DeleteFunc(s.indexes, func(_ uint64, d index) bool { return d.Table == p.Field(0) })
		}
	}
}

// Tables returns the tables in the order of their IDs.
func (s *Schema) Tables() (all []Table) {
	keys := map[uint64][]string{}
	for _, d := range s.indexes {
		for _, c := range s.tables[d.Table].Columns {
			if len(d.Keys) > 0 && d.Keys[0].ID == c.ID {
				keys[d.Table] = append(keys[d.Table], c.Name)
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(s.tables)) {
		table := s.tables[id]
		table.Keys = keys[id]
		all = append(all, table)
	}
	return all
}

// Name returns how a message names a table.
func (s *Schema) Name(table uint64) string {
	if d, known := s.tables[table]; known {
		return "the table " + d.Name.Schema + "." + d.Name.Name
	}
	return fmt.Sprint("the table with the ID ", table)
}

// Audit compares the Schema with the snapshot that a server has written in dir, and returns what is wrong, by table.
// It finds what no query shows: a server gives the values of a row that is too wide to the wrong columns.
func (s *Schema) Audit(dir string) (map[uint64]string, error) {
	file, err := os.Open(filepath.Join(dir, format.Snapshot))
	if err != nil {
		return nil, err
	}
	v := &view{snapshot: file}
	defer v.Close()
	if v.snapshotSize, err = file.Seek(0, io.SeekEnd); err != nil {
		return nil, err
	}
	faults, columns, missing := map[uint64]string{}, map[uint64][]uint64{}, maps.Clone(s.indexes)
	err = v.readSnapshot(func(p format.Payload) error {
		switch p.Kind() { //nolint:exhaustive // the rest is the index of graph edges
		case format.CreateTable:
			if columns[p.Table()], err = p.Columns(); err != nil {
				columns[p.Table()] = nil // of a type that a later AionDB has added
			}
		case format.CreateIndex:
			delete(missing, p.Field(0))
		case format.Insert:
			if values, _ := p.Row().Values(); columns[p.Table()] != nil && len(values) > len(columns[p.Table()]) {
				faults[p.Table()] = "its rows have more values than it has columns"
			}
		}
		return nil
	})
	for _, id := range slices.Sorted(maps.Keys(missing)) {
		if _, exists := s.tables[missing[id].Table]; exists {
			faults[missing[id].Table] = "its index " + missing[id].Name.Name + " has no storage"
		}
	}
	for id, d := range s.tables {
		same := func(id uint64, c column) bool { return id == c.ID }
		if stored, exists := columns[id]; !exists {
			faults[id] = "it has no storage"
		} else if stored != nil && !slices.EqualFunc(stored, d.Columns, same) {
			faults[id] = "its storage has other columns than the catalog"
		}
	}
	return faults, err
}
