package mirror

import (
	"cmp"
	"errors"
	"io"
	"maps"
	"os"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// staging is the data directory of a server that has not read its logs to their ends yet.
type staging struct {
	mirror     *Mirror
	dir        directory
	generation int
	began      state

	at       [format.Logs]cursor // how far the directory has the mirror's logs
	altering map[uint64][]uint64 // the tables that open transactions have altered
	rows     logWriter
	catalog  *compactor
	rescue   *Rescue // nil: the server replays the log
}

// Stage makes dir the data directory for a server, and returns the Tail of that server. No round may be applied
// until the server has started.
//
// Stage removes the logs of an earlier server in dir. What the mirror lacks of them was never acknowledged.
func (m *Mirror) Stage(dir string) (*Tail, error) { return m.StageWith(dir, nil) }

// StageWith is Stage with a Rescue, unless that is nil.
func (m *Mirror) StageWith(dir string, rescue *Rescue) (*Tail, error) {
	s, err := m.stageWith(directory(dir), nil, rescue)
	if err != nil {
		return nil, err
	}
	return s.seal()
}

// StageTrial makes dir the data directory for a server whose writes do not count. Rounds are applied meanwhile.
func (m *Mirror) StageTrial(dir string) (*Schema, error) {
	s, err := m.stage(directory(dir), nil)
	if err != nil {
		return nil, err
	}
	_, err = s.seal()
	return s.catalog.schema, err
}

// Unstage removes the logs of a server that has ended. Its other files stay, such as its audit log.
func Unstage(dir string) error {
	d := directory(dir)
	return errors.Join(os.RemoveAll(d.path(format.Rows.Dir())), os.RemoveAll(d.path(format.Catalog.Dir())))
}

// stage fills d with the present state, which shorten may cut first. Rounds are applied meanwhile.
func (m *Mirror) stage(d directory, shorten func(*state) error) (*staging, error) {
	return m.stageWith(d, shorten, nil)
}

func (m *Mirror) stageWith(d directory, shorten func(*state) error, rescue *Rescue) (*staging, error) {
	if err := Unstage(string(d)); err != nil {
		return nil, err
	}
	s := &staging{mirror: m, dir: d, altering: map[uint64][]uint64{}, rows: logWriter{dir: d}, catalog: newCompactor(d)}
	if s.rescue = rescue; rescue != nil {
		rescue.written = map[RowID]bool{}
	}
	rows, catalog, err := s.link(shorten)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	defer catalog.Close()
	if err := s.catalog.read(catalog, &s.at[format.Catalog]); err != nil {
		return nil, err
	}
	altered := rebuild{}
	err = rows.read(&s.at[format.Rows], func(p format.Payload) error {
		for _, table := range s.note(p) {
			altered[table] = nil
		}
		if rescue != nil {
			rescue.note(p, altered)
		}
		return nil
	})
	if s.rows.mode = cmp.Or(s.at[format.Rows].mode, s.at[format.Catalog].mode); err != nil {
		return nil, err
	}
	if len(altered) > 0 {
		return s, s.rewriteRows(rows, altered)
	}
	return s, s.copyLastRows(rows)
}

// link gives the mirror's files of rows second names in the directory, and opens both logs.
func (s *staging) link(shorten func(*state) error) (rows, catalog *view, err error) {
	m, d := s.mirror, s.dir
	m.mu.Lock()
	defer m.mu.Unlock()
	files := m.state.draft()
	if shorten != nil {
		if err := shorten(&files); err != nil {
			return nil, nil, err
		}
	}
	s.generation, s.began = m.generation, files
	err = errors.Join(m.files.check(m.state, m.state), remove(d.path(format.Storage)),
		remove(d.path(format.Storage+".tmp")), os.MkdirAll(d.path(format.Rows.Dir()), 0o700),
		os.MkdirAll(d.path(format.Catalog.Dir()), 0o700))
	if err == nil {
		rows, err = m.view(files, format.Rows, cursor{})
	}
	if err != nil {
		return nil, nil, err
	}
	linked := files
	if linked.Logs = [format.Logs][]segment{format.Rows: rows.segments}; rows.renewed {
		linked.Snapshot = content{}
		err = os.WriteFile(d.path(format.Snapshot), format.EmptySnapshot(rows.snapshotLSN), 0o600)
	}
	for name, c := range linked.files() {
		if err == nil {
			err = linkOrCopy(d.path(name), m.files.path(name), c.Size)
		}
	}
	if err == nil {
		catalog, err = m.view(files, format.Catalog, cursor{})
	}
	if err != nil {
		rows.Close()
	}
	return rows, catalog, err
}

// note follows a record of the mirror's rows, and returns the altered tables if it commits any. Only the log of an
// earlier release or of a lone server has such a commit: a Tail ships a rebuild instead.
func (s *staging) note(p format.Payload) (altered []uint64) {
	switch kind, id := p.Kind(), p.Transaction(); {
	case kind == format.AlterTable && !s.mirror.Uncorrected:
		s.altering[id] = append(s.altering[id], p.Table())
	case kind == format.Commit:
		altered = s.altering[id]
		delete(s.altering, id)
	case kind == format.Begin, kind == format.Abort:
		delete(s.altering, id)
	}
	return altered
}

// copyLastRows replaces the link to the last segment, to which the mirror goes on appending, by a copy.
func (s *staging) copyLastRows(rows *view) error {
	at := s.at[format.Rows]
	if s.rows.number, s.rows.chain = at.number, at.chain; at.number == 0 {
		return nil
	}
	return copyFile(s.dir.path(format.Rows.Segment(at.number)), rows.files[len(rows.files)-1], at.offset)
}

// rewriteRows replaces the links to the segments by a log that rebuilds the altered tables.
func (s *staging) rewriteRows(rows *view, altered rebuild) error {
	if err := s.dir.removeBefore(format.Rows, s.at[format.Rows].number+1); err != nil {
		return err
	}
	write := s.rows.write
	s.rows.chain = format.ChainAt(max(rows.snapshotLSN, 1))
	if err := write(format.NewPayload(format.Checkpoint, 0), true); err != nil { // a recovery needs the snapshot's LSN
		return err
	}
	open, err := rows.replay(altered.load, func(t *transaction) error {
		rest, err := altered.take(t)
		if err != nil {
			return err
		}
		return rest.encode(write)
	})
	if s.rescue != nil {
		s.rescue.sift(altered, s.catalog.schema)
		clear(open) // no commit follows
	}
	if err == nil {
		err = altered.result().encode(write)
	}
	for _, id := range slices.Sorted(maps.Keys(open)) {
		err = cmp.Or(err, open[id].encodeOpen(write))
	}
	return cmp.Or(err, s.rows.flush())
}

// seal completes the logs, and returns the Tail of the server that reads them.
func (s *staging) seal() (*Tail, error) {
	rows, err := s.rows.seal()
	if err != nil {
		return nil, err
	}
	catalog, err := s.catalog.seal()
	if err != nil {
		return nil, err
	}
	return newTail(s, [format.Logs]place{rows, catalog}), nil
}

// linkOrCopy copies a file only where it cannot have a second name, as on the disk to which a database is released.
func linkOrCopy(to, from string, size int64) error {
	if os.Link(from, to) == nil {
		return nil
	}
	file, err := os.Open(from)
	if err != nil {
		return err
	}
	defer file.Close()
	return copyFile(to, file, size)
}

// copyFile replaces a file by the first bytes of another.
func copyFile(to string, from io.ReaderAt, size int64) error {
	if err := remove(to); err != nil {
		return err
	}
	file, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.CopyN(file, io.NewSectionReader(from, 0, size), size)
	return errors.Join(err, file.Close())
}
