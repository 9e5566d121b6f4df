package leasefile

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"github.com/aiondb/aiondb-ha/internal/clock"
)

// A write to a mapped file on a read-only file system is a memory fault, and readers still see the last lease.
// The test forbids reads too, because the race detector cannot recover from a fault in its own atomic store.
func TestLeaseThatCannotBeEndedIsWaitedOut(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lease")
	w := create(t, path, time.Hour)
	page := open(t, path)
	w.Publish(3, clock.Boot()+200*time.Millisecond)
	memory := unsafe.Slice((*byte)(unsafe.Pointer(w.file.words)), pageBytes) //nolint:gosec // the mapping
	if err := errors.Join(w.Err(), syscall.Mprotect(memory, syscall.PROT_NONE)); err != nil {
		t.Fatal(err)
	}
	w.Publish(3, clock.Boot()+time.Hour)
	w.Publish(0, 0)
	if page.Check(3) == nil || !errors.Is(w.Err(), syscall.EIO) {
		t.Errorf("after the end of the lease, the page returns %v and the writer %v", page.Check(3), w.Err())
	}
}

func TestTruncatedFileEndsNoWriter(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lease")
	w := create(t, path, 10*time.Millisecond)
	if err := os.Truncate(path, 0); err != nil {
		t.Fatal(err)
	}
	await(t, "the writer notices", func() bool { return w.Err() != nil })
}
