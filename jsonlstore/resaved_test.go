package jsonlstore

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

func FuzzResavedState(f *testing.F) {
	good := encodeState(&stableState{commit: 3, values: map[string][]byte{"key": []byte("a b")}})
	var fields map[string]any
	_ = json.Unmarshal(good, &fields)
	sorted, _ := json.MarshalIndent(fields, "", "\t")
	if decodeResavedState(sorted) == nil {
		f.Fatalf("rejected: %s", sorted)
	}
	f.Add(sorted)
	f.Add(bytes.Replace(sorted, []byte("a b"), []byte("ab"), 1))
	f.Fuzz(func(t *testing.T, text []byte) {
		if st := decodeResavedState(text); st != nil && !st.foreign && !bytes.Equal(encodeState(st), good) {
			t.Fatalf("%q is read as another state", text)
		}
	})
}

// The offsets in the index files no longer fit sealed parts with a byte order mark and CRLF.
func TestResavedParts(t *testing.T) {
	const entries = 40
	files, want := sealedFiles(t, 600, entries)
	dir := t.TempDir()
	for name, text := range files {
		if !strings.HasSuffix(name, indexSuffix) {
			text = append([]byte(byteOrderMark), bytes.ReplaceAll(text, []byte("\n"), []byte("\r\n"))...)
		}
		if err := os.WriteFile(filepath.Join(dir, filepath.Base(name)), text, filePerm); err != nil {
			t.Fatal(err)
		}
	}
	if plan, err := PlanRepair(dir, RepairOptions{}); err != nil || plan.Log.Cut || plan.State.NeedsReset {
		t.Fatalf("a repair would lose something: %+v, %v", plan, err)
	}
	s := mustOpen(t, dir)
	defer s.Close()
	for index, _ := want.FirstIndex(); index <= entries; index++ {
		var a, b raft.Log
		if err := s.GetLog(index, &a); err != nil || want.GetLog(index, &b) != nil || !bytes.Equal(a.Data, b.Data) {
			t.Fatalf("entry %d: %v", index, err)
		}
	}
	if report, err := Verify(dir); err != nil || !report.OK() || report.Sealed == 0 {
		t.Errorf("%+v, %v", report, err)
	}
}
