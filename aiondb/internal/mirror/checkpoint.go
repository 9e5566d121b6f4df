package mirror

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/durable"
)

// Checkpoint replaces the rows up to the last quiet record by a snapshot. It does nothing if there are none.
//
// It makes the new directory scratch the data directory of a server whose log ends at that record. snapshot must
// run that server and make it write a snapshot. Then start must start a server from nothing but that snapshot: a
// server can write one that it cannot read, for example of a table with duplicate keys. Rounds are applied meanwhile.
func (m *Mirror) Checkpoint(scratch string, snapshot func() error, start func(*Schema) error) (err error) {
	if m.current().lastQuiet() == 0 {
		return nil
	}
	if err := os.RemoveAll(scratch); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(scratch)) }()
	c, err := m.stageCheckpoint(directory(scratch))
	if err != nil {
		return err
	}
	if err := snapshot(); err != nil {
		return err
	}
	// The server has named the snapshot after a record of its own, which no other log has.
	made := filepath.Join(scratch, snapshotName)
	if c.snapshot, _, err = copySnapshot(made, filepath.Join(scratch, format.Snapshot), c.lsn); err != nil {
		return err
	}
	if err := stageTrial(directory(scratch), c, made); err != nil {
		return err
	}
	if err := start(c.schema); err != nil {
		return fmt.Errorf("no server starts from the new snapshot, so the log is kept: %w", err)
	}
	return m.installSnapshot(c, made)
}

// stageTrial replaces the rows in d by what the mirror would have after a checkpoint.
func stageTrial(d directory, c checkpoint, snapshot string) error {
	if err := os.Rename(d.path(format.Rows.Dir()), d.path("before")); err != nil {
		return err
	}
	return errors.Join(d.create(), os.WriteFile(d.path(format.Rows.Segment(c.segment)), c.first, 0o600),
		os.Link(snapshot, d.path(format.Snapshot)))
}

// checkpoint is a snapshot in the making.
type checkpoint struct {
	generation int
	segment    uint64 // that begins with the quiet record
	lsn        uint64 // of that record
	first      []byte // the segment up to the end of that record
	snapshot   content
	schema     *Schema // which may be ahead of the rows
}

// stageCheckpoint makes d the data directory of a server whose rows end at the last quiet record.
func (m *Mirror) stageCheckpoint(d directory) (c checkpoint, err error) {
	staged, err := m.stage(d, func(s *state) error {
		rows := s.Logs[format.Rows][:min(s.lastQuiet()+1, len(s.Logs[format.Rows]))]
		s.Logs[format.Rows] = rows
		quiet := s.last(format.Rows)
		first, err := firstRecord(m.files.path(format.Rows.Segment(quiet.Number)), quiet.Size)
		if err != nil {
			return err
		}
		c = checkpoint{generation: m.generation, segment: quiet.Number, lsn: first.LSN(), first: slices.Clone(first)}
		rows[len(rows)-1].Size = int64(format.HeaderBytes + len(first))
		return nil
	})
	if err != nil {
		return c, err
	}
	c.first, c.schema = append(format.Header(staged.rows.mode), c.first...), staged.catalog.schema
	_, err = staged.seal()
	return c, err
}

func firstRecord(path string, size int64) (format.Record, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	var records format.Scanner
	records.Reset(file, format.HeaderBytes, size)
	r, err := records.Next()
	if r == nil {
		return nil, fmt.Errorf("read %s: %w", path, cmp.Or(err, io.ErrUnexpectedEOF))
	}
	return r, nil
}

// copySnapshot stores the result of format.CopySnapshot durably.
func copySnapshot(to, from string, lsn uint64) (c content, _ uint64, err error) {
	file, err := os.Open(from)
	if err != nil {
		return c, 0, err
	}
	defer file.Close()
	size, err := file.Seek(0, io.SeekEnd)
	if err == nil {
		err = durable.Create(to, func(w io.Writer) (err error) {
			lsn, err = format.CopySnapshot(io.MultiWriter(w, &c), file, size, lsn)
			return err
		})
	}
	if err != nil {
		return c, 0, fmt.Errorf("copy %s: %w", from, err)
	}
	return c, lsn, nil
}

// applyTo changes a state that has the segment of the checkpoint.
func (c checkpoint) applyTo(s *state) {
	s.Snapshot = c.snapshot
	s.Logs[format.Rows] = slices.DeleteFunc(s.Logs[format.Rows], func(seg segment) bool { return seg.Number < c.segment })
}

// installSnapshot makes a snapshot count. The manifest decides: a crash before it leaves the old one.
func (m *Mirror) installSnapshot(c checkpoint, path string) error {
	m.saving.Lock()
	defer m.saving.Unlock()
	if m.generation != c.generation {
		return nil // a copy has replaced the files
	}
	s := m.current()
	c.applyTo(&s)
	synced := m.saved
	synced.Snapshot = c.snapshot
	if err := durable.Rename(path, filepath.Join(m.dir, snapshotName)); err != nil {
		return err
	}
	if err := m.files.save(s, synced); err != nil {
		return err
	}
	m.saved = s
	m.mu.Lock()
	defer m.mu.Unlock()
	c.applyTo(&m.state)
	return m.useSnapshot(s)
}

// useSnapshot moves the snapshot that the manifest names into place, and removes the segments that it covers. The
// links of Checkpoint still exist, so the file system frees nothing while mu is held.
func (m *Mirror) useSnapshot(s state) error {
	if err := m.files.removeBefore(format.Rows, s.Logs[format.Rows][0].Number); err != nil {
		return err
	}
	if err := durable.Sync(m.files.path(format.Rows.Dir())); err != nil {
		return err
	}
	return durable.Rename(filepath.Join(m.dir, snapshotName), m.files.path(format.Snapshot))
}

// settleSnapshot completes or undoes an installation that a crash has interrupted.
func (m *Mirror) settleSnapshot(s state) error {
	switch err := directory(m.dir).read(io.Discard, snapshotName, s.Snapshot); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err == nil && s.Snapshot.Size > 0 && len(s.Logs[format.Rows]) > 0:
		return m.useSnapshot(s)
	case err != nil && !errors.Is(err, ErrChanged):
		return err
	}
	return remove(filepath.Join(m.dir, snapshotName))
}
