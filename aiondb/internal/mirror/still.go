package mirror

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/replog"
	"github.com/aiondb/aiondb-ha/protocol"
)

// peekAttempts bounds the attempts at a mirror that its node changes meanwhile.
const peekAttempts = 20

// ErrEmpty is the error for a mirror to which no server has written.
var ErrEmpty = errors.New("this node has no database yet")

// Still is a mirror at one moment: open files, which a node only appends to or unlinks, and the rounds after them.
// It includes rounds that are not known to be committed.
type Still struct {
	// End is the position of the last record.
	End protocol.Position

	dir      directory
	state    state
	files    map[string]*os.File
	log      replog.Reader
	settling bool // the manifest names a snapshot that is not in its place yet
}

// Peek returns the Still of the database in dir, whose node may run. It takes no lock and changes nothing.
func Peek(dir string) (s *Still, err error) {
	for range peekAttempts {
		s = &Still{dir: New(dir).files}
		if err = s.peek(dir); err == nil {
			return s, nil
		}
		s.Close()
		time.Sleep(pace.PollBusy)
	}
	return nil, err
}

func (s *Still) peek(dir string) (err error) {
	if s.state, err = s.dir.manifest(); err != nil {
		return err
	}
	s.files = map[string]*os.File{}
	if next, err := os.Open(filepath.Join(dir, snapshotName)); err == nil {
		if s.settling = s.dir.readFile(io.Discard, next, snapshotName, s.state.Snapshot) == nil; s.settling {
			s.files[format.Snapshot] = next
		} else {
			next.Close()
		}
	}
	if err := cmp.Or(s.open(), s.checkManifest()); err != nil {
		return err
	}
	saved := replog.Last(s.state.Lineage)
	if s.log, s.End, err = replog.Peek(dir, saved); err != nil || s.End != saved {
		return err
	}
	return s.checkManifest() // a copy empties the log
}

// open opens the files of the state that are not open yet.
func (s *Still) open() error {
	for name := range s.state.files() {
		if s.files[name] != nil {
			continue
		}
		file, err := os.Open(s.dir.path(name))
		if errors.Is(err, fs.ErrNotExist) {
			return s.dir.changed(name, "is missing")
		} else if err != nil {
			return err
		}
		s.files[name] = file
	}
	return nil
}

// checkManifest fails if the node has saved another state.
func (s *Still) checkManifest() error {
	now, err := s.dir.manifest()
	if err == nil && !reflect.DeepEqual(now, s.state) {
		return errors.New("the node replaces its files faster than they can be opened: try again")
	}
	return err
}

// Close closes the files.
func (s *Still) Close() {
	for _, file := range s.files {
		file.Close()
	}
}

// Bytes returns the size of the files.
func (s *Still) Bytes() int64 { return s.state.bytes() }

// Verify makes the checks of Mirror.Load, and changes nothing. It writes what it reads to watch. Files and bytes
// that the Still does not know count as damage only if the node has not written meanwhile.
func (s *Still) Verify(watch io.Writer) error {
	for _, name := range slices.Sorted(maps.Keys(s.files)) {
		if err := s.dir.readFile(watch, s.files[name], name, s.state.files()[name]); err != nil {
			return err
		}
	}
	most := s.state.clone()
	if err := most.replay(s.log, s.dir.compare); err != nil {
		return err
	}
	unexplained := s.dir.check(s.state, most)
	if unexplained == nil || s.settling {
		return nil
	}
	now, err := Peek(filepath.Dir(string(s.dir)))
	if err != nil {
		return err
	}
	if now.Close(); now.End != s.End || !reflect.DeepEqual(now.state, s.state) {
		return nil
	}
	return unexplained
}

// WritePlain writes a data directory for a lone server to the new directory to, durably. Its catalog log has only
// the last value of each sequence. It also writes the Bytes that it copies to watch. rescue may be nil.
func (s *Still) WritePlain(to string, rescue *Rescue, watch io.Writer) (_ Login, err error) {
	whole := New(to)
	defer func() { err = errors.Join(err, os.RemoveAll(string(whole.files))) }()
	if whole.state, err = s.writeWhole(whole.files, watch); err != nil {
		return Login{}, err
	}
	if whole.state.Storage.Size == 0 {
		return Login{}, ErrEmpty
	}
	if _, err := whole.StageWith(to, rescue); err != nil {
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
func (s *Still) writeWhole(d directory, watch io.Writer) (state, error) {
	whole := s.state.clone()
	if err := d.create(); err != nil {
		return whole, err
	}
	for name, c := range whole.files() {
		err := durable.Create(d.path(name), func(w io.Writer) error {
			return s.dir.readFile(io.MultiWriter(w, watch), s.files[name], name, c)
		})
		if err != nil {
			return whole, err
		}
	}
	err := whole.replay(s.log, d.append)
	return whole, err
}
