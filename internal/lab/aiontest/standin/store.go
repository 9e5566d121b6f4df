package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/aiondb/aiondb-ha/internal/lab/aionfiles"
)

// entries is the content of one log. The rows have "TABLE/KEY" and "table TABLE". The catalog has "table TABLE",
// "sequence TABLE", "label LABEL" and "role USER".
type entries map[string][]string

func (e entries) text() []byte {
	b, _ := json.Marshal(e) // cannot fail
	return b
}

type transaction struct {
	id            uint64 // 0 until it has logged rows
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
	failures           map[string]int
	labelled           bool // this process has created an edge label, so its snapshots have an index of edges
	staleEdges         bool // it has started from such a snapshot
}

func openStore(dir string) *store {
	s := &store{dir: dir, rows: entries{}, catalog: entries{}, failures: map[string]int{}}
	path := filepath.Join(dir, "aiondb.storage")
	if b, err := os.ReadFile(path); err != nil {
		must(errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(path, aionfiles.Storage("durable"), 0o600)))
	} else if !bytes.Equal(b, aionfiles.Storage("durable")) {
		must(fmt.Errorf("cannot read %s", path))
	}
	if value := os.Getenv("AIONDB_PGWIRE_MAX_CONNECTIONS"); strings.Trim(value, "0123456789") != "" {
		must(errors.New("AIONDB_PGWIRE_MAX_CONNECTIONS is no number"))
	}
	lsn, saved := aionfiles.ReadSnapshot(dir)
	for _, r := range saved {
		must(json.Unmarshal(r.Data, &s.rows))
		s.staleEdges = r.Kind == aionfiles.EdgeIndex
	}
	if s.rows["duplicate"] != nil {
		must(errors.New("duplicate key"))
	}
	s.rowLog = replay(filepath.Join(dir, "wal"), lsn, s.rows)
	s.catalogLog = replay(filepath.Join(dir, "catalog_wal"), 0, s.catalog)
	return s
}

// replay applies the transactions that a log commits after an LSN.
func replay(dir string, after uint64, to entries) *aionfiles.Log {
	log, records, err := aionfiles.OpenLog(dir)
	if must(err); len(records) > 0 && records[0].LSN > max(after, 1) {
		must(fmt.Errorf("%s begins at LSN %d", dir, records[0].LSN))
	}
	open := map[uint64][][]byte{}
	for _, r := range records {
		switch {
		case r.LSN <= after:
		case len(r.Data) > 0:
			open[r.Transaction] = append(open[r.Transaction], r.Data)
		case r.Kind == aionfiles.Commit:
			for _, text := range open[r.Transaction] {
				must(json.Unmarshal(text, &to))
			}
			fallthrough
		default:
			delete(open, r.Transaction)
		}
	}
	return log
}

// write logs a row at once. The caller holds mu.
func (s *store) write(t *transaction, key string, values []string) {
	if t.id == 0 {
		s.lastID, s.active = s.lastID+1, s.active+1
		if t.id = s.lastID; t.direct {
			t.id += 1 << 48
		}
		must(s.rowLog.Append(aionfiles.Begin, t.id, nil))
	}
	t.rows[key] = values
	must(s.rowLog.Append(aionfiles.Row, t.id, entries{key: values}.text()))
}

func (s *store) commit(t *transaction) {
	if t.direct {
		s.commitRows(t)
	}
	s.commitLock.Lock()
	defer s.commitLock.Unlock()
	if !t.direct {
		s.commitRows(t)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(t.catalog) > 0 {
		must(s.catalogLog.Append(aionfiles.Definition, t.id, t.catalog.text()))
		must(s.catalogLog.Append(aionfiles.Commit, t.id, nil))
		maps.Copy(s.catalog, t.catalog)
	}
}

// commitRows logs no end for a transaction whose rows a savepoint has taken back.
func (s *store) commitRows(t *transaction) {
	s.mu.Lock()
	if t.id != 0 {
		s.active--
	}
	if len(t.rows) > 0 {
		if slices.ContainsFunc(t.inserted, func(key string) bool { return s.rows[key] != nil }) {
			s.write(t, "duplicate", t.inserted) // only the log can restore such a table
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
	records := []aionfiles.Record{{LSN: 1, Kind: aionfiles.Row, Data: s.rows.text()}}
	if s.labelled || s.staleEdges {
		records = append(records, aionfiles.Record{LSN: 2, Kind: aionfiles.EdgeIndex, Data: []byte("{}")})
	}
	path := filepath.Join(s.dir, "wal", "base.snapshot")
	must(os.WriteFile(path+".tmp", aionfiles.Snapshot(s.rowLog.LSN, records...), 0o600))
	must(os.Rename(path+".tmp", path))
}
