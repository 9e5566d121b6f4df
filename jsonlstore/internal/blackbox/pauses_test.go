//go:build go1.25

package blackbox

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/config"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/testkit"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// linuxFS gives the files of a simulated disk the further methods of real ones, and records some calls.
type linuxFS struct {
	*memfs.FS
	startErr error // of StartSync

	mu    sync.Mutex
	calls []string
}

type linuxFile struct {
	vfs.File
	fs   *linuxFS
	name string
}

func (l *linuxFS) note(call string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls = append(l.calls, call)
}

// take returns the calls since it was last called.
func (l *linuxFS) take() (calls []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	calls, l.calls = l.calls, nil
	return calls
}

func (l *linuxFS) Create(name string, perm fs.FileMode) (vfs.File, error) {
	return l.wrap(name)(l.FS.Create(name, perm))
}

func (l *linuxFS) Open(name string) (vfs.File, error) { return l.wrap(name)(l.FS.Open(name)) }

func (l *linuxFS) wrap(name string) func(vfs.File, error) (vfs.File, error) {
	return func(f vfs.File, err error) (vfs.File, error) {
		if err != nil {
			return nil, err
		}
		return &linuxFile{f, l, name}, nil
	}
}

func (l *linuxFS) Remove(name string) error { l.note("remove " + name); return l.FS.Remove(name) }

func (f *linuxFile) Close() error                 { f.fs.note("close " + f.name); return f.File.Close() }
func (f *linuxFile) Sync() error                  { f.fs.note("sync"); return f.File.Sync() }
func (f *linuxFile) HasName(string) (bool, error) { f.fs.note("check"); return true, nil }
func (f *linuxFile) StartSync(_, _ int64) error   { f.fs.note("start"); return f.fs.startErr }

// ReadAt accepts a read of nothing at the end, as a real file does.
func (f *linuxFile) ReadAt(p []byte, at int64) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	return f.File.ReadAt(p, at)
}

func openWithRoom(fs vfs.FS) (*Store, error) {
	return Open(memDir, onMem(fs), tune(func(o *config.Options) { o.Room = 128 << 10 }))
}

func pacedEntry(index uint64) *raft.Log {
	return &raft.Log{Index: index, Term: 1, Data: bytes.Repeat([]byte{'a'}, 15<<10)}
}

// pass lets virtual time pass, and the store finish what it does meanwhile.
func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func TestNameIsCheckedWhileTheDiskWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &linuxFS{FS: memfs.New()}
		s := mustOpen(t, memDir, onMem(disk))
		defer s.Close()
		disk.take()
		mustStore(t, s, someLogs(1, 1, 1))
		if got := disk.take(); !slices.Equal(got, []string{"start", "check", "sync"}) {
			t.Errorf("an append: %q", got)
		}
		disk.startErr = syscall.EIO
		if err := s.StoreLogs(someLogs(2, 2, 1)); !errors.Is(err, logstore.ErrFailed) {
			t.Errorf("after the disk has failed to write: %v", err)
		}
	})
}

func TestRoomIsWrittenInPauses(t *testing.T) {
	for pause, want := range map[time.Duration]int{2 * time.Millisecond: 1, 0: 4} {
		synctest.Test(t, func(t *testing.T) {
			disk := &linuxFS{FS: memfs.New()}
			s, err := openWithRoom(disk)
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			withoutRoom := 0
			for i := range uint64(30) {
				room := int64(len(disk.Files()[memLog])) - writtenLen(disk.FS)
				if room < int64(len(pacedEntry(0).Data)) {
					withoutRoom++
				} else if room > 129<<10 {
					t.Errorf("%d bytes of room", room)
				}
				mustStore(t, s, []*raft.Log{pacedEntry(i + 1)})
				pass(pause)
			}
			if withoutRoom != want {
				t.Errorf("with pauses of %s, %d appends find no room, want %d", pause, withoutRoom, want)
			}
		})
	}
}

// untilRoomIsDue appends until the store has tried to write room in a pause. It calls before ahead of the last append.
func untilRoomIsDue(t *testing.T, disk *linuxFS, before func()) (*Store, history) {
	t.Helper()
	s, err := openWithRoom(disk)
	if err != nil {
		t.Fatal(err)
	}
	h := history{acked: logstore.NewMemory()}
	const due = 6
	for i := uint64(1); i <= due; i++ {
		if i == due {
			before()
		}
		mustStoreIn(t, s, []*raft.Log{pacedEntry(i)})
		mustStoreIn(t, h.acked, []*raft.Log{pacedEntry(i)})
		pass(2 * time.Millisecond)
	}
	return s, h
}

// atRoom returns a hook with a verdict for the operation that comes so many after the first write of room.
func atRoom(after int, verdict memfs.Verdict) func(memfs.Op) memfs.Verdict {
	since := -1
	return func(op memfs.Op) memfs.Verdict {
		if since >= 0 || op.Kind == memfs.Write && op.Len == 64<<10 {
			since++
		}
		if since == after {
			return verdict
		}
		return memfs.Verdict{}
	}
}

func TestCrashWhileRoomIsWritten(t *testing.T) {
	testkit.Sequential(t)
	for after := range 2 { // in the write, in the sync
		synctest.Test(t, func(t *testing.T) {
			disk := &linuxFS{FS: memfs.New()}
			s, h := untilRoomIsDue(t, disk, func() { disk.Hook = atRoom(after, memfs.Verdict{Crash: true, Short: 5000}) })
			defer s.Close()
			if !disk.Crashed() {
				t.Fatal("the machine did not stop")
			}
			checkLosses(t, h, disk.FS, fmt.Sprint("operation ", after))
		})
	}
}

func TestErrorsWhileRoomIsWritten(t *testing.T) {
	for after, want := range []error{nil, logstore.ErrFailed} { // in the write, in the sync
		synctest.Test(t, func(t *testing.T) {
			disk := &linuxFS{FS: memfs.New()}
			s, _ := untilRoomIsDue(t, disk, func() { disk.Hook = atRoom(after, memfs.Verdict{Err: syscall.ENOSPC}) })
			defer s.Close()
			if err := s.StoreLog(pacedEntry(7)); !errors.Is(err, want) {
				t.Errorf("after an error in operation %d: %v, want %v", after, err, want)
			}
		})
	}
}

func TestDeletedPartsAreFreedAfterAllAreRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &linuxFS{FS: memfs.New()}
		s := mustOpen(t, memDir, inParts(disk, 1))
		defer s.Close()
		for i := range uint64(8) {
			mustStore(t, s, someLogs(i+1, i+1, 1))
		}
		disk.take()
		mustDelete(t, s, 1, 4)
		synctest.Wait()
		calls := slices.DeleteFunc(disk.take(), func(call string) bool { return !strings.Contains(call, " ") })
		const files = 8 // four parts with their index files
		closed := slices.IndexFunc(calls, func(call string) bool { return strings.HasPrefix(call, "close") })
		if len(calls) != 2*files || closed != files {
			t.Errorf("calls: %q", calls)
		}
	})
}
