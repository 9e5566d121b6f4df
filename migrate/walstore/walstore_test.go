package walstore_test

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/logstore/storetest"
	"github.com/aiondb/aiondb-ha/migrate/walstore"
)

// small is a segment size that fits only a few entries.
var small = walstore.Options{SegmentBytes: 4096}

func openWAL(t testing.TB, dir string) *walstore.Store {
	t.Helper()
	w, err := walstore.Open(dir, small)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func entry(i uint64) *raft.Log {
	l := &raft.Log{Index: i, Term: 1 + i/50, Type: raft.LogType(i % 2), Data: bytes.Repeat([]byte{byte(i)}, int(i%90)+1)}
	if i%3 == 0 {
		l.Extensions, l.AppendedAt = []byte("ext"), time.Unix(int64(i), 7)
	}
	return l
}

func store(t testing.TB, w raft.LogStore, first, last uint64) {
	t.Helper()
	for i := first; i <= last; i++ {
		logs := []*raft.Log{entry(i)}
		if i%5 == 0 && i+1 < last {
			i++
			logs = append(logs, entry(i))
		}
		if err := w.StoreLogs(logs); err != nil {
			t.Fatal(err)
		}
	}
}

func source(t testing.TB, dir string) *walstore.Source {
	t.Helper()
	s, err := walstore.OpenSource(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// check reads all entries and compares them with the stored ones.
func check(t testing.TB, s *walstore.Source, first, last uint64) {
	t.Helper()
	gotFirst, _ := s.FirstIndex()
	gotLast, _ := s.LastIndex()
	if gotFirst != first || gotLast != last {
		t.Fatalf("the source has entries %d to %d, want %d to %d", gotFirst, gotLast, first, last)
	}
	next := first
	if err := s.Each(0, func(l *raft.Log) bool {
		if want := entry(next); !storetest.Same(l, want) {
			t.Fatalf("entry %d is %+v, want %+v", next, l, want)
		}
		next++
		return true
	}); err != nil {
		t.Fatal(err)
	}
	if last > 0 && next != last+1 {
		t.Fatalf("the entries end before %d, want %d", next, last+1)
	}
	for _, i := range []uint64{first, (first + last) / 2, last} {
		var l raft.Log
		if err := s.GetLog(i, &l); last > 0 && (err != nil || !storetest.Same(&l, entry(i))) {
			t.Fatalf("GetLog(%d): %v, %v", i, l, err)
		}
	}
	var l raft.Log
	if err := s.GetLog(last+1, &l); err != raft.ErrLogNotFound { //nolint:errorlint // the bare error is the contract
		t.Fatalf("GetLog(%d): %v", last+1, err)
	}
}

// contents returns the content of every file in dir.
func contents(t testing.TB, dir string) map[string]string {
	t.Helper()
	files := make(map[string]string)
	list, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range list {
		b, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			t.Fatal(err)
		}
		files[e.Name()] = string(b)
	}
	return files
}

func TestSource(t *testing.T) {
	for name, c := range map[string]struct {
		do          func(w *walstore.Store)
		first, last uint64
	}{
		"empty":         {func(*walstore.Store) {}, 0, 0},
		"one":           {func(w *walstore.Store) { store(t, w, 7, 7) }, 7, 7},
		"many segments": {func(w *walstore.Store) { store(t, w, 1, 600) }, 1, 600},
		"front cut":     {func(w *walstore.Store) { store(t, w, 1, 600); must(t, w.DeleteRange(1, 333)) }, 334, 600},
		"tail cut":      {func(w *walstore.Store) { store(t, w, 1, 600); must(t, w.DeleteRange(401, 600)) }, 1, 400},
		"tail cut and more": {func(w *walstore.Store) {
			store(t, w, 1, 600)
			must(t, w.DeleteRange(401, 600))
			store(t, w, 401, 500)
		}, 1, 500},
		"all cut": {func(w *walstore.Store) { store(t, w, 1, 600); must(t, w.DeleteRange(1, 600)) }, 0, 0},
		"all cut and more": {func(w *walstore.Store) {
			store(t, w, 1, 600)
			must(t, w.DeleteRange(1, 600))
			store(t, w, 700, 720)
		}, 700, 720},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			w := openWAL(t, dir)
			must(t, w.SetUint64([]byte("CurrentTerm"), 13))
			must(t, w.Set([]byte("own"), []byte("bytes")))
			c.do(w)
			must(t, w.Close())
			before := contents(t, dir)
			s := source(t, dir)
			check(t, s, c.first, c.last)
			if v, err := s.Get([]byte("CurrentTerm")); err != nil || binary.BigEndian.Uint64(v) != 13 {
				t.Fatalf("CurrentTerm: %x, %v", v, err)
			}
			if keys, err := s.Keys(); err != nil || fmt.Sprintf("%s", keys) != "[CurrentTerm own]" {
				t.Fatalf("Keys: %s, %v", keys, err)
			}
			//nolint:errorlint // the bare error is the contract
			if _, err := s.Get([]byte("none")); err != logstore.ErrKeyNotFound {
				t.Fatalf("Get of a missing key: %v", err)
			}
			must(t, s.Close())
			for name, content := range contents(t, dir) {
				if before[name] != content {
					t.Errorf("%s has changed", name)
				}
			}
		})
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestStore(t *testing.T) {
	open := func(t testing.TB, dir string) logstore.Store { return logstore.Checked(openWAL(t, dir)) }
	absent := storetest.Deviation{Check: "NilAndEmptyBytes",
		Reason: "the format has no absent bytes, only empty ones"}
	storetest.Run(t, func(t testing.TB) logstore.Store { return open(t, filepath.Join(t.TempDir(), "wal")) },
		absent, storetest.Deviation{Check: "EmptyKey", Reason: "bbolt has no empty keys"})
	absent.Check = "EntryRoundTrip"
	storetest.RunPersistent(t, open, absent,
		storetest.Deviation{Check: "MatchesReference", Reason: "the format has no commit index"})
}

func TestInUse(t *testing.T) {
	dir := t.TempDir()
	w := openWAL(t, dir)
	if _, err := walstore.OpenSource(dir); !errors.Is(err, logstore.ErrInUse) {
		t.Fatalf("a source in use: %v", err)
	}
	if _, err := walstore.Open(dir, small); !errors.Is(err, logstore.ErrInUse) {
		t.Fatalf("a store in use: %v", err)
	}
	must(t, w.Close())
}

func TestNotAWAL(t *testing.T) {
	if _, err := walstore.OpenSource(t.TempDir()); !errors.Is(err, walstore.ErrNotWAL) {
		t.Fatalf("an empty directory: %v", err)
	}
	if _, err := walstore.OpenSource(filepath.Join(t.TempDir(), "none")); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("no directory: %v", err)
	}
}

// built creates a directory with several segments and returns their names in order.
func built(t testing.TB, last uint64) (dir string, segments []string) {
	t.Helper()
	dir = t.TempDir()
	w := openWAL(t, dir)
	store(t, w, 1, last)
	must(t, w.Close())
	for name := range contents(t, dir) {
		if strings.HasSuffix(name, ".wal") {
			segments = append(segments, name)
		}
	}
	slices.Sort(segments)
	if len(segments) < 3 {
		t.Fatalf("only %d segments", len(segments))
	}
	return dir, segments
}

// TestTornTail truncates the last segment at any byte. Earlier batches must remain.
func TestTornTail(t *testing.T) {
	dir, segments := built(t, 300)
	path := filepath.Join(dir, segments[len(segments)-1])
	good, err := os.ReadFile(path)
	must(t, err)
	for size := 0; size <= len(good); size += 97 {
		must(t, os.WriteFile(path, good[:size], 0o600))
		s, err := walstore.OpenSource(dir)
		if err != nil {
			t.Fatalf("cut to %d bytes: %v", size, err)
		}
		last, _ := s.LastIndex()
		check(t, s, 1, last)
		s.Close()
	}
}

// TestWritesAfterTornTail continues after a crash that left part of a batch and
// other bytes after it.
func TestWritesAfterTornTail(t *testing.T) {
	dir, segments := built(t, 300)
	files := contents(t, dir)
	name := segments[len(segments)-1]
	for size := 0; size <= len(files[name]); size += 397 {
		files := maps.Clone(files)
		files[name] = files[name][:size] + strings.Repeat("\xff", 500)
		dir := t.TempDir()
		for name, content := range files {
			must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
		}
		w := openWAL(t, dir)
		last, err := w.LastIndex()
		must(t, err)
		store(t, w, last+1, last+1)
		must(t, w.Close())
		s := source(t, dir)
		check(t, s, 1, last+1)
		if s.Torn() != "" {
			t.Errorf("truncated to %d bytes, then written: %s", size, s.Torn())
		}
	}
}

// TestDamage flips random bits in segments with acknowledged entries. The damage
// must be detected, unless it is in unused bytes.
//
//test:long
func TestDamage(t *testing.T) {
	dir, segments := built(t, 400)
	rng := rand.New(rand.NewPCG(5, 6))
	found := 0
	for i, name := range segments {
		path := filepath.Join(dir, name)
		good, err := os.ReadFile(path)
		must(t, err)
		for range 60 {
			bad := bytes.Clone(good)
			at := rng.IntN(len(bad))
			bad[at] ^= 1 << rng.IntN(8)
			must(t, os.WriteFile(path, bad, 0o600))
			s, err := walstore.OpenSource(dir)
			if err != nil {
				if !errors.Is(err, logstore.ErrCorrupt) || !strings.Contains(err.Error(), name) {
					t.Fatalf("%s, byte %d: %v", name, at, err)
				}
				found++
				continue
			}
			// Damage to the last batch looks like an interrupted write.
			last, _ := s.LastIndex()
			if i < len(segments)-1 && last != 400 || last < 395 {
				t.Fatalf("%s, byte %d: the log silently ends with %d", name, at, last)
			}
			check(t, s, 1, last)
			s.Close()
		}
		must(t, os.WriteFile(path, good, 0o600))
	}
	if found == 0 {
		t.Fatal("no damage was detected")
	}
	must(t, os.Remove(filepath.Join(dir, segments[1])))
	if _, err := walstore.OpenSource(dir); !errors.Is(err, logstore.ErrCorrupt) {
		t.Fatalf("without its second segment: %v", err)
	}
}

// editList changes the list of segments.
func editList(t testing.TB, dir string, edit func(segments []any) []any) {
	t.Helper()
	db, err := bbolt.Open(filepath.Join(dir, "wal-meta.db"), 0o600, nil)
	must(t, err)
	must(t, db.Update(func(tx *bbolt.Tx) error {
		bucket := tx.Bucket([]byte("wal-meta"))
		var list map[string]any
		if err := json.Unmarshal(bucket.Get([]byte("m")), &list); err != nil {
			return err
		}
		list["Segments"] = edit(list["Segments"].([]any))
		text, err := json.Marshal(list)
		return errors.Join(err, bucket.Put([]byte("m"), text))
	}))
	must(t, db.Close())
}

// TestSealedWithoutIndex reads a directory that raft-wal v0.4.0 cannot open after
// it deleted a suffix: the sealed segment has no index frame.
func TestSealedWithoutIndex(t *testing.T) {
	dir := t.TempDir()
	w := openWAL(t, dir)
	store(t, w, 1, 20)
	must(t, w.Close())
	editList(t, dir, func(segments []any) []any {
		only := segments[0].(map[string]any)
		only["SealTime"], only["MaxIndex"] = time.Now(), 10
		return segments
	})
	check(t, source(t, dir), 1, 10)
}

// TestSealedButNotInList opens a directory after a crash between sealing a segment
// and updating the list.
func TestSealedButNotInList(t *testing.T) {
	dir := t.TempDir()
	w := openWAL(t, dir)
	var last uint64
	for size := int64(0); size < int64(small.SegmentBytes); {
		last++
		store(t, w, last, last)
		files, err := filepath.Glob(filepath.Join(dir, "*.wal"))
		must(t, err)
		info, err := os.Stat(files[0])
		must(t, err)
		size = info.Size()
	}
	must(t, w.Close())
	sealed := func(segments []any) map[string]any {
		if len(segments) == 2 {
			full, next := segments[0].(map[string]any), segments[1].(map[string]any)
			if full["IndexStart"] != 0.0 && next["MaxIndex"] == 0.0 {
				return full
			}
		}
		t.Fatalf("the list is %v, want a sealed segment and an open one", segments)
		return nil
	}
	editList(t, dir, func(segments []any) []any {
		full := sealed(segments)
		full["SealTime"], full["MaxIndex"], full["IndexStart"] = time.Time{}, 0, 0
		return segments[:1]
	})
	must(t, openWAL(t, dir).Close())
	editList(t, dir, func(segments []any) []any {
		sealed(segments)
		return segments
	})
	check(t, source(t, dir), 1, last)
}

// FuzzOpenSource reads arbitrary segments with a valid list of segments. Reading
// must terminate, with or without an error, but without a panic.
func FuzzOpenSource(f *testing.F) {
	dir := f.TempDir()
	w := openWAL(f, dir)
	store(f, w, 1, 9)
	must(f, w.Close())
	files := contents(f, dir)
	var name string
	for n := range files {
		if strings.HasSuffix(n, ".wal") {
			name = n
		}
	}
	segment := strings.TrimRight(files[name], "\x00")
	f.Add([]byte(segment))
	f.Add([]byte(segment[:len(segment)-30]))
	f.Add([]byte(segment[:200] + strings.Repeat("\x00", 64) + segment[200:]))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, segment []byte) {
		dir := t.TempDir()
		must(t, os.WriteFile(filepath.Join(dir, "wal-meta.db"), []byte(files["wal-meta.db"]), 0o600))
		must(t, os.WriteFile(filepath.Join(dir, name), segment, 0o600))
		s, err := walstore.OpenSource(dir)
		if err != nil {
			return
		}
		defer s.Close()
		first, _ := s.FirstIndex()
		last, _ := s.LastIndex()
		next := first
		if err := s.Each(0, func(l *raft.Log) bool {
			if l.Index != next {
				t.Fatalf("entry %d follows %d", l.Index, next-1)
			}
			next++
			return true
		}); err == nil && last > 0 && next != last+1 {
			t.Fatalf("the bounds are %d to %d, but the last entry is %d", first, last, next-1)
		}
	})
}
