package blackbox

import (
	"errors"
	"fmt"
	"testing"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/logstore/storetest"
)

// TestStateThatGrows checks that a state that needs more sectors is written to a
// new file, and that a crash loses nothing.
func TestStateThatGrows(t *testing.T) {
	mem := memfs.New()
	s := mustOpen(t, memDir, onMem(mem))
	ref := logstore.NewMemory()
	for i := range 8 {
		for _, store := range []logstore.Store{s, ref} {
			if err := store.Set([]byte("other"), make([]byte, i*200)); err != nil {
				t.Fatal(err)
			}
		}
		checkImage(t, history{acked: ref.Clone()}, mem.CrashClone(memfs.LoseEverything), fmt.Sprint("length ", i*200))
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestStateIsWrittenOver checks that the third and later changes create no file and
// change no file's length, until the state needs more sectors.
func TestStateIsWrittenOver(t *testing.T) {
	mem := memfs.New()
	s := mustOpen(t, memDir, onMem(mem))
	defer s.Close()
	ref := logstore.NewMemory()
	kinds := make(map[memfs.Kind]int)
	mem.Hook = func(op memfs.Op) memfs.Verdict {
		kinds[op.Kind]++
		return memfs.Verdict{}
	}
	for term := range uint64(20) {
		if term == 3 {
			clear(kinds)
		}
		for _, store := range []logstore.Store{s, ref} {
			if err := errors.Join(store.SetUint64([]byte(logstore.KeyCurrentTerm), term+1),
				store.SetUint64([]byte(logstore.KeyLastVoteTerm), term+1),
				store.Set([]byte(logstore.KeyLastVoteCand), []byte("2@10.0.0.2:7600"))); err != nil {
				t.Fatal(err)
			}
		}
	}
	const n = 17 * 3
	if len(kinds) != 2 || kinds[memfs.Write] != 2*n || kinds[memfs.Sync] != 2*n {
		t.Errorf("%v", kinds)
	}
	if d := storetest.DiffStable(ref, s); d != "" {
		t.Error(d)
	}
}

// TestNilValueOnDisk opens the file that Set(key, nil) leaves. A program that used
// raft-boltdb before expects nil. But an empty candidate is a vote, and must not look
// like a missing one.
func TestNilValueOnDisk(t *testing.T) {
	dir := t.TempDir()
	key, candidate := []byte("key"), []byte(logstore.KeyLastVoteCand)
	s := mustOpen(t, dir)
	err := errors.Join(s.Set(key, []byte("value")), s.Set(key, nil), s.SetUint64([]byte(logstore.KeyLastVoteTerm), 3),
		s.Set(candidate, nil), s.Close())
	if err != nil {
		t.Fatal(err)
	}
	s = mustOpen(t, dir)
	defer s.Close()
	if got, err := s.Get(key); got != nil || err != nil {
		t.Errorf("Get = %#v, %v; want nil, nil", got, err)
	}
	if got, err := s.Get(candidate); got == nil || len(got) != 0 || err != nil {
		t.Errorf("Get(LastVoteCand) = %#v, %v; want no bytes, but not nil", got, err)
	}
}
