package blackbox

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/testkit"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/logstore/storetest"
)

// copyingFS calls a function once, when the copy of the open part is synced for the
// first time.
type copyingFS struct {
	vfs.FS
	onSync func()
}

type copyingFile struct {
	vfs.File
	fs *copyingFS
}

func (c *copyingFS) Create(name string, perm fs.FileMode) (vfs.File, error) {
	f, err := c.FS.Create(name, perm)
	if err != nil || name != memTemp {
		return f, err
	}
	return &copyingFile{f, c}, nil
}

func (f *copyingFile) Sync() error {
	if call := f.fs.onSync; call != nil {
		f.fs.onSync = nil
		call()
	}
	return f.File.Sync()
}

// TestWritesDoNotWaitForACopy deletes entries at the front of the open part. While the
// remaining ones are copied, other writes must succeed, and the result must have them.
func TestWritesDoNotWaitForACopy(t *testing.T) {
	const last = 9
	store := func(from, to, term uint64) func(logstore.Store) error {
		return func(s logstore.Store) error { return s.StoreLogs(someLogs(from, to, term)) }
	}
	for what, meanwhile := range map[string][]func(logstore.Store) error{
		"nothing":           nil,
		"an append":         {store(last+1, last+1, 2)},
		"many appends":      {store(last+1, last+30, 2)}, // more than fit into the room of the copy
		"a new part":        {store(last+1, last+30, 2), store(last+31, last+31, 2), store(last+32, last+32, 2)},
		"another tail":      {func(s logstore.Store) error { return s.DeleteRange(7, last) }, store(7, last+1, 3)},
		"a shorter tail":    {func(s logstore.Store) error { return s.DeleteRange(7, last) }},
		"a deleted prefix":  {func(s logstore.Store) error { return s.DeleteRange(1, 2) }},
		"the same deletion": {func(s logstore.Store) error { return s.DeleteRange(1, 3) }, store(last+1, last+2, 2)},
	} {
		mem, ref := memfs.New(), logstore.NewMemory()
		hooked := &copyingFS{FS: mem}
		s := mustOpen(t, memDir, inParts(hooked, 1500))
		both := []logstore.Store{s, ref}
		for _, store := range both {
			mustStoreIn(t, store, someLogs(1, 5, 1))
			mustStoreIn(t, store, someLogs(6, last, 1))
		}
		called := false
		hooked.onSync = func() {
			called = true
			done := make(chan error, 1)
			go func() {
				for _, write := range meanwhile {
					for _, store := range both {
						if err := write(store); err != nil {
							done <- err
							return
						}
					}
				}
				done <- nil
			}()
			select {
			case err := <-done:
				if err != nil {
					t.Errorf("%s: %v", what, err)
				}
			case <-time.After(20 * time.Second):
				t.Fatalf("%s waits for the copy", what)
			}
		}
		mustDelete(t, s, 1, 4)
		if err := ref.DeleteRange(1, 4); err != nil {
			t.Fatal(err)
		}
		if !called {
			t.Fatalf("%s: nothing was copied", what)
		}
		checkImage(t, history{acked: ref.Clone(), parts: 1500}, mem.CrashClone(memfs.LoseEverything), what)
		for range 2 {
			checkFiles(t, s, mem, what)
			if d := storetest.Diff(ref, s); d != "" {
				t.Fatalf("%s: %s", what, d)
			}
			next, _ := ref.LastIndex()
			for _, store := range both {
				mustStoreIn(t, store, someLogs(next+1, next+1, 4))
			}
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestCrashDuringACopy stops the machine at every operation of a deletion, while other writes
// succeed during its copy.
func TestCrashDuringACopy(t *testing.T) {
	testkit.Sequential(t)
	const last, parts = 9, 1500
	tail := storetest.Op{Name: "delete the tail", Do: func(s logstore.Store) error { return s.DeleteRange(8, last) }}
	images := 0
	for what, meanwhile := range map[string][]storetest.Op{
		"an append":    {storeOp(last+1, last+1, 100)},
		"many appends": {storeOp(last+1, last+9, 100), storeOp(last+10, last+10, 900)},
		"another tail": {tail, storeOp(8, last+2, 50)},
	} {
		run := func(fs *memfs.FS) (h history) {
			h = history{acked: logstore.NewMemory(), parts: parts}
			hooked := &copyingFS{FS: fs}
			s, err := Open(memDir, inParts(hooked, parts))
			if err != nil {
				return h
			}
			do := func(op storetest.Op) {
				switch err := op.Do(s); {
				case err == nil: // also if the machine stopped in the cleanup after it
					if err := op.Do(h.acked); err != nil {
						t.Fatalf("%s: %s: the reference returned %v", what, op.Name, err)
					}
				case !fs.Crashed():
					t.Fatalf("%s: %s: %v", what, op.Name, err)
				case h.inFlight == nil:
					h.inFlight = &op
				}
			}
			do(storeOp(1, last, 50))
			hooked.onSync = func() {
				for _, op := range meanwhile {
					if !fs.Crashed() {
						do(op)
					}
				}
			}
			do(storetest.Op{Name: "delete the front", Do: func(s logstore.Store) error { return s.DeleteRange(1, 4) }})
			if hooked.onSync != nil && !fs.Crashed() {
				t.Fatalf("%s: nothing was copied", what)
			}
			if next, _ := h.acked.LastIndex(); !fs.Crashed() {
				do(storeOp(next+1, next+1, 10))
			}
			_ = s.Close()
			return h
		}
		whole := memfs.New()
		run(whole)
		for n := 1; n <= whole.Ops(); n++ {
			for _, short := range []float64{0, 0.5, 1} {
				fs := crashAt(n, short)
				images += checkLosses(t, run(fs), fs, fmt.Sprintf("%s, crash at operation %d", what, n))
			}
		}
	}
	t.Logf("%d crash images", images)
}

// TestCloseDuringACopy closes the store while a deletion copies entries. Nothing is
// deleted, and nothing remains of the copy.
func TestCloseDuringACopy(t *testing.T) {
	mem := memfs.New()
	hooked := &copyingFS{FS: mem}
	s := mustOpen(t, memDir, onMem(hooked))
	mustStore(t, s, someLogs(1, 9, 1))
	hooked.onSync = func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
	if err := s.DeleteRange(1, 4); !errors.Is(err, logstore.ErrClosed) {
		t.Errorf("the deletion returned %v", err)
	}
	if _, ok := mem.Files()[memTemp]; ok {
		t.Errorf("%s remains", memTemp)
	}
	s = mustOpen(t, memDir, onMem(mem))
	if first, err := s.FirstIndex(); first != 1 || err != nil {
		t.Errorf("the log begins with %d, %v", first, err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestCopyIsSyncedInPieces checks that the sync of an append never waits for most of a
// large copy.
func TestCopyIsSyncedInPieces(t *testing.T) {
	const size, most = 700 << 10, 1<<20 + fileutil.ReadChunk + testRoom
	mem := memfs.New()
	s := mustOpen(t, memDir, onMem(mem))
	for i := range uint64(8) {
		mustStore(t, s, []*raft.Log{{Index: i + 1, Data: bytes.Repeat([]byte{'a'}, size)}})
	}
	var pieces []int
	unsynced := 0
	mem.Hook = func(op memfs.Op) memfs.Verdict {
		switch {
		case op.Name == memTemp && op.Kind == memfs.Write:
			unsynced += op.Len
		case op.Name == memTemp && op.Kind == memfs.Sync:
			pieces, unsynced = append(pieces, unsynced), 0
		}
		return memfs.Verdict{}
	}
	mustDelete(t, s, 1, 1)
	if len(pieces) < 4 || slices.Max(pieces) > most {
		t.Errorf("bytes before each sync: %d", pieces)
	}
	mem.Hook = nil
	for i := range uint64(7) {
		var l raft.Log
		if err := s.GetLog(i+2, &l); err != nil || len(l.Data) != size {
			t.Errorf("entry %d: %d bytes, %v", i+2, len(l.Data), err)
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}
