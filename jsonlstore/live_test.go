package jsonlstore

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/logstore"
)

// editedStore is a store on disk whose files a test changes.
type editedStore struct {
	*Store
	t     *testing.T
	acked uint64            // the last entry, and the term
	old   map[string][]byte // the files, two entries ago
}

func needsReplaceableFiles(t *testing.T) {
	t.Helper()
	if runtime.GOOS == "windows" {
		t.Skip("Windows lets no other program rename or remove a file that the store writes")
	}
}

func newEditedStore(t *testing.T, partBytes int64) *editedStore {
	e := &editedStore{t: t, old: map[string][]byte{},
		Store: openOnDisk(t, filepath.Join(t.TempDir(), "s"), func(o *options) { o.Room, o.PartBytes = 1300, partBytes })}
	t.Cleanup(func() { _ = e.Close() })
	e.must(errors.Join(e.write(), e.write()))
	for _, name := range []string{LogFile, StateFile} {
		e.old[name] = e.text(name)
	}
	e.must(errors.Join(e.write(), e.write()))
	return e
}

func (e *editedStore) must(err error) {
	e.t.Helper()
	if err != nil {
		e.t.Fatal(err)
	}
}

func (e *editedStore) path(name string) string { return filepath.Join(e.dir, name) }

func (e *editedStore) text(name string) []byte {
	text, err := os.ReadFile(e.path(name))
	e.must(err)
	return text
}

func (e *editedStore) write() error {
	if err := e.StoreLog(&raft.Log{Index: e.acked + 1, Term: 1, Data: []byte("entry")}); err != nil {
		return err
	}
	e.acked++
	return e.SetUint64([]byte("CurrentTerm"), e.acked)
}

// save replaces a file with its old text, as most editors do.
func (e *editedStore) save(name string) error {
	return errors.Join(os.WriteFile(e.path("new"), e.old[name], 0o600), os.Rename(e.path("new"), e.path(name)))
}

// afterKill opens a copy of the directory, and reports whether it has all that was acknowledged.
func (e *editedStore) afterKill() (whole bool, err error) {
	dir := e.t.TempDir()
	e.mu.Lock()
	err = os.CopyFS(dir, os.DirFS(e.dir))
	e.mu.Unlock()
	e.must(err)
	s, err := Open(dir)
	if err != nil {
		return false, err
	}
	defer func() { e.must(s.Close()) }()
	for i := uint64(2); i <= e.acked; i++ {
		if s.GetLog(i, new(raft.Log)) != nil {
			return false, nil
		}
	}
	term, _ := s.GetUint64([]byte("CurrentTerm"))
	return term == e.acked, nil
}

func (e *editedStore) awaitPatrol() error {
	tick := time.NewTicker(patrolInterval / 10)
	defer tick.Stop()
	for range 2000 {
		if whole, _ := e.afterKill(); whole {
			return nil
		}
		<-tick.C
	}
	return errors.New("an idle store does not restore its files")
}

//test:long
func TestReplacedFilesAreRestored(t *testing.T) {
	needsReplaceableFiles(t)
	edits := map[string]func(*editedStore) error{
		"log saved":         func(e *editedStore) error { return e.save(LogFile) },
		"log removed":       func(e *editedStore) error { return os.Remove(e.path(LogFile)) },
		"log rotated":       func(e *editedStore) error { return os.Rename(e.path(LogFile), e.path(LogFile+".1")) },
		"state saved":       func(e *editedStore) error { return e.save(StateFile) },
		"state removed":     func(e *editedStore) error { return os.Remove(e.path(StateFile)) },
		"state overwritten": func(e *editedStore) error { return os.WriteFile(e.path(StateFile), make([]byte, 900), 0) },
	}
	steps := map[string]func(*editedStore) error{
		"write": (*editedStore).write, "close": (*editedStore).Close, "idle": (*editedStore).awaitPatrol,
		"delete": func(e *editedStore) error { return e.DeleteRange(1, 1) },
	}
	for name, edit := range edits {
		for then, step := range steps {
			t.Run(name+", "+then, func(t *testing.T) {
				t.Parallel()
				for _, size := range []int64{partBytes, 1} { // with 1, every append seals a part
					e := newEditedStore(t, size)
					e.must(edit(e))
					e.must(step(e))
					if whole, err := e.afterKill(); !whole {
						t.Errorf("parts of %d bytes: acknowledged data is missing: %v", size, err)
					}
				}
			})
		}
	}
}

// The mutant: a store that does not check its names loses entries without an error.
func TestWithoutChecksAReplacedLogLosesEntries(t *testing.T) {
	needsReplaceableFiles(t)
	e := newEditedStore(t, partBytes)
	for stopped := false; !stopped; {
		e.mu.Lock()
		if stopped = e.live.patrol.Stop(); stopped {
			e.live.patrol = nil
		}
		e.mu.Unlock()
	}
	e.must(errors.Join(e.save(LogFile), e.write()))
	if whole, err := e.afterKill(); whole || err != nil {
		t.Errorf("whole: %v, %v", whole, err)
	}
}

func TestTheEditorsVersionIsKept(t *testing.T) {
	needsReplaceableFiles(t)
	e := newEditedStore(t, partBytes)
	e.must(errors.Join(e.save(LogFile), e.write()))
	kept, _ := filepath.Glob(e.path(LogFile + replacedSuffix + "*"))
	if len(kept) != 1 || !bytes.Equal(e.text(filepath.Base(kept[0])), e.old[LogFile]) {
		t.Errorf("kept: %q", kept)
	}
}

func TestOverwrittenLogRefusesAppends(t *testing.T) {
	e := newEditedStore(t, partBytes)
	complete := e.text(LogFile)
	for name, text := range map[string][]byte{"older": e.old[LogFile], "empty": nil,
		"CRLF": bytes.ReplaceAll(complete, []byte("\n"), []byte("\r\n"))} {
		e.must(os.WriteFile(e.path(LogFile), text, 0))
		if e.write() == nil || e.Fault() == nil || !bytes.Equal(e.text(LogFile), text) {
			t.Fatalf("%s: the store writes to the file", name)
		}
		if whole, err := e.afterKill(); !whole && !errors.Is(err, logstore.ErrCorrupt) {
			t.Errorf("%s: the log opens without its last entries: %v", name, err)
		}
	}
	e.must(os.WriteFile(e.path(LogFile), complete, 0))
	e.must(errors.Join(e.write(), e.Fault()))
	if _, err := os.Stat(e.path(logfile.ExpectedName)); err == nil {
		t.Errorf("%s remains", logfile.ExpectedName)
	}
}

func TestMovedDirectoryRefusesAppends(t *testing.T) {
	needsReplaceableFiles(t)
	e := newEditedStore(t, partBytes)
	e.must(os.Rename(e.dir, e.dir+".old"))
	e.must(openOnDisk(t, e.dir).Close())
	if e.write() == nil || len(bytes.TrimSpace(e.text(LogFile))) > 0 {
		t.Fatal("the store acknowledges an entry, or writes to the directory of another")
	}
	e.must(errors.Join(os.RemoveAll(e.dir), os.Rename(e.dir+".old", e.dir), e.write()))
	if whole, err := e.afterKill(); !whole {
		t.Errorf("acknowledged data is missing: %v", err)
	}
}

func TestRemovedLockAndSealedPartReturn(t *testing.T) {
	needsReplaceableFiles(t)
	e := newEditedStore(t, 1)
	e.must(errors.Join(os.Remove(e.path(LockFile)), os.Remove(logfile.PartPath(e.dir, 2)), e.write()))
	if whole, err := e.afterKill(); !whole {
		t.Errorf("acknowledged data is missing: %v", err)
	}
	if _, err := Open(e.dir); !errors.Is(err, logstore.ErrInUse) {
		t.Errorf("a second store: %v", err)
	}
}

// BenchmarkFileChecks reports the median time of an append, as a ratio to one without the checks of the files.
func BenchmarkFileChecks(b *testing.B) {
	s := openOnDisk(b, b.TempDir())
	defer func() { _ = s.Close() }()
	s.live.patrol.Stop()
	patrols := [2]*time.Timer{nil, s.live.patrol}
	var took [2][]time.Duration
	for l := (&raft.Log{Index: 1, Term: 1, Data: make([]byte, 100)}); b.Loop(); l.Index++ {
		side := l.Index / 7 % 2
		s.live.patrol = patrols[side]
		start := time.Now()
		if err := s.StoreLog(l); err != nil {
			b.Fatal(err)
		}
		took[side] = append(took[side], time.Since(start))
	}
	if len(took[1]) > 0 {
		median := func(all []time.Duration) float64 { slices.Sort(all); return float64(all[len(all)/2]) }
		b.ReportMetric(median(took[1])/median(took[0]), "ratio")
		b.ReportMetric(median(took[1])-median(took[0]), "ns-more")
	}
}

func openOnDisk(t testing.TB, dir string, opts ...Option) *Store {
	t.Helper()
	s, err := Open(dir, opts...)
	if err != nil {
		t.Fatalf("Open: %v", err)
	}
	return s
}
