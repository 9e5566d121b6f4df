package blackbox

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/testkit"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// agreementCases returns the number of directories in each test here. `make store-agreement` sets it.
func agreementCases(t *testing.T) int {
	testkit.Sequential(t)
	if text, ok := os.LookupEnv("AGREEMENT_CASES"); ok {
		n, err := strconv.Atoi(text)
		if err != nil {
			t.Fatalf("AGREEMENT_CASES: %v", err)
		}
		return n
	}
	if testing.Short() {
		return 300
	}
	return 3000
}

// randomImages yields the disks that crashes leave of random workloads, without end.
func randomImages(t *testing.T) iter.Seq2[*memfs.FS, *rand.Rand] {
	const length = 25
	return func(yield func(*memfs.FS, *rand.Rand) bool) {
		for seed := uint64(1); ; seed++ {
			rng := rand.New(rand.NewPCG(seed, 4))
			parts := []int64{1, 1 + rng.Int64N(3000), 0}[seed%3]
			ops := countOps(t, seed, length, parts)
			for range 8 {
				fs := crashAt(1+rng.IntN(ops), rng.Float64())
				play(t, fs, seed, length, parts)
				for range 4 {
					image := fs.CrashClone(memfs.LoseRandomly(rng.Uint64()))
					if _, err := image.Stat(memLog); err == nil && !yield(image, rng) {
						return
					}
				}
			}
		}
	}
}

func TestAgreementOnCrashImages(t *testing.T) {
	t.Parallel()
	n, want, outcomes := 0, agreementCases(t), map[string]int{}
	for image := range randomImages(t) {
		outcome, damaged := checkAgreement(t, image, fmt.Sprint("image ", n))
		if damaged {
			t.Fatalf("image %d: %s\n%s", n, outcome, show(image))
		}
		outcomes[outcome]++
		if n++; n >= want {
			break
		}
	}
	t.Logf("%d crash images: %v", n, outcomes)
}

// TestAgreementOnDamagedDirectories counts only the directories in which the changes amount to damage.
func TestAgreementOnDamagedDirectories(t *testing.T) {
	t.Parallel()
	n, want, outcomes := 0, agreementCases(t), map[string]int{}
	for image, rng := range randomImages(t) {
		files := image.Files()
		for range 1 + rng.IntN(3) {
			damageFile(rng, files)
		}
		if files[memLog] == nil && files[memState] == nil {
			continue // perhaps no state directory
		}
		outcome, damaged := checkAgreement(t, memWith(files), fmt.Sprint("directory ", n))
		if outcomes[outcome]++; damaged {
			if n++; n >= want {
				break
			}
		}
	}
	t.Logf("%d damaged directories: %v", n, outcomes)
}

// damageFile removes, adds or changes one file.
func damageFile(rng *rand.Rand, files map[string][]byte) {
	delete(files, memDir+"/"+LockFile)
	names := append(slices.Sorted(maps.Keys(files)), memLog)
	name := names[rng.IntN(len(names))]
	text := files[name]
	near := max(logfile.ClaimedIndex(text)+rng.Uint64N(6), 3) - 2
	switch rng.IntN(10) {
	case 0:
		delete(files, name)
	case 1:
		files[logfile.PartPath(memDir, near)] = text
	case 2:
		files[names[rng.IntN(len(names))]] = text
	case 3:
		files[memDir+"/"+logfile.ExpectedName] = [][]byte{fmt.Appendln(nil, near), fmt.Appendln(nil, near+9), {}}[rng.IntN(3)]
	case 4:
		if st, err := statefile.Decode(files[memState]); err == nil {
			field := []*uint64{&st.First, &st.Commit, nil}[rng.IntN(3)]
			if field == nil {
				st.Cut = &near
			} else {
				*field = near
			}
			files[memState] = statefile.Encode(st)
		}
	case 5:
		files[name] = text[:rng.IntN(len(text)+1)]
	default:
		if lines := slices.Collect(bytes.Lines(text)); len(lines) > 0 {
			lines = damageLine(rng, lines, rng.IntN(len(lines)), lines)
			files[name] = damageLines(rng, lines, 0, len(lines))
		}
	}
}

// checkAgreement checks that Open and Repair, each on a copy of the disk, do what Verify has planned.
func checkAgreement(t *testing.T, disk *memfs.FS, what string, opts ...Option) (outcome string, damaged bool) {
	t.Helper()
	a := agreement{t, disk, what, opts}
	ops := disk.Ops()
	r, err := Verify(memDir, a.on(disk)...)
	a.check(err == nil && disk.Ops() == ops, "Verify fails or writes", err)
	a.check(r.OK() == (!r.Plan.Repair.Needed() && r.Plan.Unrepairable == nil), "the plan does not fit the damage", r)
	outcome = a.open(disk.CrashClone(memfs.LoseNothing), r)
	return outcome + a.repair(disk.CrashClone(memfs.LoseNothing), r), !r.OK()
}

type agreement struct {
	t    *testing.T
	disk *memfs.FS
	what string
	opts []Option
}

func (a agreement) on(fs *memfs.FS) []Option { return append([]Option{onMem(fs)}, a.opts...) }

func (a agreement) check(ok bool, fault string, details ...any) {
	if !ok {
		a.t.Fatalf("%s: %s: %+v\n%s", a.what, fault, details, show(a.disk))
	}
}

func (a agreement) open(fs *memfs.FS, r Report) (outcome string) {
	before := fs.Files()
	s, err := Open(memDir, a.on(fs)...)
	if refusal := r.Plan.Refusal; err != nil || refusal != nil {
		a.check(err != nil && refusal != nil && err.Error() == refusal.Error(), "another refusal", err, refusal)
		a.check(sameFiles(before, fs.Files()), "the failed Open has changed files")
		return "refused"
	}
	first, _ := s.FirstIndex()
	last, _ := s.LastIndex()
	whole := !r.Plan.Repair.Log.Cut && r.Plan.Unrepairable == nil
	if whole {
		commit, _ := s.GetCommitIndex()
		term, _ := s.GetUint64([]byte(logstore.KeyCurrentTerm))
		a.check(first == r.First && last == r.Last, "Open has other entries", first, last, r)
		a.check(commit == r.Commit || commit < first, "Open has another commit index", commit, r)
		a.check(term == r.State.CurrentTerm || r.State.Missing, "Open has another term", term, r)
	}
	for i := first; i <= last && i > 0; i++ {
		var l raft.Log
		err := s.GetLog(i, &l)
		a.check(err == nil && l.Index == i || !whole && errors.Is(err, logstore.ErrCorrupt), "GetLog", i, err)
	}
	a.check(s.Close() == nil, "Close fails")
	steps, after := strings.Join(r.Plan.Recovery, "\n"), fs.Files()
	for name := range before {
		if _, stays := after[name]; !stays && !strings.HasSuffix(name, fileutil.TempSuffix) {
			a.check(strings.Contains(steps, filepath.Base(name)), "Open has removed a file without a plan", name, steps)
		}
	}
	again, err := Verify(memDir, a.on(fs)...)
	a.check(err == nil && again.Plan.Refusal == nil && len(again.Plan.Recovery) == 0, "Open has left steps", err, again)
	if steps == "" {
		a.check(bytes.Equal(bytes.Trim(before[memLog], "\x00 \n\r\t"), bytes.Trim(after[memLog], "\x00 \n\r\t")),
			"Open has changed the log without a plan")
		return "opens"
	}
	return "recovers"
}

func (a agreement) repair(fs *memfs.FS, r Report) (outcome string) {
	plan := r.Plan.Repair.Log
	res, err := Repair(memDir, RepairOptions{ResetState: true, Now: repairTime}, a.on(fs)...)
	a.check(fmt.Sprint(err) == fmt.Sprint(r.Plan.Unrepairable), "Repair", err, r)
	if err != nil || r.OK() {
		a.check(fs.Ops() == 0, "Repair writes without a plan")
		if err != nil {
			return ", not repairable"
		}
		return ""
	}
	a.check(reflect.DeepEqual(res.Log, plan), "Repair has another plan", res.Log, plan)
	a.check(res.After.First == plan.KeptFirst && res.After.Last == plan.KeptLast, "other entries remain", res)
	a.open(fs.CrashClone(memfs.LoseEverything), res.After)
	return ", repaired"
}

// A log that is shorter than raft_log.expected says is damage for every reader, and Repair sets that file aside.
func TestShortenedLogIsRepaired(t *testing.T) {
	files, _ := sealedFiles(t, 600, 24)
	marker := memDir + "/" + logfile.ExpectedName
	files[marker] = []byte("30\n")
	if outcome, _ := checkAgreement(t, memWith(files), "shortened"); outcome != "refused, repaired" {
		t.Error(outcome)
	}
	res, err := Repair(memDir, RepairOptions{Now: repairTime}, onMem(memWith(files)))
	if l := res.Log; err != nil || l.KeptLast != 24 || l.LostFirst != 25 || l.LostLast != 30 || !l.LostAcknowledged ||
		!slices.Contains(res.Copies, marker+copyName) {
		t.Errorf("%+v, %v", res, err)
	}
}

func TestStateThatContradictsTheLog(t *testing.T) {
	line := func(index, term uint64) []byte {
		return codec.AppendLine(nil, &raft.Log{Index: index, Term: term}, 0, 0)
	}
	after := uint64(5)
	cutting := statefile.Encode(&statefile.State{Cut: &after})
	for what, files := range map[string]map[string][]byte{
		"first_index without a log": {memState: statefile.Encode(&statefile.State{First: 4})},
		"cut_after without a log":   {memState: cutting},
		"cut_after before the log":  {memState: cutting, memLog: line(7, 1)},
		"cut_after in two files":    {memState: cutting, memLog: line(5, 1), logfile.PartPath(memDir, 5): line(5, 2)},
	} {
		if outcome, _ := checkAgreement(t, memWith(files), what); outcome != "refused, repaired" {
			t.Errorf("%s: %s", what, outcome)
		}
	}
}

// Without a state file, the term comes from all parts.
func TestPlannedTermCoversSealedParts(t *testing.T) {
	s := mustOpen(t, memDir, onMem(memWith(map[string][]byte{
		logfile.PartPath(memDir, 1): codec.AppendLine(nil, &raft.Log{Index: 1, Term: 7}, 0, 0),
		memLog:                      codec.AppendLine(nil, &raft.Log{Index: 2, Term: 3}, 0, 0),
	})))
	defer s.Close()
	if term, err := s.GetUint64([]byte(logstore.KeyCurrentTerm)); term != 7 {
		t.Errorf("term %d, %v", term, err)
	}
}

// Damage in a deleted entry of a sealed part counts only if Open has to read that part.
func TestPlannedRefusalForADeletedEntry(t *testing.T) {
	for suffix, want := range map[string]string{"": "opens", "\n": "refused, not repairable"} {
		files, _ := sealedFiles(t, 600, 24)
		withState(t, files, func(st *statefile.State) { st.First = 3 })
		path := logfile.PartPath(memDir, 1)
		files[path] = append(flipLine(files[path], 1), suffix...)
		if outcome, _ := checkAgreement(t, memWith(files), want); outcome != want {
			t.Errorf("with %q at the end: %s", suffix, outcome)
		}
	}
}
