package mirror

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// Findings is what the files of a lone server show about the differences between its last answers and a recovery.
type Findings struct {
	// Tables reports whether the database has or had a table.
	Tables bool
	// LateCommits counts the commits of rows after the last checkpoint.
	LateCommits int
	// DroppedKeys names the unique indexes that only the catalog still has.
	DroppedKeys []string
	// Overloaded names the functions of which a recovery drops all overloads.
	Overloaded []string

	// forgetAfter has the IDs of DroppedKeys, by the LSN of the record of the catalog that describes each last.
	forgetAfter map[uint64]uint64
}

// indexDescriptor is an index in the catalog.
type indexDescriptor struct {
	ID     uint64                `json:"index_id"`
	Table  uint64                `json:"table_id"`
	Name   struct{ Name string } `json:"name"`
	Unique bool                  `json:"unique"`

	altered bool // its table was described again after it
}

// Survey reads the data directory of a stopped server. It fails for a record that a mirror could not keep.
func Survey(dataDir string) (f Findings, err error) {
	stored, err := f.surveyRows(directory(dataDir))
	if err != nil {
		return f, err
	}
	indexes, described, defined := map[uint64]*indexDescriptor{}, map[uint64]uint64{}, functions{}
	take := newAssembler(format.Catalog).committing(func(t *transaction) error {
		f.Overloaded = append(f.Overloaded, defined.apply(t, true)...)
		for _, c := range t.changes {
			followIndexes(indexes, c.Payload)
		}
		return nil
	})
	err = readLone(directory(dataDir), format.Catalog, 1, func(_ byte, r format.Record, p format.Payload) error {
		if d := (indexDescriptor{}); p.Kind() == format.DescribeIndex && json.Unmarshal(p.Text(), &d) == nil {
			described[d.ID] = r.LSN()
		}
		return take(p)
	})
	f.forgetAfter, f.Overloaded = map[uint64]uint64{}, slices.Compact(slices.Sorted(slices.Values(f.Overloaded)))
	for _, id := range slices.Sorted(maps.Keys(indexes)) {
		// DROP CONSTRAINT describes the table again, and logs the end of its index only in the rows.
		if d := indexes[id]; d.Unique && d.altered && !stored[id] {
			f.forgetAfter[described[id]], f.DroppedKeys = id, append(f.DroppedKeys, d.Name.Name)
		}
	}
	return f, err
}

// followIndexes applies a change of the catalog to its indexes.
func followIndexes(indexes map[uint64]*indexDescriptor, p format.Payload) {
	var d indexDescriptor
	switch kind := p.Kind(); {
	case kind == format.DescribeIndex && json.Unmarshal(p.Text(), &d) == nil:
		indexes[d.ID] = &d
	case kind == format.DescribeTable:
		var table tableDescriptor
		_ = json.Unmarshal(p.Text(), &table) // no table has the ID 0
		for _, index := range indexes {
			index.altered = index.altered || index.Table == table.ID
		}
	case kind == format.ForgetIndex:
		delete(indexes, p.Field(0))
	case kind == format.ForgetTable:
		maps.DeleteFunc(indexes, func(_ uint64, index *indexDescriptor) bool { return index.Table == p.Field(0) })
	}
}

// surveyRows returns the indexes that a recovery of the rows creates and does not drop by their ID.
func (f *Findings) surveyRows(from directory) (stored map[uint64]bool, err error) {
	stored = map[uint64]bool{}
	follow := func(p format.Payload) {
		f.Tables = f.Tables || p.Kind() == format.CreateTable
		if kind := p.Kind(); kind == format.CreateIndex || kind == format.DropIndex {
			stored[p.Field(0)] = kind == format.CreateIndex
		}
	}
	lsn, err := readLoneSnapshot(from, follow)
	if err != nil {
		return nil, err
	}
	take := newAssembler(format.Rows).committing(func(t *transaction) error {
		if slices.ContainsFunc(t.changes, func(c change) bool { return c.Table() != 0 }) {
			f.LateCommits++
		}
		for _, c := range t.changes {
			follow(c.Payload)
		}
		return nil
	})
	return stored, readLone(from, format.Rows, max(lsn, 1), func(_ byte, r format.Record, p format.Payload) error {
		if r.LSN() <= lsn {
			return nil
		}
		return take(p)
	})
}

// readLoneSnapshot calls visit for each record of a snapshot, and returns its LSN; 0 if there is none.
func readLoneSnapshot(from directory, visit func(format.Payload)) (uint64, error) {
	file, err := os.Open(from.path(format.Snapshot))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	defer file.Close()
	size, err := file.Seek(0, io.SeekEnd)
	lsn, unread := format.SnapshotLSN(file)
	if err = cmp.Or(err, unread); err != nil {
		return 0, err
	}
	return lsn, format.ReadSnapshot(file, size, func(r format.Record) error {
		p, err := payloadOf(format.Rows, r)
		if err == nil {
			visit(p)
		}
		return err
	})
}
