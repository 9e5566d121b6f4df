package mirror

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// notADatabase replaces the file format.Storage of a server that runs, so that no other starts beside it.
const notADatabase = "This is a working directory of aiondb-ha, and holds no database. See `aiondb-ha help release`.\n"

// Stage makes dir the data directory for a server, and returns the Tail of that server. No round may be applied
// until the server has started. The time does not depend on the size of the files.
//
// Stage removes the logs of an earlier server in dir. What the mirror lacks of them was never acknowledged.
func (m *Mirror) Stage(dir string) (*Tail, error) {
	d := directory(dir)
	if err := Unstage(dir); err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.link(d, m.state); err != nil {
		return nil, err
	}
	t := &Tail{mirror: m, source: source{dir: d}}
	for l := range format.Logs {
		last := m.state.last(l).Number
		t.shipped.logs[l] = place{number: last + 1, offset: format.HeaderBytes}
		if last == 0 {
			continue
		}
		// A server writes only to its last segment.
		if err := m.copyStart(l.Segment(last), d.path(l.Segment(last+1)), format.HeaderBytes); err != nil {
			return nil, err
		}
	}
	return t, nil
}

// Unstage removes the logs of a server that has ended. Its other files stay, such as its audit log.
func Unstage(dir string) error {
	d := directory(dir)
	return errors.Join(os.RemoveAll(d.path(format.Rows.Dir())), os.RemoveAll(d.path(format.Catalog.Dir())))
}

// link gives the files of s second names in d. The caller holds mu.
func (m *Mirror) link(d directory, s state) error {
	err := errors.Join(m.files.check(m.state, m.state), remove(d.path(format.Storage)),
		remove(d.path(format.Storage+".tmp")), os.MkdirAll(string(d), 0o700))
	for name := range s.files() {
		if err == nil {
			err = errors.Join(os.MkdirAll(filepath.Dir(d.path(name)), 0o700), os.Link(m.files.path(name), d.path(name)))
		}
	}
	return err
}

// copyStart writes the first bytes of one of the mirror's files to a new file.
func (m *Mirror) copyStart(name, to string, size int64) error {
	from, err := os.Open(m.files.path(name))
	if err != nil {
		return err
	}
	defer from.Close()
	if err := errors.Join(remove(to), os.MkdirAll(filepath.Dir(to), 0o700)); err != nil {
		return err
	}
	file, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.CopyN(file, from, size)
	return errors.Join(err, file.Close())
}

// Attach begins to read the logs of a server that has finished its recovery. The server needs the linked files no
// longer, so Attach removes their names.
func (t *Tail) Attach() (err error) {
	if t.storage, err = format.ReadStorage(string(t.dir)); err != nil {
		return err
	}
	for l := range format.Logs {
		if _, err := t.open(l, t.shipped.logs[l].number); err != nil {
			return err
		}
		if err := t.dir.removeBefore(l, t.shipped.logs[l].number); err != nil {
			return err
		}
	}
	if err := errors.Join(remove(t.dir.path(format.Snapshot)), remove(t.dir.path(format.Storage))); err != nil {
		return err
	}
	return os.WriteFile(t.dir.path(format.Storage), []byte(notADatabase), 0o600)
}
