package blackbox

import (
	"bytes"
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/testkit"
)

// TestLargeEntry stores an entry as large as a whole database, as some programs do,
// and reads it with every function that reads a log.
func TestLargeEntry(t *testing.T) {
	testkit.Sequential(t)
	const size = 64<<20 + 1
	dir := t.TempDir()
	s := mustOpen(t, dir)
	want := &raft.Log{Index: 1, Term: 1, Data: bytes.Repeat([]byte("SQLite format 3\x00"), size/16+1)[:size]}
	if err := errors.Join(s.StoreLog(want), s.StoreLog(&raft.Log{Index: 2, Term: 1}), s.Close()); err != nil {
		t.Fatal(err)
	}
	s = mustOpen(t, dir)
	defer s.Close()
	var got raft.Log
	if err := s.GetLog(1, &got); err != nil || !bytes.Equal(got.Data, want.Data) {
		t.Fatalf("GetLog: %d bytes, %v", len(got.Data), err)
	}
	if r, err := Verify(dir); err != nil || !r.OK() || r.Entries != 2 {
		t.Errorf("Verify: %+v, %v", r, err)
	}
	entries := 0
	for e, err := range Tail(t.Context(), dir, TailOptions{Last: 2}) {
		if err != nil || e.Entry == nil {
			t.Fatalf("Tail: %+v, %v", e, err)
		}
		entries++
	}
	if entries != 2 {
		t.Errorf("Tail yields %d entries", entries)
	}
}
