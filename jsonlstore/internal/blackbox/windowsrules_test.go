package blackbox

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/config"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/testkit"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/winfs"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/logstore/storetest"
)

func likeWindows(fs *memfs.FS) *memfs.FS {
	fs.Windows = true
	return fs
}

func TestConformanceUnderTheRulesOfWindows(t *testing.T) {
	storetest.Run(t, func(t testing.TB) logstore.Store {
		return mustOpen(t, memDir, inParts(likeWindows(memfs.New()), 700))
	})
}

func TestCrashUnderTheRulesOfWindows(t *testing.T) {
	testkit.Sequential(t)
	for _, parts := range partSizes {
		for n := range countOps(t, scripted, len(script), parts) {
			fs := likeWindows(crashAt(n+1, 0.3))
			h := play(t, fs, scripted, len(script), parts)
			if !fs.Crashed() {
				t.Fatalf("only %d operations: the store has left out a step", fs.Ops())
			}
			checkLosses(t, h, fs, fmt.Sprintf("parts of %d bytes, crash at operation %d", parts, n+1))
		}
	}
}

// TestRulesOfWindowsNeedWinfs shows that the simulated rules are in the store's way.
func TestRulesOfWindowsNeedWinfs(t *testing.T) {
	if _, err := Open(memDir, tune(func(o *config.Options) { o.FS = likeWindows(memfs.New()) })); err == nil {
		t.Fatal("the state file was renamed while it was open")
	}
}

// TestReaderUnderTheRulesOfWindows lets another program open each part before each step of the script. It keeps the
// file until the store returns an error. The power fails after each step.
func TestReaderUnderTheRulesOfWindows(t *testing.T) {
	refused := 0
	for step := range script {
		fs := memfs.New()
		play(t, fs, scripted, step, readerParts)
		for _, name := range slices.Sorted(maps.Keys(fs.Files())) {
			if strings.HasSuffix(name, ".jsonl") {
				refused += playBesideReader(t, step, name)
			}
		}
	}
	if refused == 0 {
		t.Error("the reader was never in the way")
	}
}

const readerParts = 700

func playBesideReader(t *testing.T, step int, name string) (refused int) {
	t.Helper()
	fs := likeWindows(memfs.New())
	h := play(t, fs, scripted, step, readerParts)
	h.acked.DropStaged()
	s := mustOpen(t, memDir, inParts(fs, readerParts))
	defer s.Close()
	reader, err := fs.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	const steps = 6
	for _, op := range script[step:min(step+steps, len(script))] {
		what := fmt.Sprintf("%s is open since step %d: %s", name, step, op.Name)
		if err = op.Do(s); errors.Is(err, winfs.ErrBusy) {
			refused++
			err = errors.Join(reader.Close(), op.Do(s))
		}
		if err := errors.Join(err, op.Do(h.acked)); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		if d := storetest.DiffLog(h.acked, s); d != "" {
			t.Fatalf("%s: %s", what, d)
		}
		checkImage(t, history{acked: h.acked.Clone(), parts: readerParts}, fs.CrashClone(memfs.LoseEverything), what)
	}
	return refused
}

// TestSealingResumesUnderTheRulesOfWindows appends while a reader prevents the seal, and after it has gone.
func TestSealingResumesUnderTheRulesOfWindows(t *testing.T) {
	fs := likeWindows(memfs.New())
	s := mustOpen(t, memDir, inParts(fs, 1))
	defer s.Close()
	reader, err := fs.Open(memLog)
	if err != nil {
		t.Fatal(err)
	}
	appendBeside(t, s, reader.Close)
	if r, err := Verify(memDir, onMem(fs)); err != nil || !r.OK() || r.Entries != 6 || r.Sealed != 3 {
		t.Fatalf("Verify: %+v, %v", r, err)
	}
}

// appendBeside appends three entries, closes a reader, and appends three more.
func appendBeside(t *testing.T, s *Store, closeReader func() error) {
	t.Helper()
	for i := uint64(1); i <= 6; i++ {
		err := storeOp(i, i, 10).Do(s)
		if i == 3 {
			err = errors.Join(err, closeReader())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
