package replog

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

func openWAL(dir string, d disk, logger hclog.Logger) (*wal, error) {
	w := &wal{dir: dir, disk: d}
	if err := w.open(logger); err != nil {
		return nil, err
	}
	if _, err := w.load(nil); err != nil {
		return nil, errors.Join(err, w.close())
	}
	return w, nil
}

func openTestWAL(dir string) (*wal, error) { return openWAL(dir, realDisk, hclog.NewNullLogger()) }

func mustOpenWAL(t testing.TB, dir string) *wal {
	t.Helper()
	w, err := openTestWAL(dir)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func putRecord(epoch protocol.Epoch, lsn protocol.LSN, key, value string) Record {
	return Record{epoch: epoch, lsn: lsn, change: changeOf(key, value)}
}

// logOf makes one record for each epoch listed: a begin record where an epoch
// starts, puts otherwise.
func logOf(from protocol.LSN, epochs ...protocol.Epoch) []Record {
	var recs []Record
	for i, e := range epochs {
		r := putRecord(e, from+protocol.LSN(i), fmt.Sprintf("k%d", i%5), fmt.Sprintf("v%d.%d", e, i))
		if i == 0 || epochs[i-1] != e {
			r.change = nil
		}
		recs = append(recs, r)
	}
	return recs
}

func readAll(t testing.TB, w *wal) []Record {
	t.Helper()
	var all []Record
	for {
		recs, err := w.read(protocol.LSN(len(all)+1), protocol.MaxLSN, 64)
		if err != nil {
			t.Fatal(err)
		}
		if len(recs) == 0 {
			return all
		}
		all = append(all, recs...)
	}
}

func sameRecords(a, b []Record) bool {
	return slices.EqualFunc(a, b, func(a, b Record) bool {
		return a.epoch == b.epoch && a.lsn == b.lsn && bytes.Equal(a.change, b.change)
	})
}

// faultyStore is a log store whose appends a test can fail or delay.
type faultyStore struct {
	logstore.Store
	storeLogs func(logs []*raft.Log, store func([]*raft.Log) error) error
}

func (s *faultyStore) StoreLogs(logs []*raft.Log) error { return s.storeLogs(logs, s.Store.StoreLogs) }

// faultyDisk returns a disk that calls storeLogs for every append.
func faultyDisk(storeLogs func(logs []*raft.Log, store func([]*raft.Log) error) error) *disk {
	return &disk{
		open: func(dir string, logger hclog.Logger) (logstore.Store, error) {
			store, err := openStore(dir, logger)
			if err != nil {
				return nil, err
			}
			return &faultyStore{store, storeLogs}, nil
		},
		tryRoom: tryRoom,
	}
}

// errFlush is the error of a store that cannot flush.
var errFlush = &logstore.FailedError{Cause: syscall.EIO}

func TestDirectoryInUse(t *testing.T) {
	dir := t.TempDir()
	w := mustOpenWAL(t, dir)
	defer w.close()
	if _, err := openTestWAL(dir); !errors.Is(err, logstore.ErrInUse) {
		t.Errorf("a second one: %v", err)
	}
}

func TestLogOfOldFormat(t *testing.T) {
	dir := t.TempDir()
	old := filepath.Join(dir, oldLogName)
	if err := os.WriteFile(old, []byte("AIONWAL1"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := openTestWAL(dir); err == nil || !strings.Contains(err.Error(), old) {
		t.Errorf("got %v, want an error that names %s", err, old)
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
		t.Errorf("a refused directory was changed: %v, %v", entries, err)
	}
}

// If the last write was cut off at any byte, the log opens with the complete records and
// accepts new ones.
//
//test:long
func TestTornTail(t *testing.T) {
	dir := t.TempDir()
	w := mustOpenWAL(t, dir)
	all := logOf(1, 1, 1, 1, 3, 3, 4, 4, 4)
	path := filepath.Join(dir, jsonlstore.LogFile)
	length := func() int {
		t.Helper()
		raw, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return len(bytes.TrimRight(raw, " "))
	}
	if err := w.append(all[:5]); err != nil {
		t.Fatal(err)
	}
	flushed := length()
	if err := w.append(all[5:]); err != nil {
		t.Fatal(err)
	}
	end := length()
	w.close()
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for cut := flushed; cut <= end; cut++ {
		if err := os.WriteFile(path, whole[:cut], 0o600); err != nil {
			t.Fatal(err)
		}
		w := mustOpenWAL(t, dir)
		got := readAll(t, w)
		if len(got) < 5 || !sameRecords(got, all[:len(got)]) || cut == end && len(got) != len(all) {
			t.Fatalf("cut at %d of %d: %d records", cut, end, len(got))
		}
		if err := w.append(all[len(got):]); err != nil {
			t.Fatalf("cut at %d: %v", cut, err)
		}
		if got := readAll(t, w); !sameRecords(got, all) {
			t.Fatalf("cut at %d, continued: %v", cut, got)
		}
		w.close()
	}
}

// A damaged log does not open, even if the damage is in a part that the store does not
// read when it opens.
//
//test:long
func TestDamage(t *testing.T) {
	dir := t.TempDir()
	w := mustOpenWAL(t, dir)
	if err := w.append(logOf(1, 1, 1)); err != nil {
		t.Fatal(err)
	}
	value := strings.Repeat("v", 1<<20)
	var parts []string
	for lsn := protocol.LSN(3); len(parts) == 0; lsn++ {
		if err := w.append([]Record{putRecord(1, lsn, "k", value)}); err != nil {
			t.Fatal(err)
		}
		parts, _ = filepath.Glob(filepath.Join(dir, "raft_log.*.jsonl"))
	}
	w.close()
	for _, path := range []string{parts[0], filepath.Join(dir, jsonlstore.LogFile)} {
		whole, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		bad := bytes.Clone(whole)
		bad[len(bytes.TrimRight(bad, " "))/2] ^= 1
		if err := os.WriteFile(path, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := openTestWAL(dir); !errors.Is(err, logstore.ErrCorrupt) || !strings.Contains(err.Error(), path) {
			t.Errorf("a flipped bit in %s: %v", path, err)
		}
		if err := os.WriteFile(path, whole, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	mustOpenWAL(t, dir).close()
}

// Records that do not continue the log are refused. If the log has them anyway, it is damaged.
func TestRecordsThatDoNotFollow(t *testing.T) {
	begin := func(epoch protocol.Epoch, lsn protocol.LSN) Record { return Record{epoch: epoch, lsn: lsn} }
	for name, wrong := range map[string]Record{
		"gap":             putRecord(1, 5, "k", ""),
		"again":           putRecord(1, 3, "k", ""),
		"no begin":        putRecord(2, 4, "k", ""),
		"begin again":     begin(1, 4),
		"epoch goes back": putRecord(1, 4, "k", ""),
	} {
		dir := t.TempDir()
		w := mustOpenWAL(t, dir)
		epochs := []protocol.Epoch{1, 1, 1}
		if name == "epoch goes back" {
			epochs[2] = 2
		}
		if err := w.append(logOf(1, epochs...)); err != nil {
			t.Fatal(err)
		}
		if err := w.append([]Record{wrong}); err == nil {
			t.Errorf("%s: appended", name)
		}
		if last, err := w.position(); err != nil || last.LSN != 3 {
			t.Errorf("%s: at %v, %v", name, last, err)
		}
		stored := w.store().StoreLog(wrong.entry()) == nil // the store knows nothing of epochs
		w.close()
		if _, err := openTestWAL(dir); stored != errors.Is(err, logstore.ErrCorrupt) {
			t.Errorf("%s: stored %v, then opened with %v", name, stored, err)
		}
	}
}

// Random appends, cuts, reads and restarts have the same effect as on a slice.
func TestLogAgainstSlice(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 1))
	dir := t.TempDir()
	w := mustOpenWAL(t, dir)
	defer func() { w.close() }()
	var model []Record
	epoch := protocol.Epoch(0)
	for step := range 400 {
		switch rng.IntN(6) {
		case 0, 1, 2:
			var group []Record
			for range 1 + rng.IntN(20) {
				r := putRecord(0, protocol.LSN(len(model)+len(group)+1), "k", strings.Repeat("v", rng.IntN(3000)))
				if epoch == 0 || rng.IntN(20) == 0 {
					epoch++
					r.change = nil
				}
				r.epoch = epoch
				group = append(group, r)
			}
			if err := w.append(group); err != nil {
				t.Fatal(err)
			}
			model = append(model, group...)
		case 3:
			to := rng.IntN(len(model) + 1)
			if err := w.truncate(protocol.LSN(to)); err != nil {
				t.Fatal(err)
			}
			model = model[:to]
			epoch = 0
			if to > 0 {
				epoch = model[to-1].epoch
			}
		case 4:
			w.close()
			w = mustOpenWAL(t, dir)
		case 5:
			from := 1 + rng.IntN(len(model)+1)
			got, err := w.read(protocol.LSN(from), protocol.MaxLSN, 1+rng.IntN(10000))
			if err != nil || len(got) == 0 && from <= len(model) || !sameRecords(got, model[from-1:from-1+len(got)]) {
				t.Fatalf("step %d: read from %d: %d records, %v", step, from, len(got), err)
			}
		}
		var want protocol.Position
		var lineage protocol.Lineage
		for _, r := range model {
			if want.Timeline != r.epoch {
				lineage = append(lineage, protocol.Segment{Epoch: r.epoch})
			}
			want = r.Position()
			lineage[len(lineage)-1].End = r.lsn
		}
		if got, err := w.position(); err != nil || got != want || !slices.Equal(w.ownLineage(), lineage) {
			t.Fatalf("step %d: %v %v, want %v; %v, want %v", step, got, err, want, w.ownLineage(), lineage)
		}
	}
	if got := readAll(t, w); !sameRecords(got, model) {
		t.Fatal("the log differs from the written records")
	}
}

func TestFailedFlushLatches(t *testing.T) {
	broken := false
	w, err := openWAL(t.TempDir(), *faultyDisk(func(logs []*raft.Log, store func([]*raft.Log) error) error {
		if broken {
			return errFlush
		}
		return store(logs)
	}), hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	defer w.close()
	if err := w.append(logOf(1, 1, 1)); err != nil {
		t.Fatal(err)
	}
	broken = true
	if err := w.append([]Record{putRecord(1, 3, "k", "")}); !errors.Is(err, ErrFailed) || !errors.Is(err, syscall.EIO) {
		t.Fatal(err)
	}
	broken = false // too late: the kernel may have dropped the pages
	if err := w.append([]Record{putRecord(1, 3, "k", "")}); !errors.Is(err, ErrFailed) {
		t.Fatal(err)
	}
	if _, err := w.position(); !errors.Is(err, ErrFailed) {
		t.Fatal(err)
	}
	if _, err := w.read(1, 2, 1); !errors.Is(err, ErrFailed) {
		t.Fatal(err)
	}
	if err := w.truncate(1); !errors.Is(err, ErrFailed) {
		t.Fatal(err)
	}
}
