package health

import (
	"encoding/binary"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestFullDirectory(t *testing.T) {
	data := t.TempDir()
	wal, tablespace := filepath.Join(data, "pg_wal"), filepath.Join(data, "pg_tblspc", "16400")
	if err := os.MkdirAll(tablespace, 0o700); err != nil {
		t.Fatal(err)
	}
	noBytes := syscall.Statfs_t{Bsize: 4096, Blocks: 1000, Bfree: 500, Bavail: 3}
	for name, c := range map[string]struct {
		dir  string
		fs   syscall.Statfs_t
		want string
	}{
		"room everywhere":         {},
		"the data":                {data, noBytes, data},
		"the WAL":                 {wal, noBytes, wal},
		"a tablespace":            {tablespace, noBytes, tablespace},
		"no inodes":               {data, syscall.Statfs_t{Bsize: 4096, Blocks: 1000, Bavail: 900, Files: 10}, data},
		"a file system of size 0": {data, syscall.Statfs_t{}, ""},
	} {
		got := fullDirectory(data, func(dir string, fs *syscall.Statfs_t) error {
			if *fs = (syscall.Statfs_t{Bsize: 4096, Blocks: 1000, Bavail: 900}); dir == c.dir {
				*fs = c.fs
			}
			return nil
		})
		if got != c.want {
			t.Errorf("%s: %q is full, want %q", name, got, c.want)
		}
	}
}

func TestFullVolumeOfTheWAL(t *testing.T) {
	s := &process.Server{Home: &process.Home{Dir: t.TempDir()}}
	wal := s.DataPath("pg_wal")
	if err := os.MkdirAll(wal, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := exec.Command("mount", "-t", "tmpfs", "-o", "size=512k", "tmpfs", wal).Run(); err != nil {
		t.Skip("a small file system takes Linux and root")
	}
	defer exec.Command("umount", wal).Run()
	m := &Monitor{Server: s}
	if m.CheckRoom(t.Context()); m.full.Look() != wal {
		t.Errorf("%q is full, want %s", m.full.Look(), wal)
	}
}

func TestNoRoomForAWALFileCountsOnlyIfStreamsFail(t *testing.T) {
	data, head := t.TempDir(), make([]byte, 40)
	binary.NativeEndian.PutUint32(head[32:], 64<<20) // the size of a file
	binary.NativeEndian.PutUint32(head[36:], 8192)   // and of a page
	if err := errors.Join(os.Mkdir(data+"/pg_wal", 0o700),
		os.WriteFile(data+"/pg_wal/000000010000000000000001", head, 0o600)); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		stream decide.Progress
		freeMB uint64
		want   bool
	}{
		"streams fail":        {decide.Progress{Fruitless: 1}, 63, true},
		"for another reason":  {decide.Progress{Fruitless: 1}, 70, false},
		"it recycles files":   {decide.Progress{Fruitless: 1, Working: true}, 3, false},
		"the primary is gone": {decide.Progress{}, 3, false},
	} {
		if Starved(data, c.stream, func(_ string, fs *syscall.Statfs_t) error {
			*fs = syscall.Statfs_t{Bsize: 1 << 20, Blocks: 600, Bavail: c.freeMB}
			return nil
		}) != c.want {
			t.Errorf("%s: want %t", name, c.want)
		}
	}
}

func TestFlushWatch(t *testing.T) {
	const limit = samplesPerLook * maxHungLooks
	for name, c := range map[string]struct {
		flushed func(sample int) protocol.LSN
		writing func(sample int) bool
		hangs   bool
	}{
		"idle":                    {func(int) protocol.LSN { return 7 }, func(int) bool { return false }, false},
		"a write that never ends": {func(int) protocol.LSN { return 7 }, func(int) bool { return true }, true},
		"a slow disk": {func(i int) protocol.LSN { return protocol.LSN(1 + i/limit) }, func(int) bool { return true },
			false},
		"writes that need no sync": {func(int) protocol.LSN { return 7 }, func(i int) bool { return i%limit != 0 }, false},
	} {
		var w flushWatch
		hung := false
		for i := range 10 * limit {
			w.observe(c.flushed(i), func() bool { return c.writing(i) })
			hung = hung || w.hangs()
		}
		if hung != c.hangs {
			t.Errorf("%s: it hangs: %v", name, hung)
		}
	}
}

func TestPortWatch(t *testing.T) {
	var w PortWatch
	lost := errors.New("no answer")
	for i, step := range []struct {
		address string
		err     error
		closed  bool
	}{
		{"a", lost, false}, {"a", lost, false}, {"a", lost, false}, // it was never open
		{"a", nil, false}, {"a", lost, false}, {"a", nil, false}, {"a", lost, false}, {"a", lost, true},
		{"b", lost, false}, {"b", lost, false}, {"a", lost, false}, {"a", lost, true}, {"a", nil, false},
	} {
		if got := w.observe(step.address, step.err); got != step.closed {
			t.Errorf("step %d: closed is %v", i, got)
		}
	}
}
