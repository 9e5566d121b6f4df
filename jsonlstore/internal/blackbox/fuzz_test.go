package blackbox

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// fuzzMaxEntry is small, so that the fuzzer reaches the limit.
const fuzzMaxEntry = 1 << 12

// FuzzOpen opens arbitrary log files. Open must either return a contiguous log that
// can be written and reopened, or fail without changing anything.
func FuzzOpen(f *testing.F) {
	sm := makeSample(f)
	f.Add(sm.log)
	f.Add(sm.log[:len(sm.log)-20])
	f.Add(bytes.Replace(sm.log, []byte(`"term":1`), []byte(`"term":2`), 1))
	for _, name := range []string{"full", "trimmed_front"} {
		text, err := os.ReadFile(filepath.Join(interopDir, name, LogFile))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}
	f.Add([]byte("{\"index\":1,\"term\":1,\"command\":\"Noop\"}"))
	f.Add([]byte("\x00\x00\x00\n{\"index\":5"))
	f.Add(bytes.Repeat([]byte("["), 20_000))
	f.Add([]byte(savedWithCR))
	f.Fuzz(func(t *testing.T, log []byte) {
		fs := memfs.New()
		if fs.Put(memLog, log); refusesForm(t, fs, WithMaxEntrySize(fuzzMaxEntry)) {
			return
		}
		before := fs.Files()
		s, err := Open(memDir, onMem(fs), WithMaxEntrySize(fuzzMaxEntry))
		r, verifyErr := Verify(memDir, onMem(fs), WithMaxEntrySize(fuzzMaxEntry))
		if verifyErr != nil {
			t.Fatal(verifyErr)
		}
		if err != nil {
			if !errors.Is(err, logstore.ErrCorrupt) || r.OK() {
				t.Fatalf("Open: %v; Verify: %+v", err, r)
			}
			if !maps.EqualFunc(before, fs.Files(), bytes.Equal) {
				t.Fatal("the failed Open changed something")
			}
			return
		}
		first, _ := s.FirstIndex()
		last, _ := s.LastIndex()
		for i := first; i <= last && i > 0; i++ {
			var l raft.Log
			if err := s.GetLog(i, &l); err != nil && !errors.Is(err, logstore.ErrCorrupt) || err == nil && l.Index != i {
				t.Fatalf("GetLog(%d) = %+v, %v", i, l, err)
			}
		}
		if last < logstore.MaxIndex {
			if err := s.StoreLog(&raft.Log{Index: last + 1, Term: 3}); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		again, err := Open(memDir, onMem(fs.CrashClone(memfs.LoseEverything)), WithMaxEntrySize(fuzzMaxEntry))
		if err != nil {
			t.Fatalf("opening once more: %v", err)
		}
		if err := again.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// FuzzState reads arbitrary state files and twins. A valid state must be the same
// after it is written again. The twin may be used only in the documented cases.
func FuzzState(f *testing.F) {
	for _, name := range []string{"full", "fresh_vote"} {
		text, err := os.ReadFile(filepath.Join(interopDir, name, StateFile))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text, stateText(9, 1))
	}
	st := &statefile.State{Values: map[string][]byte{"a": []byte("b"), logstore.KeyLastVoteCand: []byte("1@a")}, Commit: 4}
	f.Add(statefile.Encode(st), []byte{})
	statefile.PutUint64(st.Values, logstore.KeyCurrentTerm, 0)
	statefile.PutUint64(st.Values, logstore.KeyLastVoteTerm, 3)
	f.Add(statefile.Encode(st), []byte{})
	st.First, st.Cut = 9, new(uint64)
	f.Add(statefile.Encode(st), stateText(9, 1))
	old, next := stateText(7, 1), stateText(8, 1)
	f.Add(slices.Concat(next[:25], old[25:]), next)
	f.Fuzz(func(t *testing.T, text, twin []byte) {
		st := checkStateText(t, text)
		if other := checkStateText(t, twin); other != nil && !other.Foreign && len(twin) == len(text) &&
			(st == nil || st.Foreign) {
			st = other
		}
		if st == nil {
			st = resavedState(t, text)
		}
		fs := memWith(map[string][]byte{memLog: nil, memState: text, memTwin: twin})
		before := fs.Files()
		s, err := Open(memDir, onMem(fs))
		if err != nil {
			// The commit index may be above the end of the empty log.
			if !errors.Is(err, logstore.ErrCorrupt) || st != nil && !st.Foreign && st.Commit == 0 && st.First == 0 &&
				st.Cut == nil {
				t.Fatalf("Open: %v", err)
			}
			if !maps.EqualFunc(before, fs.Files(), bytes.Equal) {
				t.Fatal("the failed Open changed something")
			}
			return
		}
		if st == nil {
			t.Fatal("it opens with a state that was never written")
		}
		// The state must be durable, even if its next change is interrupted.
		if err := s.Set([]byte("after"), []byte("it")); err != nil {
			t.Fatal(err)
		}
		st.Values["after"] = []byte("it")
		again := mustOpen(t, memDir, onMem(fs.CrashClone(memfs.LoseEverything)))
		if got := valuesOf(again); !maps.EqualFunc(got, st.Values, bytes.Equal) {
			t.Fatalf("it opens with %q, want %q", got, st.Values)
		}
		for _, s := range []*Store{s, again} {
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// checkStateText decodes a state. It returns nil if the text is invalid.
func checkStateText(t *testing.T, text []byte) *statefile.State {
	t.Helper()
	st, err := statefile.Decode(text)
	if err != nil {
		return nil
	}
	for _, key := range []string{logstore.KeyCurrentTerm, logstore.KeyLastVoteTerm} {
		if val, ok := st.Values[key]; ok && len(val) != 8 {
			t.Fatalf("%s = %q", key, val)
		}
	}
	again, err := statefile.Decode(statefile.Encode(st))
	if err != nil {
		t.Fatalf("the written state cannot be read: %v", err)
	}
	sameCut := again.Cut == nil && st.Cut == nil || again.Cut != nil && st.Cut != nil && *again.Cut == *st.Cut
	if again.Commit != st.Commit || again.First != st.First || !sameCut || !maps.EqualFunc(again.Values,
		st.Values, bytes.Equal) {
		t.Fatalf("%+v was decoded as %+v", st, again)
	}
	return st
}

// FuzzOpenParts opens directories with arbitrary contents of two sealed parts, one
// index file and the open part, and an arbitrary first index and deletion in the
// state file. Open and Verify must agree. If Open succeeds, all entries are read.
// If it fails, it must have changed nothing, and Repair must make the log valid.
func FuzzOpenParts(f *testing.F) {
	for _, size := range []int64{1, 300, 500} {
		var parts []string
		files, _ := sealedFiles(f, size, 8)
		for name := range files {
			if _, ok := logfile.ParseName(filepath.Base(name), logfile.PartSuffix); ok {
				parts = append(parts, name)
			}
		}
		slices.Sort(parts)
		if len(parts) < 2 {
			continue
		}
		second, _ := logfile.ParseName(filepath.Base(parts[1]), logfile.PartSuffix)
		open := files[memLog]
		if len(parts) > 2 {
			open = files[parts[2]]
		}
		index := files[logfile.IndexPath(memDir, 1)]
		for _, first := range []uint64{0, 1, 2, second, second + 1, 7} {
			f.Add(files[parts[0]], index, files[parts[1]], uint8(second), open, first, uint64(0))
		}
		f.Add(files[parts[0]], index, files[parts[1]], uint8(second), open, uint64(1), uint64(2))
		f.Add(files[parts[0]], index, files[parts[1]], uint8(second), open, uint64(1), second+1)
		f.Add(files[parts[0]], index, open, uint8(second), open, uint64(2), uint64(0))
		f.Add(files[parts[0]], []byte(logfile.IndexMagic), []byte{}, uint8(second), files[parts[1]], uint64(0), uint64(1))
	}
	f.Fuzz(checkParts)
}

func checkParts(t *testing.T, one, index, two []byte, second uint8, open []byte, first, cut uint64) {
	st := &statefile.State{Values: map[string][]byte{}, First: first}
	if cut > 0 { // one size covers all cases
		cut--
		st.Cut = &cut
	}
	text := statefile.Encode(st)
	if _, err := statefile.Decode(text); err != nil {
		return
	}
	files := map[string][]byte{memState: text, memLog: open, logfile.PartPath(memDir, 1): one,
		logfile.IndexPath(memDir, 1): index}
	if second > 1 && len(two) > 0 {
		files[logfile.PartPath(memDir, uint64(second))] = two
	}
	if fs := memWith(files); !refusesForm(t, fs, WithMaxEntrySize(fuzzMaxEntry)) {
		checkAgreement(t, fs, "parts", WithMaxEntrySize(fuzzMaxEntry))
	}
}
