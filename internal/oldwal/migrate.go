// Package oldwal migrates wal.log, the log of the demo database in the release 3d6cfda, to the jsonlstore
// that later releases keep in the same directory.
//
// wal.log is never written to, and counts for as long as it has that name. It is renamed once the store is
// durable and equal to it. So after a crash at any step, the next start continues the migration.
package oldwal

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"unicode/utf8"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	logName  = "wal.log"
	keptName = "wal.log.migrated"
	lockName = "wal.lock"
	// barName is the file from which the old release makes a new, empty log. A directory of this name
	// keeps it from starting without its rows.
	barName = "wal.log.tmp"

	batchBytes = 1 << 20 // of changes for each flush
)

var errDiffers = errors.New("the directory also holds a log of a later release, with other records: keep the log " +
	"that this node used last, and move either " + logName + " or the raft_* files away")

// Migrate converts the wal.log in dir, if there is one. It holds that file in memory, at most 1 GiB. The
// error wraps logstore.ErrInUse while the old release runs, and logstore.ErrCorrupt for a damaged file.
func Migrate(dir string, logger hclog.Logger) error {
	return migration{dir: dir, logger: logger, batchBytes: batchBytes, stepDone: func() {}}.run()
}

// End returns where the wal.log in dir ends, and changes nothing. Without one the error wraps fs.ErrNotExist.
func End(dir string) (end protocol.Position, err error) {
	file, err := os.ReadFile(filepath.Join(dir, logName))
	if err != nil {
		return end, err
	}
	_, err = scan(file, func(r record) error {
		end = protocol.Position{Timeline: protocol.Epoch(r.epoch), LSN: protocol.LSN(r.lsn)}
		return nil
	})
	return end, err
}

type migration struct {
	dir        string
	logger     hclog.Logger
	batchBytes int
	stepDone   func() // called after each change of the directory
}

func (m migration) path(name string) string { return filepath.Join(m.dir, name) }

func (m migration) run() error {
	if _, err := os.Lstat(m.path(logName)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	lock, err := vfs.OS{}.Lock(m.path(lockName), "migration")
	if errors.Is(err, vfs.ErrLocked) {
		return &logstore.InUseError{Dir: m.dir}
	}
	if err == nil {
		err = errors.Join(m.convert(), lock.Undo())
	}
	if err != nil {
		return fmt.Errorf("migrate %s: %w", m.path(logName), err)
	}
	return nil
}

func (m migration) convert() error {
	file, err := readFlushed(m.path(logName))
	if err != nil {
		return err
	}
	last, err := scan(file, func(record) error { return nil })
	if err != nil {
		return fmt.Errorf("%w. Nothing was changed: restore the file, or copy it from the last primary", err)
	}
	m.logger.Info("migrating the log of an earlier release", "file", m.path(logName), "records", last)
	// The second pass finds every record stored, so it compares what a reopened store returns.
	for range 2 {
		store, err := jsonlstore.Open(m.dir, jsonlstore.WithLogger(m.logger))
		if err != nil {
			return err
		}
		m.stepDone()
		if err := errors.Join(m.complete(store, file, last), store.Close()); err != nil {
			return err
		}
	}
	for _, step := range []func() error{
		func() error { return os.MkdirAll(m.path(barName), 0o700) },
		func() error { return os.Rename(m.path(logName), m.path(keptName)) },
	} {
		if err := errors.Join(step(), durable.Sync(m.dir)); err != nil {
			return err
		}
		m.stepDone()
	}
	m.logger.Info("migrated; the old file is no longer needed", "file", m.path(keptName))
	return nil
}

// readFlushed flushes a file before reading it, so that a power failure cannot leave it shorter than its copy.
func readFlushed(path string) ([]byte, error) {
	if err := durable.Sync(path); err != nil {
		return nil, err
	}
	return os.ReadFile(path)
}

// complete compares the records that store has with those of file, and appends the others.
func (m migration) complete(store logstore.Store, file []byte, last uint64) error {
	stored, err := store.LastIndex()
	if err != nil {
		return err
	}
	if stored > last {
		return errDiffers
	}
	var batch []*raft.Log
	size := 0
	_, err = scan(file, func(r record) error {
		entry := r.entry()
		if r.lsn <= stored {
			return compare(store, entry)
		}
		batch, size = append(batch, entry), size+len(entry.Data)
		if size < m.batchBytes && r.lsn < last {
			return nil
		}
		err := store.StoreLogs(batch)
		batch, size = nil, 0
		m.stepDone()
		return err
	})
	return err
}

func compare(store logstore.Store, want *raft.Log) error {
	var got raft.Log
	if err := store.GetLog(want.Index, &got); err != nil {
		return err
	}
	if got.Term != want.Term || got.Type != want.Type || !bytes.Equal(got.Data, want.Data) {
		return errDiffers
	}
	return nil
}

// entry returns r as the release 10eab9f stores it. That form is fixed, whatever the database writes today.
func (r record) entry() *raft.Log {
	var change map[string]any
	switch {
	case r.kind == kindBegin:
		return &raft.Log{Index: r.lsn, Term: r.epoch, Type: raft.LogNoop}
	case r.kind == kindDelete:
		change = map[string]any{"delete": string(r.key)}
	case utf8.Valid(r.value):
		change = map[string]any{"put": string(r.key), "value": string(r.value)}
	default:
		change = map[string]any{"put": string(r.key), "value_base64": r.value}
	}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(change) // strings and bytes always have an encoding
	return &raft.Log{Index: r.lsn, Term: r.epoch, Type: raft.LogCommand, Data: bytes.TrimSpace(text.Bytes())}
}
