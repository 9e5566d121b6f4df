package mirror

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/replog"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Adopt creates a database in the new directory dir from the data directory of a stopped server, which it only
// reads. The database is at LSN 1 of timeline 0. Equal directories result in the same identity.
func Adopt(dir, from string) error {
	files, s := New(dir).files, state{Format: manifestFormat, Lineage: protocol.Lineage{{End: 1}}}
	storage, err := format.ReadStorage(from)
	if err = cmp.Or(err, files.create()); err != nil {
		return err
	}
	first := [format.Logs]uint64{1, 1}
	snapshot, lsn, err := copySnapshot(files.path(format.Snapshot), filepath.Join(from, format.Snapshot), 0)
	if err == nil {
		s.Snapshot, first[format.Rows] = snapshot, lsn
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	identity := sha256.New()
	fmt.Fprintln(identity, s.Snapshot.Size, s.Snapshot.CRC32)
	r := round{out: func(change []byte) error {
		identity.Write(change)
		p, err := parsePart(change)
		return cmp.Or(err, s.addPart(p, files.append))
	}}
	r.add(pieceStorage, 0, storage)
	for l := range format.Logs {
		if err := adoptLog(&r, directory(from), l, first[l]); err != nil {
			return err
		}
	}
	if err := r.finish(); err != nil {
		return err
	}
	if err := files.save(s, state{}); err != nil {
		return err
	}
	return replog.WriteIdentity(dir, hex.EncodeToString(identity.Sum(nil)[:16]))
}

// adoptLog adds the records of a log from an LSN on. Like a server, it leaves out an incomplete last one.
func adoptLog(to *round, from directory, l format.Log, first uint64) error {
	numbers, err := l.Segments(string(from))
	if err != nil || len(numbers) == 0 {
		return cmp.Or(err, fmt.Errorf("%s has no log segment", from.path(l.Dir())))
	}
	last := numbers[len(numbers)-1]
	info, err := os.Stat(from.path(l.Segment(last)))
	if err != nil {
		return err
	}
	logs, found := source{dir: from}, false
	defer logs.Close()
	gap := fmt.Errorf("the log in %s lacks LSN %d, with which a recovery begins", from.path(l.Dir()), first)
	err = logs.read(l, &place{number: numbers[0], offset: format.HeaderBytes}, end{last, info.Size()},
		func(mode byte, r format.Record) error {
			switch found = found || r.LSN() == first; {
			case found:
				return to.record(l, mode, r, false)
			case r.LSN() > first:
				return gap
			}
			return nil
		})
	if err == nil && !found && first > 1 {
		return gap
	}
	return err
}

// WritePlain writes a data directory for a lone server to the new directory to, durably. It has every whole round
// of the log, because a stopped node does not know which of the last ones were acknowledged. Its catalog log has only
// the last value of each sequence.
func (m *Mirror) WritePlain(to string) (_ Login, err error) {
	whole := New(to)
	defer func() { err = errors.Join(err, os.RemoveAll(string(whole.files))) }()
	if whole.state, err = m.writeWhole(whole.files); err != nil {
		return Login{}, err
	}
	if whole.state.Storage.Size == 0 {
		return Login{}, errors.New("this node has no database yet")
	}
	if _, err := whole.Stage(to); err != nil {
		return Login{}, err
	}
	return whole.state.Login, filepath.WalkDir(to, func(path string, _ fs.DirEntry, err error) error {
		if path == string(whole.files) {
			return fs.SkipDir
		}
		return cmp.Or(err, durable.Sync(path))
	})
}

// writeWhole copies the files to d, and adds the rounds that only the replicated log has.
func (m *Mirror) writeWhole(d directory) (state, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.state.clone()
	if err := d.create(); err != nil {
		return s, err
	}
	for name, c := range s.files() {
		if err := durable.Create(d.path(name), func(w io.Writer) error { return m.files.read(w, name, c) }); err != nil {
			return s, err
		}
	}
	err := s.replay(m.log, d.append)
	return s, err
}
