package blackbox

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/go-hclog"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/config"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/logstore/storetest"
)

// onDiskInParts returns the option for a store on the real disk that seals a part after so many bytes.
func onDiskInParts(bytes int64) Option {
	return tune(func(o *config.Options) { o.Room, o.PartBytes, o.LoadedParts = testRoom, bytes, 2 })
}

func TestWindowsConformanceInParts(t *testing.T) {
	open := func(t testing.TB, dir string) logstore.Store { return mustOpen(t, dir, onDiskInParts(20_000)) }
	storetest.Run(t, func(t testing.TB) logstore.Store { return open(t, t.TempDir()) })
	storetest.RunPersistent(t, open)
}

// TestWindowsRefusesNoStep watches the log, because the store only warns if it cannot seal, trim or remove a part.
func TestWindowsRefusesNoStep(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, dir := range []string{"relative/with slashes", filepath.Join(t.TempDir(), "absolute é")} {
		var warnings strings.Builder
		s := mustOpen(t, dir, onDiskInParts(700), WithLogger(hclog.New(&hclog.LoggerOptions{Output: &warnings})))
		ref := logstore.NewMemory()
		for _, op := range script {
			if err := errors.Join(op.Do(s), op.Do(ref)); err != nil || storetest.Diff(ref, s) != "" {
				t.Fatalf("%s: %v %s", op.Name, err, storetest.Diff(ref, s))
			}
		}
		if r, err := Backup(t.Context(), dir, dir+" copy"); err != nil || !r.OK() || r.Last != 5 {
			t.Errorf("Backup: %+v, %v", r, err)
		}
		if err := s.Close(); err != nil || warnings.Len() > 0 {
			t.Fatalf("%v\n%s", err, &warnings)
		}
	}
}

func TestWindowsAppendsBesideAReader(t *testing.T) {
	for _, sharesDeletion := range []bool{false, true} {
		dir := t.TempDir()
		s := mustOpen(t, dir, onDiskInParts(1))
		var reader interface{ Close() error }
		var err error
		if path := filepath.Join(dir, LogFile); sharesDeletion {
			reader, err = vfs.OS{}.Open(path)
		} else {
			reader, err = os.Open(path)
		}
		if err != nil {
			t.Fatal(err)
		}
		appendBeside(t, s, reader.Close)
		if r, err := Verify(dir); errors.Join(err, s.Close()) != nil || !r.OK() || r.Entries != 6 || r.Sealed < 3 {
			t.Fatalf("Verify: %+v, %v", r, err)
		}
	}
}

func TestWindowsKeepsOthersOut(t *testing.T) {
	dir := t.TempDir()
	s := mustOpen(t, dir)
	defer s.Close()
	for _, name := range []string{LogFile, StateFile} {
		if path := filepath.Join(dir, name); os.Remove(path) == nil || os.Rename(path, path+".old") == nil {
			t.Errorf("%s has lost its name", name)
		}
	}
	_, openErr := Open(dir)
	_, sourceErr := OpenSource(dir)
	if !errors.Is(openErr, logstore.ErrInUse) || !errors.Is(sourceErr, logstore.ErrInUse) {
		t.Errorf("Open: %v; OpenSource: %v", openErr, sourceErr)
	}
}

// TestWindowsKilledProcess starts itself as a child that appends, seals and deletes until it is killed.
func TestWindowsKilledProcess(t *testing.T) {
	const variable = "JSONLSTORE_CHILD_DIR"
	if dir := os.Getenv(variable); dir != "" {
		s := mustOpen(t, dir, onDiskInParts(1))
		for i, _ := s.LastIndex(); storeOp(i+1, i+1, 10).Do(s) == nil && s.DeleteRange(0, i/2) == nil; i++ {
			fmt.Println(i + 1)
		}
		return
	}
	dir := t.TempDir()
	for round := range uint64(5) {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), variable+"="+dir)
		out, err := child.StdoutPipe()
		err = errors.Join(err, child.Start())
		var acked uint64
		for err == nil && acked < 5*(round+1) {
			_, err = fmt.Fscanln(out, &acked)
		}
		if err != nil {
			t.Fatal(err)
		}
		if _, err := Open(dir); !strings.Contains(fmt.Sprint(err), fmt.Sprint("in use by pid ", child.Process.Pid)) {
			t.Errorf("Open beside the child: %v", err)
		}
		_, _ = child.Process.Kill(), child.Wait()
		s := mustOpen(t, dir)
		if last, err := s.LastIndex(); errors.Join(err, s.Close()) != nil || last < acked {
			t.Fatalf("the log ends at %d, before %d: %v", last, acked, err)
		}
	}
}

func TestWindowsFullDisk(t *testing.T) {
	disk := os.Getenv("JSONLSTORE_SMALL_DISK")
	if disk == "" {
		t.Skip("JSONLSTORE_SMALL_DISK names no empty directory on a disk of a few mebibytes")
	}
	s := mustOpen(t, disk, onDiskInParts(256<<10))
	defer s.Close()
	var next uint64
	var err error
	for err == nil && next < 10_000 {
		next++
		err = storeOp(next, next, 30_000).Do(s)
	}
	if !errors.Is(err, syscall.ENOSPC) || errors.Is(err, logstore.ErrFailed) {
		t.Fatalf("entry %d: %v", next, err)
	}
	if err := errors.Join(s.SetVote(9999, []byte("1@a")), s.DeleteRange(1, next-2),
		storeOp(next, next, 30_000).Do(s)); err != nil {
		t.Fatal(err)
	}
}
