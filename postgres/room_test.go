package postgres

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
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
	s := &server{cfg: Config{Dir: t.TempDir()}}
	wal := s.dataPath("pg_wal")
	check(t, os.MkdirAll(wal, 0o700))
	if err := exec.Command("mount", "-t", "tmpfs", "-o", "size=512k", "tmpfs", wal).Run(); err != nil {
		t.Skip("a small file system takes Linux and root")
	}
	defer exec.Command("umount", wal).Run()
	m := &monitor{db: &DB{server: s}}
	if m.checkRoom(t.Context()); m.full != wal {
		t.Errorf("%q is full, want %s", m.full, wal)
	}
}
