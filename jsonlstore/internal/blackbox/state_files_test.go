package blackbox

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/testkit"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/logstore/storetest"
)

const memTwin = memState + fileutil.TempSuffix

// stateText returns a state file with the given term and number of sectors.
func stateText(term uint64, sectors int) []byte {
	st := &statefile.State{Values: map[string][]byte{"other": bytes.Repeat([]byte{byte(term)},
		(sectors-1)*vfs.SectorSize*3/4)}}
	statefile.PutUint64(st.Values, logstore.KeyCurrentTerm, term)
	return statefile.Pad(statefile.Encode(st), sectors*vfs.SectorSize)
}

// checkTerm reads the state files and checks the term; 0 means damage. Verify and
// Stat must agree.
func checkTerm(t *testing.T, what string, state, twin []byte, want uint64) {
	t.Helper()
	files := map[string][]byte{memLog: nil}
	for name, text := range map[string][]byte{memState: state, memTwin: twin} {
		if text != nil {
			files[name] = text
		}
	}
	fs := memWith(files)
	before := fs.Files()
	report, err := Verify(memDir, onMem(fs))
	if err != nil {
		t.Fatalf("%s: Verify: %v", what, err)
	}
	stat, err := Stat(memDir, onMem(fs))
	if err != nil || stat.State != report.State || (stat.StateError != nil) != report.State.Damaged {
		t.Fatalf("%s: Stat: %+v, %v; Verify: %+v", what, stat, err, report)
	}
	s, err := Open(memDir, onMem(fs))
	if want == 0 {
		if !errors.Is(err, logstore.ErrCorrupt) || !report.State.Damaged || report.State.Missing || report.OK() {
			t.Fatalf("%s: Open: %v; Verify: %+v", what, err, report.State)
		}
		if !sameFiles(before, fs.Files()) {
			t.Fatalf("%s: the failed Open changed something", what)
		}
		return
	}
	if err != nil || !report.OK() || report.State.CurrentTerm != want {
		t.Fatalf("%s: Open: %v; Verify: %+v", what, err, report)
	}
	if got := getTerm(t, s); got != want {
		t.Fatalf("%s: term %d, want %d", what, got, want)
	}
	// The term is now in the state file, with or without the twin.
	after, err := statefile.Decode(fs.CrashClone(memfs.LoseEverything).Files()[memState])
	if err != nil || !bytes.Equal(after.Values[logstore.KeyCurrentTerm], valuesOf(s)[logstore.KeyCurrentTerm]) {
		t.Fatalf("%s: afterwards %+v, %v", what, after, err)
	}
	if err := s.SetUint64([]byte(logstore.KeyCurrentTerm), want+1); err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if _, left := fs.Files()[memTwin]; left {
		t.Fatalf("%s: Close left a twin", what)
	}
}

func sameFiles(a, b map[string][]byte) bool {
	if len(a) != len(b) {
		return false
	}
	for name, text := range a {
		if other, ok := b[name]; !ok || !bytes.Equal(text, other) {
			return false
		}
	}
	return true
}

// TestTornStateFile interrupts the second write of a change at every byte, and
// loses every subset of its sectors. The twin must provide the new state.
func TestTornStateFile(t *testing.T) {
	old, twin := stateText(7, 1), stateText(8, 1)
	for at := range old {
		want := uint64(8)
		torn := slices.Concat(twin[:at], old[at:])
		if bytes.Equal(torn, old) {
			want = 7 // nothing was written yet: the state file counts
		}
		checkTerm(t, fmt.Sprint("torn at byte ", at), torn, twin, want)
	}
	const sectors = 4
	old, twin = stateText(7, sectors), stateText(8, sectors)
	for bits := range 1 << sectors {
		torn := slices.Clone(old)
		for i := range sectors {
			if bits>>i&1 == 1 {
				copy(torn[i*vfs.SectorSize:(i+1)*vfs.SectorSize], twin[i*vfs.SectorSize:])
			}
		}
		want := uint64(8)
		if bits == 0 {
			want = 7
		}
		checkTerm(t, fmt.Sprintf("sectors %b", bits), torn, twin, want)
	}
}

// TestTwinStandsInForNothingElse checks that a valid state file always takes precedence,
// and that an invalid one is not replaced by a twin of another file.
func TestTwinStandsInForNothingElse(t *testing.T) {
	ours, newer := stateText(7, 1), stateText(8, 1)
	foreign := []byte("{\n  \"current_term\": 5,\n  \"voted_for\": 2,\n  \"commit_index\": 0\n}")
	flipped := slices.Clone(ours)
	flipped[25] ^= 1
	torn := slices.Concat(newer[:40], ours[40:])
	for _, c := range []struct {
		what        string
		state, twin []byte
		want        uint64
	}{
		{"no twin", ours, nil, 7},
		{"the process died between the two writes", ours, newer, 7},
		{"a torn twin", ours, torn, 7},
		{"an empty twin", ours, []byte{}, 7},
		{"a longer copy was restored", stateText(3, 2), newer, 3},
		{"a copy of the same length was restored", stateText(3, 1), newer, 3},
		{"written by the AionDB crate", foreign, newer, 5},
		{"half written by the AionDB crate", foreign[:30], newer, 0},
		{"the AionDB crate began to write it", []byte{}, newer, 0},
		{"zeros left by the AionDB crate", make([]byte, len(foreign)), newer, 0},
		{"damaged, no twin", flipped, nil, 0},
		{"damaged, and so is the twin", flipped, torn, 0},
		{"damaged, and the twin is from the AionDB crate", flipped, foreign, 0},
		{"damaged, and the twin is from the AionDB crate and as long", flipped,
			statefile.Pad(append(slices.Clone(foreign), '\n'), vfs.SectorSize), 0},
		{"damaged, and the twin is of another length", flipped, stateText(8, 2), 0},
		{"damaged, the twin is the same state", flipped, ours, 7},
		{"damaged, the twin is newer", flipped, newer, 8},
	} {
		checkTerm(t, c.what, c.state, c.twin, c.want)
	}
}

// TestTornStateThatLooksForeign mixes two of our states into a valid state of the
// AionDB crate with another vote. Next to a twin it must not be accepted.
//
//test:long
func TestTornStateThatLooksForeign(t *testing.T) {
	st := &statefile.State{Values: map[string][]byte{}}
	statefile.PutUint64(st.Values, logstore.KeyCurrentTerm, 1)
	old := statefile.Pad(statefile.Encode(st), 0)
	// The first three fields are longer by the length of a crc field.
	const term, candidate = 100_000, "18446744073709551615@a"
	statefile.PutUint64(st.Values, logstore.KeyCurrentTerm, term)
	statefile.PutUint64(st.Values, logstore.KeyLastVoteTerm, term)
	st.Values[logstore.KeyLastVoteCand] = []byte(candidate)
	twin := statefile.Pad(statefile.Encode(st), 0)
	found := false
	for at := range old {
		torn := slices.Concat(twin[:at], old[at:])
		if got, err := statefile.Decode(torn); err == nil && got.Foreign {
			found = true
		}
		if bytes.Equal(torn, old) {
			continue
		}
		what := fmt.Sprint("torn at byte ", at)
		checkTerm(t, what, torn, twin, term)
		s := mustOpen(t, memDir, onMem(memWith(map[string][]byte{memLog: nil, memState: torn, memTwin: twin})))
		if got, err := s.Get([]byte(logstore.KeyLastVoteCand)); err != nil || string(got) != candidate {
			t.Fatalf("%s: the vote is %q, %v", what, got, err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if !found {
		t.Error("no torn state looks like one of the AionDB crate: the test proves nothing")
	}
}

// TestCrashWhileTheStateIsWritten stops the machine at every operation of a series
// of changes, after each tenth of a write, with every kind of loss. Some states
// need more than one sector.
func TestCrashWhileTheStateIsWritten(t *testing.T) {
	testkit.Sequential(t)
	var changes []storetest.Op
	for i := range 12 {
		value := bytes.Repeat([]byte{byte(i)}, 40*i*i)
		changes = append(changes, storetest.Op{Name: fmt.Sprint("change ", i), Do: func(s logstore.Store) error {
			return s.Set([]byte("other"), value)
		}}, storetest.Op{Name: fmt.Sprint("term ", i), Do: func(s logstore.Store) error {
			return s.SetUint64([]byte(logstore.KeyCurrentTerm), uint64(i+1))
		}})
	}
	images, torn := 0, 0
	for n := 1; ; n++ {
		stopped := false
		for tenth := range 11 {
			fs := crashAt(n, float64(tenth)/10)
			h := history{acked: logstore.NewMemory()}
			if s, err := Open(memDir, onMem(fs)); err == nil {
				for _, op := range changes {
					if err := op.Do(s); err != nil {
						h.inFlight = &op
						break
					}
					if err := op.Do(h.acked); err != nil {
						t.Fatal(err)
					}
				}
			}
			if stopped = fs.Crashed(); !stopped {
				break
			}
			what := fmt.Sprintf("crash at operation %d, %d tenths written", n, tenth)
			if _, err := statefile.Decode(fs.CrashClone(memfs.LoseNothing).Files()[memState]); err != nil && h.inFlight != nil {
				torn++
			}
			images += checkLosses(t, h, fs, what)
			// Crash again during the recovery.
			rng := rand.New(rand.NewPCG(uint64(n), uint64(tenth)))
			for range 4 {
				again := crashAgain(t, fs.CrashClone(memfs.LoseRandomly(rng.Uint64())), 1+rng.IntN(6), 0, what)
				images += checkLosses(t, h, again, what+", and again")
			}
		}
		if !stopped {
			break
		}
	}
	t.Logf("%d crash images; the process left a torn state file %d times", images, torn)
	if torn == 0 {
		t.Error("no write tore the state file: the test proves nothing")
	}
}

// TestFullDiskWhileTheStateIsWritten lets every single write of a state fail in the
// middle. The state must be unchanged, even after a power failure.
func TestFullDiskWhileTheStateIsWritten(t *testing.T) {
	for n, failed := 1, true; failed; n++ {
		failed = false
		fs := memfs.New()
		s := mustOpen(t, memDir, onMem(fs))
		writes := 0
		fs.Hook = func(op memfs.Op) memfs.Verdict {
			if op.Kind != memfs.Write {
				return memfs.Verdict{}
			}
			if writes++; writes != n {
				return memfs.Verdict{}
			}
			failed = true
			return memfs.Verdict{Err: syscall.ENOSPC, Short: op.Len / 8}
		}
		ref := logstore.NewMemory()
		for i := range 5 {
			key, value := []byte("other"), bytes.Repeat([]byte{byte(i)}, 700)
			err := s.Set(key, value)
			if err != nil {
				what := fmt.Sprintf("write %d failed", n)
				if !errors.Is(err, syscall.ENOSPC) || errors.Is(err, logstore.ErrFailed) {
					t.Fatalf("%s: %v", what, err)
				}
				checkLosses(t, history{acked: ref}, fs, what)
				err = s.Set(key, value)
			}
			if err = errors.Join(err, ref.Set(key, value)); err != nil {
				t.Fatal(err)
			}
			checkLosses(t, history{acked: ref}, fs, fmt.Sprintf("write %d failed, value %d", n, i))
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// An editor may strip the white space from the end of both files that a killed node has left.
func TestStateWithoutFinalNewline(t *testing.T) {
	text := bytes.TrimSpace(stateText(7, 1))
	fs := memWith(map[string][]byte{memLog: nil, memState: text, memTwin: text})
	for range 2 {
		s := mustOpen(t, memDir, onMem(fs))
		if term := getTerm(t, s); s.Close() != nil || term != 7 {
			t.Fatalf("term %d", term)
		}
	}
}
