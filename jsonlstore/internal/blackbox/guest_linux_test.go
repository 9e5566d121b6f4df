package blackbox

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/config"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

const sharedGroup = 60000

// appendAs opens a store with the file permissions of a user, and appends enough to seal parts.
func appendAs(user int, dir string) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		unix.Setfsgid(sharedGroup)
		unix.Setfsuid(user)
		done <- func() error {
			s, err := Open(dir, tune(func(o *config.Options) { o.PartBytes, o.Room = 1, testRoom }))
			if err != nil {
				return err
			}
			last, _ := s.LastIndex()
			return errors.Join(s.StoreLogs(span(last+1, last+1, 1)), s.StoreLogs(span(last+2, last+2, 1)),
				s.Set([]byte("grows"), make([]byte, 600*last)), s.Close())
		}()
	}()
	return <-done
}

// volume returns a directory with the store of user 60001.
func volume(t *testing.T) string {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can act as other users")
	}
	dir := t.TempDir()
	must(t, os.Chmod(filepath.Dir(dir), 0o711), os.Chmod(dir, 0o700), os.Chown(dir, 60001, sharedGroup))
	must(t, appendAs(60001, dir))
	return dir
}

func chmodAll(t *testing.T, dir string, dirMode, fileMode fs.FileMode) {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, "*"))
	must(t, err, os.Chmod(dir, dirMode))
	for _, name := range names {
		must(t, os.Chmod(name, fileMode))
	}
}

func TestUsersOfAGroupTakeTurns(t *testing.T) {
	dir := volume(t)
	if err := appendAs(60002, dir); !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), "permission to") {
		t.Errorf("without access: %v", err)
	}
	chmodAll(t, dir, 0o770, 0o660)
	for _, user := range []int{60002, 60002, 60003, 60001, 0, 60002} {
		if err := appendAs(user, dir); err != nil {
			t.Fatalf("user %d: %v", user, err)
		}
	}
}

func TestRootLeavesTheFilesToTheirOwner(t *testing.T) {
	dir := volume(t)
	must(t, appendAs(0, dir), appendAs(60001, dir))
}

func TestFilesOfAPrivateDirectoryStayPrivate(t *testing.T) {
	dir := volume(t)
	chmodAll(t, dir, 0o755, 0o666)
	must(t, appendAs(60001, dir))
	if info, err := os.Stat(filepath.Join(dir, LogFile)); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%s: %v, %v", LogFile, info.Mode(), err)
	}
}

// smallDisk mounts a file system, and returns a function that fills it except for some blocks.
func smallDisk(t *testing.T) (dir string, fill func(freeBlocks int)) {
	t.Helper()
	mount := t.TempDir()
	if err := unix.Mount("tmpfs", mount, "tmpfs", 0, "size=2m"); err != nil {
		t.Skipf("cannot mount a tmpfs (root is required): %v", err)
	}
	t.Cleanup(func() { unix.Unmount(mount, unix.MNT_DETACH) })
	return filepath.Join(mount, "raft"), func(freeBlocks int) {
		ballast := filepath.Join(mount, "ballast")
		if err := os.WriteFile(ballast, make([]byte, 2<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("filling the disk: %v", err)
		}
		info, err := os.Stat(ballast)
		must(t, err)
		must(t, os.Truncate(ballast, info.Size()-int64(freeBlocks*os.Getpagesize())))
	}
}

// Raft panics if it cannot store a term, so a store that opens must be able to.
func TestTermFitsAfterAStartOnAFullDisk(t *testing.T) {
	for _, kind := range []string{"with room", "without room", "foreign state"} {
		for free := range 4 {
			t.Run(fmt.Sprint(kind, ", free blocks: ", free), func(t *testing.T) {
				dir, fill := smallDisk(t)
				s := mustOpen(t, dir)
				must(t, s.StoreLogs(span(1, 3, 1)))
				if kind == "without room" {
					must(t, s.DeleteRange(3, 3))
				}
				must(t, s.Close())
				if kind == "foreign state" {
					text := `{"current_term":1,"voted_for":null,"commit_index":0}`
					must(t, os.WriteFile(filepath.Join(dir, StateFile), []byte(text), 0o600))
				}
				fill(free)
				s, err := Open(dir)
				if kind == "without room" && free < 2 {
					if !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), "free some space") {
						t.Fatalf("Open: %v", err)
					}
					return
				}
				must(t, err)
				defer s.Close()
				for term := uint64(2); term < 5; term++ {
					fill(0)
					must(t, s.SetVote(term, []byte("a")))
				}
			})
		}
	}
}

func TestTermFitsAfterAValueThatDidNot(t *testing.T) {
	dir, fill := smallDisk(t)
	s := mustOpen(t, dir)
	defer s.Close()
	fill(0)
	if err := s.Set([]byte("large"), make([]byte, 100<<10)); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("Set: %v", err)
	}
	fill(0)
	must(t, s.SetUint64([]byte(logstore.KeyCurrentTerm), 2))
}

func TestOpenNamesTheCauseAndAdvisesNoNewDirectory(t *testing.T) {
	for _, c := range []struct {
		kind memfs.Kind
		err  error
		says string
	}{
		{memfs.SyncDir, vfs.OS{}.SyncDir("/proc"), "cannot sync a directory"},
		{memfs.SyncDir, errors.ErrUnsupported, "with all its files"},
		{memfs.Create, syscall.EDQUOT, "free some space"},
		{memfs.Create, syscall.EROFS, "mount"},
		{memfs.Sync, syscall.EIO, "the disk"},
	} {
		disk := memfs.New()
		must(t, mustOpen(t, memDir, onMem(disk)).Close())
		disk.Hook = func(op memfs.Op) (v memfs.Verdict) {
			if op.Kind == c.kind {
				v.Err = c.err
			}
			return v
		}
		_, err := Open(memDir, onMem(disk))
		if text := fmt.Sprint(err); !strings.Contains(text, c.says) || strings.Contains(text, "permission") ||
			strings.Contains(text, "another directory") {
			t.Errorf("%v: %v; want %q", c.err, err, c.says)
		}
	}
}
