package mirror

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/replog"
)

// ErrChanged is wrapped by errors about files that something else than the mirror has written.
var ErrChanged = errors.New("changed outside the cluster")

// directory is the path of a directory with the layout of a server's data directory.
type directory string

func (d directory) path(name string) string { return filepath.Join(string(d), name) }

func (d directory) create() error {
	return errors.Join(durable.MkdirAll(d.path(format.Rows.Dir())), durable.MkdirAll(d.path(format.Catalog.Dir())))
}

func (d directory) manifest() (s state, err error) {
	if err := durable.ReadJSON(d.path(ManifestName), &s); err != nil {
		return s, err
	}
	return s, s.checkFormat()
}

// sync makes the files of s durable, given that those of before are.
func (d directory) sync(s, before state) error {
	synced := before.files()
	for name, c := range s.files() {
		if synced[name] != c {
			if err := durable.Sync(d.path(name)); err != nil {
				return err
			}
		}
	}
	return errors.Join(durable.Sync(d.path(format.Rows.Dir())), durable.Sync(d.path(format.Catalog.Dir())),
		durable.Sync(string(d)))
}

// save syncs the files and then writes the manifest.
func (d directory) save(s, before state) error {
	if err := d.sync(s, before); err != nil {
		return err
	}
	return durable.ReplaceJSON(d.path(ManifestName), s)
}

func (d directory) changed(name, how string) error {
	return fmt.Errorf("the files of the database were damaged, or %w: %s %s. They are kept. Only if `aiondb-ha "+
		"status` shows another node as primary: stop this node, move %s away, and start it to get a copy",
		ErrChanged, d.path(name), how, filepath.Dir(string(d)))
}

// append is the sink that writes.
func (d directory) append(name string, at int64, data []byte) error {
	file, err := os.OpenFile(d.path(name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	size, err := file.Seek(0, io.SeekEnd)
	switch {
	case err != nil:
	case size != at:
		err = d.changed(name, fmt.Sprintf("has %d bytes instead of %d", size, at))
	default:
		_, err = file.Write(data)
	}
	return errors.Join(err, file.Close())
}

// compare is the sink that checks appends which were not synced. A power failure may have lost or zeroed them.
func (d directory) compare(name string, at int64, data []byte) error {
	file, err := os.Open(d.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer file.Close()
	found := make([]byte, len(data))
	if _, err := file.ReadAt(found, at); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	for i, b := range found {
		if b != data[i] && b != 0 {
			return d.changed(name, fmt.Sprintf("differs at byte %d", at+int64(i)))
		}
	}
	return nil
}

// sizes returns the size of every file but the manifest, by name.
func (d directory) sizes() (map[string]int64, error) {
	sizes := map[string]int64{}
	err := fs.WalkDir(os.DirFS(string(d)), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || strings.TrimSuffix(name, durable.TempSuffix) == ManifestName {
			return err
		}
		info, err := e.Info()
		if err == nil {
			sizes[name] = info.Size()
		}
		return err
	})
	if errors.Is(err, fs.ErrNotExist) {
		err = d.changed("", "is missing")
	}
	return sizes, err
}

// check accepts files that are at least those of one state, and at most those of a later one.
func (d directory) check(least, most state) error {
	sizes, err := d.sizes()
	if err != nil {
		return err
	}
	for name, c := range least.files() {
		if sizes[name] < c.Size {
			return d.changed(name, fmt.Sprintf("is missing or has less than %d bytes", c.Size))
		}
	}
	limits := most.files()
	for _, name := range slices.Sorted(maps.Keys(sizes)) {
		if c, known := limits[name]; !known {
			return d.changed(name, "is not a file of the cluster")
		} else if sizes[name] > c.Size {
			return d.changed(name, fmt.Sprintf("has %d bytes instead of %d", sizes[name], c.Size))
		}
	}
	return nil
}

// read writes the described bytes of a file to w. It fails afterwards if they are other bytes.
func (d directory) read(w io.Writer, name string, want content) error {
	file, err := os.Open(d.path(name))
	if err != nil {
		return err
	}
	defer file.Close()
	return d.readFile(w, file, name, want)
}

// readFile is read for an open file.
func (d directory) readFile(w io.Writer, file io.ReaderAt, name string, want content) error {
	var got content
	if _, err := io.Copy(io.MultiWriter(w, &got), io.NewSectionReader(file, 0, want.Size)); err != nil {
		return err
	}
	if got != want {
		return d.changed(name, "has a wrong checksum")
	}
	return nil
}

// verify proves that every byte is either covered by the manifest or can be written again from the log.
func (d directory) verify(saved state, log replog.Reader) error {
	most := saved.clone()
	if err := most.replay(log, d.compare); err != nil {
		return err
	}
	if err := d.check(saved, most); err != nil {
		return err
	}
	for name, c := range saved.files() {
		if err := d.read(io.Discard, name, c); err != nil {
			return err
		}
	}
	return nil
}

// trim undoes the appends after s. The caller knows that the replicated log has them.
func (d directory) trim(s state) error {
	var errs []error
	if s.Storage.Size == 0 {
		errs = append(errs, remove(d.path(format.Storage)))
	}
	for l := range format.Logs {
		last := s.last(l)
		numbers, err := l.Segments(string(d))
		errs = append(errs, err)
		for _, n := range numbers {
			if path := d.path(l.Segment(n)); n == last.Number {
				errs = append(errs, os.Truncate(path, last.Size))
			} else if n > last.Number {
				errs = append(errs, remove(path))
			}
		}
	}
	return errors.Join(errs...)
}

// removeBefore removes the segments of a log with lower numbers than first.
func (d directory) removeBefore(l format.Log, first uint64) error {
	numbers, err := l.Segments(string(d))
	for _, n := range numbers {
		if n < first && err == nil {
			err = remove(d.path(l.Segment(n)))
		}
	}
	return err
}

// remove removes a file if it exists.
func remove(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
