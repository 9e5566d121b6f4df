package mirror

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/replog"
)

// A copy is the JSON text of a state, followed by its files in the order of their names.

// maxManifestBytes limits that text. An epoch takes about 30 bytes of it.
const maxManifestBytes = 64 << 20

// export reads open files, which a checkpoint may remove meanwhile.
type export struct {
	io.Reader
	files []*os.File
}

// Close implements io.Closer.
func (e *export) Close() (err error) {
	for _, file := range e.files {
		err = errors.Join(err, file.Close())
	}
	return err
}

// Export implements replog.Machine.
func (m *Mirror) Export() (io.ReadCloser, int64, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	manifest, err := json.Marshal(m.state)
	if err != nil {
		return nil, 0, err
	}
	e, parts, files := &export{}, []io.Reader{bytes.NewReader(manifest)}, m.state.files()
	for _, name := range slices.Sorted(maps.Keys(files)) {
		file, err := os.Open(m.files.path(name))
		if err != nil {
			return nil, 0, errors.Join(err, e.Close())
		}
		e.files, parts = append(e.files, file), append(parts, io.LimitReader(file, files[name].Size))
	}
	e.Reader = io.MultiReader(parts...)
	return e, int64(len(manifest)) + m.state.bytes(), nil
}

// Import implements replog.Machine.
func (m *Mirror) Import(from io.Reader) (replog.Copy, error) {
	staged := filepath.Join(m.dir, copyName)
	drop := func() { _ = os.RemoveAll(staged) } // the next Import or Load tries again
	drop()
	s, err := directory(staged).receive(from)
	if err != nil {
		drop()
		return replog.Copy{}, err
	}
	return replog.Copy{Lineage: slices.Clone(s.Lineage), Drop: drop, Install: func() error { return m.install(s) }}, nil
}

// receive stores a copy durably.
func (d directory) receive(from io.Reader) (s state, err error) {
	manifest := json.NewDecoder(io.LimitReader(from, maxManifestBytes))
	if err := manifest.Decode(&s); err != nil {
		return s, err
	}
	if err := errors.Join(s.checkFormat(), d.create()); err != nil {
		return s, err
	}
	from, files := io.MultiReader(manifest.Buffered(), from), s.files()
	for _, name := range slices.Sorted(maps.Keys(files)) {
		var got content
		err := durable.Create(d.path(name), func(w io.Writer) error {
			_, err := io.CopyN(io.MultiWriter(w, &got), from, files[name].Size)
			return err
		})
		if err != nil {
			return s, err
		}
		if got != files[name] {
			return s, fmt.Errorf("the primary's %s has a wrong checksum: switch over to another node", name)
		}
	}
	return s, d.save(s, s)
}

// install is the only place that gives up the files of a mirror. The copy is durable, and contains them.
func (m *Mirror) install(s state) error {
	m.saving.Lock()
	defer m.saving.Unlock()
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := cmp.Or(m.damaged, m.files.check(m.state, m.state)); err != nil {
		return err
	}
	if err := durable.Rename(string(m.files), filepath.Join(m.dir, replacedName)); err != nil {
		return err
	}
	if err := durable.Rename(filepath.Join(m.dir, copyName), string(m.files)); err != nil {
		return err
	}
	m.state, m.saved, m.writer = s.clone(), s, replog.Last(s.Lineage).Timeline
	m.generation++
	return m.settleCopy()
}

// settleCopy completes or undoes an installation.
func (m *Mirror) settleCopy() error {
	replaced := filepath.Join(m.dir, replacedName)
	if _, err := os.Stat(string(m.files)); errors.Is(err, fs.ErrNotExist) {
		if err := durable.Rename(replaced, string(m.files)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	} else if err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(replaced), os.RemoveAll(filepath.Join(m.dir, copyName)))
}
