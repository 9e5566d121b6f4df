package blackbox

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
)

func TestReadersRejectAnEmptyName(t *testing.T) {
	t.Chdir(t.TempDir())
	s := mustOpen(t, ".")
	if err := errors.Join(storeOp(1, 3, 1).Do(s), s.DeleteRange(1, 1), s.Close()); err != nil {
		t.Fatal(err)
	}
	var errs [6]error
	_, errs[0] = Verify("")
	_, errs[1] = Stat("")
	_, errs[2] = PlanRepair("", RepairOptions{})
	_, errs[3] = Repair("", RepairOptions{})
	for _, err := range Cat("") {
		errs[4] = err
	}
	for _, err := range Tail(t.Context(), "", TailOptions{}) {
		errs[5] = err
	}
	for i, err := range errs {
		if err == nil || !strings.Contains(err.Error(), "directory is empty") {
			t.Errorf("call %d: %v", i, err)
		}
	}
}

func TestSourceWithoutALockReturnsNoOtherEntry(t *testing.T) {
	dir := t.TempDir()
	s := mustOpen(t, dir)
	if err := errors.Join(storeOp(1, 3, 1).Do(s), s.Close(), os.Remove(filepath.Join(dir, LockFile))); err != nil {
		t.Fatal(err)
	}
	src, err := OpenSource(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer src.Close()
	s = mustOpen(t, dir)
	if err := errors.Join(s.DeleteRange(1, 1), s.DeleteRange(3, 3), s.Close()); err != nil {
		t.Fatal(err)
	}
	for _, index := range []uint64{1, 3} {
		var l raft.Log
		if err := src.GetLog(index, &l); !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("GetLog(%d) returns entry %d, %v", index, l.Index, err)
		}
	}
}
