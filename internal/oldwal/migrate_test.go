package oldwal

import (
	"bytes"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// written is a log of the release 3d6cfda, which flushed each of its records alone.
//
//go:embed testdata/wal.log
var written []byte

// entries has the epoch and the change of each record in written.
var entries = []string{`2 `, `2 {"put":"a","value":"1"}`, `2 {"put":"é\"","value":"<x>\n"}`,
	`2 {"put":"bin","value_base64":"//4="}`, `3 `, `3 {"put":"empty","value":""}`, `3 {"delete":"a"}`}

const lastRecordBytes = minRecordBytes + len("a")

var quiet = hclog.NewNullLogger()

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func dirWith(t *testing.T, file []byte) string {
	dir := t.TempDir()
	check(t, os.WriteFile(filepath.Join(dir, logName), file, 0o600))
	return dir
}

func migrated(t *testing.T, dir string) (all []string) {
	t.Helper()
	check(t, Migrate(dir, quiet))
	store, err := jsonlstore.Open(dir)
	check(t, err)
	defer store.Close()
	for l := new(raft.Log); store.GetLog(uint64(len(all)+1), l) == nil; {
		all = append(all, fmt.Sprintf("%d %s", l.Term, l.Data))
	}
	return all
}

// A copy of the directory after a step is what a kill leaves there. Crashes within a write are the store's.
func TestKillAfterEveryStep(t *testing.T) {
	dir := dirWith(t, written)
	var images []string
	check(t, migration{dir: dir, logger: quiet, stepDone: func() {
		image := t.TempDir()
		check(t, os.CopyFS(image, os.DirFS(dir)))
		images = append(images, image)
	}}.run())
	if len(images) != len(entries)+4 {
		t.Errorf("%d steps, want two opens, each record, the bar and the rename", len(images))
	}
	for step, image := range append(images, dir) {
		if got := migrated(t, image); !slices.Equal(got, entries) {
			t.Errorf("after step %d: %q", step, got)
		}
		if kept, err := os.ReadFile(filepath.Join(image, keptName)); !bytes.Equal(kept, written) {
			t.Errorf("after step %d the old file is not kept: %v", step, err)
		}
	}
}

func TestTornTailIsLeftOut(t *testing.T) {
	for records, file := range map[int][]byte{
		0: written[:headerBytes+9], 6: written[:len(written)-1], 7: slices.Concat(written, make([]byte, 4096)),
	} {
		dir := dirWith(t, file)
		if end, err := End(dir); err != nil || int(end.LSN) != records {
			t.Errorf("ends at %v (%v), want %d", end, err, records)
		}
		if got := migrated(t, dir); !slices.Equal(got, entries[:records]) {
			t.Errorf("got %q, want %d records", got, records)
		}
	}
}

func TestDamageInAnyFlushedByteIsFound(t *testing.T) {
	for at := range len(written) - lastRecordBytes {
		file := slices.Clone(written)
		file[at] ^= 1 << (at % 8)
		if n, err := scan(file, func(record) error { return nil }); !errors.Is(err, logstore.ErrCorrupt) {
			t.Errorf("byte %d: %d records, %v", at, n, err)
		}
	}
	dir := dirWith(t, bytes.Replace(written, []byte("<x>"), []byte("<y>"), 1))
	err := Migrate(dir, quiet)
	if files, _ := os.ReadDir(dir); !errors.Is(err, logstore.ErrCorrupt) || len(files) != 1 {
		t.Errorf("got %v and the files %v, want an error and no change", err, files)
	}
}

func TestAnotherLogIsNotOverwritten(t *testing.T) {
	for name, file := range map[string][]byte{"shorter": written[:headerBytes], "different": written} {
		dir := dirWith(t, file)
		store, err := jsonlstore.Open(dir)
		check(t, err)
		check(t, errors.Join(store.StoreLog(&raft.Log{Index: 1, Term: 1, Type: raft.LogNoop}), store.Close()))
		if err := Migrate(dir, quiet); !errors.Is(err, errDiffers) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestLogOfARunningNodeIsRefused(t *testing.T) {
	dir := dirWith(t, written)
	lock, err := vfs.OS{}.Lock(filepath.Join(dir, lockName), "")
	check(t, err)
	defer lock.Unlock()
	if err := Migrate(dir, quiet); !errors.Is(err, logstore.ErrInUse) {
		t.Errorf("got %v", err)
	}
}

func FuzzScan(f *testing.F) {
	f.Add(written)
	f.Fuzz(func(t *testing.T, file []byte) {
		var seen uint64
		last, err := scan(file, func(r record) error {
			if seen++; r.entry().Index != seen {
				t.Fatalf("record %d has the LSN %d", seen, r.lsn)
			}
			return nil
		})
		if err == nil && last != seen || err != nil && !errors.Is(err, logstore.ErrCorrupt) {
			t.Fatalf("%d records, last %d, %v", seen, last, err)
		}
	})
}
