package main

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/aionfiles"
)

// entries is the content of one log. The rows have "ID/KEY" and "table ID", with the tableKey of a table. The catalog
// has "table TABLE", "sequence TABLE", "label LABEL" and "role USER".
type entries map[string][]string

type savepoint struct {
	name string
	rows entries
}

type transaction struct {
	id            uint64 // 0 until it has logged its start
	savepoints    []savepoint
	rows, catalog entries
	inserted      []string // keys of rows
	direct        bool     // a single INSERT, which commits its rows before it takes the commit lock
}

type store struct {
	dir        string
	commitLock sync.Mutex

	mu                 sync.Mutex
	rows, catalog      entries
	rowLog, catalogLog *aionfiles.Log
	lastID             uint64
	active             int
	reserved           map[*transaction]string // the table of each open transaction's last insert
	failures           map[string]int
	labelled           bool // this process has created an edge label, so its snapshots have an index of edges
	staleEdges         bool // it has started from such a snapshot
}

func openStore(dir string) *store {
	s := &store{dir: dir, rows: entries{}, catalog: entries{}, failures: map[string]int{},
		reserved: map[*transaction]string{}}
	path := filepath.Join(dir, "aiondb.storage")
	if b, err := os.ReadFile(path); err != nil {
		must(errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(path, aionfiles.Storage("durable"), 0o600)))
	} else if !bytes.Equal(b, aionfiles.Storage("durable")) {
		must(fmt.Errorf("cannot read %s", path))
	}
	must(os.MkdirAll(filepath.Join(dir, "wal", "pages"), 0o700))
	lsn, saved := aionfiles.ReadSnapshot(dir)
	for _, r := range saved {
		s.rows.replay(r)
		s.staleEdges = r.Kind == aionfiles.EdgeIndex
	}
	if len(s.rows.under(tableKey("duplicate")+"/")) > 0 {
		must(errors.New("duplicate key"))
	}
	s.rowLog = replay(filepath.Join(dir, "wal"), lsn, s.rows)
	s.catalogLog = replay(filepath.Join(dir, "catalog_wal"), 0, s.catalog)
	return s
}

// replay applies the transactions that a log commits after an LSN.
func replay(dir string, after uint64, to entries) *aionfiles.Log {
	records, err := aionfiles.ReadLog(dir)
	if must(err); len(records) > 0 && records[0].LSN > max(after, 1) {
		must(fmt.Errorf("%s begins at LSN %d", dir, records[0].LSN))
	}
	open := map[uint64][]aionfiles.Record{}
	for _, r := range records {
		switch {
		case r.LSN <= after:
		case r.Kind == aionfiles.Commit:
			for _, change := range open[r.Transaction] {
				to.replay(change)
			}
			fallthrough
		case r.Kind == aionfiles.Begin, r.Kind == aionfiles.Abort:
			delete(open, r.Transaction)
		default:
			open[r.Transaction] = append(open[r.Transaction], r)
		}
	}
	log, _, err := aionfiles.OpenLog(dir)
	must(err)
	return log
}

// begin logs the start of a transaction, unless it has. The caller holds mu.
func (s *store) begin(t *transaction) {
	if t.id == 0 {
		s.lastID, s.active = s.lastID+1, s.active+1
		if t.id = s.lastID; t.direct {
			t.id += 1 << 48
		}
		must(s.rowLog.Append(aionfiles.Begin, t.id, nil))
	}
}

// write logs a row or the columns of a table at once. The caller holds mu.
func (s *store) write(t *transaction, key string, values []string) {
	s.begin(t)
	t.rows[key] = values
	r := rowRecord(key, values)
	if r.Kind == aionfiles.CreateTable && s.rows[key] != nil {
		r.Kind = aionfiles.AlterTable
	}
	must(s.rowLog.Append(r.Kind, t.id, r.Data))
}

// hasKeyOf reports whether a key that a transaction has inserted is committed. The caller holds mu.
func (s *store) hasKeyOf(t *transaction) bool {
	return slices.ContainsFunc(t.inserted, func(key string) bool { return t.rows[key] != nil && s.rows[key] != nil })
}

// commitGap is the time between the check of a commit's keys and the commit, in which the server holds no lock.
const commitGap = time.Millisecond

func (s *store) commit(t *transaction) {
	if t.direct {
		s.commitRows(t)
	} else if len(t.inserted) > 0 {
		time.Sleep(commitGap)
	}
	s.commitLock.Lock()
	defer s.commitLock.Unlock()
	if !t.direct {
		s.commitRows(t)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(t.catalog) > 0 {
		if t.id == 0 {
			s.lastID++
			t.id = s.lastID
		}
		for _, r := range append(s.catalogRecords(t.catalog), aionfiles.Record{Kind: aionfiles.Commit}) {
			must(s.catalogLog.Append(r.Kind, t.id%(1<<48), r.Data))
		}
		maps.Copy(s.catalog, t.catalog)
	}
}

// commitRows logs no end for a transaction whose rows a savepoint has taken back.
func (s *store) commitRows(t *transaction) {
	s.mu.Lock()
	if delete(s.reserved, t); t.id != 0 {
		s.active--
	}
	if len(t.rows) > 0 {
		if s.hasKeyOf(t) {
			s.write(t, tableKey("duplicate")+"/1", []string{"1"}) // only the log can restore such a table
		}
		must(s.rowLog.Append(aionfiles.Commit, t.id, nil))
		maps.Copy(s.rows, t.rows)
		defer s.rowLog.File.Sync() //nolint:errcheck // only its duration matters
	}
	s.mu.Unlock()
}

// checkpoint writes a snapshot. The caller holds mu.
func (s *store) checkpoint() {
	must(s.rowLog.Append(aionfiles.Checkpoint, 0, nil))
	var records []aionfiles.Record
	for _, key := range slices.Backward(slices.Sorted(maps.Keys(s.rows))) { // tables before their rows
		records = append(records, rowRecord(key, s.rows[key]))
	}
	if s.labelled || s.staleEdges {
		records = append(records, aionfiles.Record{Kind: aionfiles.EdgeIndex})
	}
	path := filepath.Join(s.dir, "wal", "base.snapshot")
	must(os.WriteFile(path+".tmp", aionfiles.Snapshot(s.rowLog.LSN, records...), 0o600))
	must(os.Rename(path+".tmp", path))
}
