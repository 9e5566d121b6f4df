package statedir

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/lab/resave"
	"github.com/aiondb/aiondb-ha/jsonlstore"
)

func openAt(t *testing.T, dir string) (*Files, error) {
	return Open(t.Context(), Config{Dir: dir, FloorPath: filepath.Join(dir, floorName), Logger: hclog.NewNullLogger()})
}

func noErrors(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// stoppedDirectory returns a directory in which only the copy of the floor has the last promise.
func stoppedDirectory(t *testing.T) string {
	dir := t.TempDir()
	f, err := openAt(t, dir)
	noErrors(t, err)
	_, transport := raft.NewInmemTransport("")
	sink, err := f.Snapshots.Create(1, 1, 1, raft.Configuration{}, 1, transport)
	noErrors(t, err)
	_, err = io.WriteString(sink, "first line\nend of marker\n")
	noErrors(t, err, sink.Close(), f.SaveIdentity(f.Identity), f.Floor.Promise(7, 2, time.Now()),
		f.Log.SetUint64([]byte("CurrentTerm"), 7), f.Log.Set([]byte("key"), []byte("grüße, marker")),
		f.Log.StoreLogs([]*raft.Log{{Index: 1, Term: 1, Data: []byte(`{"a":1}`)},
			{Index: 2, Term: 7, Data: []byte("marker")}}),
		f.SaveMemo(core.Memo{Directory: f.Identity.ID, Committed: 2}), f.Close())
	return dir
}

// useDirectory returns all that a directory holds, and writes to each of its files.
func useDirectory(t *testing.T, dir string) (string, error) {
	f, err := openAt(t, dir)
	if err != nil {
		return "", err
	}
	defer f.Close()
	last, _ := f.Log.LastIndex()
	term, _ := f.Log.GetUint64([]byte("CurrentTerm"))
	value, _ := f.Log.Get([]byte("key"))
	all := fmt.Sprint(f.Identity.ID, f.Memo.Committed, f.Floor.Current().Epoch, term, string(value))
	for index := range last {
		var l raft.Log
		noErrors(t, f.Log.GetLog(index+1, &l))
		all += fmt.Sprintf(" %d:%s", l.Term, l.Data)
	}
	list, _ := f.Snapshots.List()
	for _, meta := range list {
		_, data, err := f.Snapshots.Open(meta.ID)
		if err != nil {
			return "", err
		}
		text, _ := io.ReadAll(data)
		all += string(text)
		data.Close()
	}
	return all, errors.Join(f.Log.SetUint64([]byte("CurrentTerm"), term+1),
		f.Log.StoreLog(&raft.Log{Index: last + 1, Term: term}), f.Floor.Promise(f.Floor.Current().Epoch+1, 1, time.Now()))
}

// copyChanged copies a directory, and passes each file through change.
func copyChanged(t *testing.T, from string, change func(name, text string) []byte) string {
	dir := t.TempDir()
	noErrors(t, os.CopyFS(dir, os.DirFS(from)), filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		raw, err := os.ReadFile(path)
		raw = raw[:min(len(raw), len(bytes.TrimRight(raw, " "))+600)] // less preallocated room, for speed
		return errors.Join(err, os.WriteFile(path, change(d.Name(), string(raw)), 0o600))
	}))
	return dir
}

//test:long
func TestResavedDirectoryOpensWhole(t *testing.T) {
	original, r := stoppedDirectory(t), rand.New(rand.NewPCG(1, 0))
	twice := func(dir string) (string, error) {
		first, err := useDirectory(t, dir)
		second, again := useDirectory(t, dir)
		return first + second, errors.Join(err, again)
	}
	want, err := twice(copyChanged(t, original, func(_, text string) []byte { return []byte(text) }))
	noErrors(t, err)
	for round := range 40 {
		var log []byte
		dir := copyChanged(t, original, func(name, text string) []byte {
			raw := resave.File(r, strings.ReplaceAll(text, `":`, resave.Pick(r, `":`, `": `)))
			if name == jsonlstore.LogFile {
				log = raw
			}
			return raw
		})
		plan, planErr := jsonlstore.PlanRepair(dir, jsonlstore.RepairOptions{})
		got, err := twice(dir)
		if bytes.Contains(log, []byte{0}) || !bytes.Contains(log, []byte("\n")) { // UTF-16, or CR alone
			kept, _ := os.ReadFile(filepath.Join(dir, jsonlstore.LogFile))
			if strings.Count(fmt.Sprint(planErr, err), "convert it back") != 3 || !bytes.Equal(kept, log) {
				t.Fatalf("round %d: %v; repair: %v", round, err, planErr)
			}
		} else if got != want || err != nil || planErr != nil || plan.Needed() {
			t.Fatalf("round %d: %q, %v; want %q; repair: %t, %v", round, got, err, want, plan.Needed(), planErr)
		}
	}
}

func TestResavingHidesNoDamage(t *testing.T) {
	original := stoppedDirectory(t)
	damage := strings.NewReplacer("marker", "mark er", `"epoch":0`, `"epoch":1`)
	for _, damaged := range []string{jsonlstore.LogFile, jsonlstore.StateFile, floorName, snapshotData} {
		dir := copyChanged(t, original, func(name, text string) []byte {
			if name == damaged {
				text = damage.Replace(text)
			}
			return []byte("\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"))
		})
		if got, err := useDirectory(t, dir); err == nil {
			t.Errorf("damage in %s is read as %q", damaged, got)
		}
	}
}
