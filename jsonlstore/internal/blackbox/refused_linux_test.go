package blackbox

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/config"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

func TestOpenRefusesFilesThatTheStickyBitProtects(t *testing.T) {
	dir := volume(t)
	chmodAll(t, dir, 0o777|fs.ModeSticky, 0o666)
	must(t, os.Chown(dir, 60003, sharedGroup))
	err := appendAs(60002, dir)
	if !errors.Is(err, fs.ErrPermission) || errors.Is(err, logstore.ErrFailed) ||
		!strings.Contains(err.Error(), "chmod -t") {
		t.Errorf("another user: %v", err)
	}
	// The owner of the files, root and the owner of the directory may replace them.
	must(t, appendAs(60001, dir), appendAs(0, dir), appendAs(60003, dir))
}

func expectNoFailedSync(t *testing.T, err error, says string) {
	t.Helper()
	if text := fmt.Sprint(err); !strings.Contains(text, says) || strings.Contains(text, "failed sync") ||
		strings.Contains(text, "replace this node") {
		t.Errorf("%v; want %q", err, says)
	}
}

func TestRefusedRenameIsNoFailedSync(t *testing.T) {
	disk := memfs.New()
	s := mustOpen(t, memDir, onMem(disk), tune(func(o *config.Options) { o.PartBytes = 1 }))
	defer s.Close()
	must(t, s.StoreLogs(span(1, 1, 1)), s.StoreLogs(span(2, 2, 1)))
	refusing := false
	disk.Hook = func(op memfs.Op) (v memfs.Verdict) {
		if refusing = refusing || op.Kind == memfs.Rename; refusing && (op.Kind == memfs.Rename || op.Kind == memfs.Remove) {
			v.Err = syscall.EPERM
		}
		return v
	}
	err := s.StoreLogs(span(3, 3, 1))
	expectNoFailedSync(t, err, "not permitted")
	if !errors.Is(err, logstore.ErrFailed) || !errors.Is(err, syscall.EPERM) {
		t.Errorf("%v wraps too little", err)
	}
}

func TestRenamedDirectoryIsNoFailedSync(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "raft")
	s := mustOpen(t, dir)
	must(t, s.StoreLogs(span(1, 1, 1)), os.Rename(dir, dir+"2"))
	expectNoFailedSync(t, s.StoreLogs(span(2, 2, 1)), "its new path")
	expectNoFailedSync(t, s.SetVote(2, []byte("a")), "its new path")
	must(t, s.Close())
	s = mustOpen(t, dir+"2")
	defer s.Close()
	must(t, s.StoreLogs(span(2, 2, 1)), os.RemoveAll(dir+"2"))
	if err := s.StoreLogs(span(3, 3, 1)); !strings.Contains(fmt.Sprint(err), "replace this node") {
		t.Errorf("after the directory was removed: %v", err)
	}
}
