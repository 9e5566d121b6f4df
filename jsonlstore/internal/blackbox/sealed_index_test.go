package blackbox

import (
	"bytes"
	"errors"
	"io/fs"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/survey"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// sealedSample returns a sealed part with n entries starting at first.
func sealedSample(first uint64, n int) []byte {
	text := []byte("\n  ") // white space that another writer may have left
	for i := range n {
		index := first + uint64(i)
		commit := uint64(0)
		if i%3 == 1 {
			commit = index - 1
		}
		text = codec.AppendLine(text, &raft.Log{Index: index, Term: 1 + uint64(i)/4, Data: bytes.Repeat([]byte{'x'}, i*7)},
			commit, 0)
	}
	return append(text, "    "...)
}

func TestIndexComesBackTheSame(t *testing.T) {
	mem := memfs.New()
	const first, n = 70, 12
	text := sealedSample(first, n)
	p := logfile.Part{Path: logfile.PartPath(memDir, first), First: first, Sealed: true}
	mem.Put(p.Path, text)
	x, err := survey.ScanPart(mem, p, codec.Rules{MaxEntry: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	want := logfile.Head{First: first, Count: n, Bytes: int64(len(text) - 4), MaxTerm: 3,
		Mark: logfile.CommitMark{Index: 80, Commit: 79}}
	if x.Head != want || x.Last() != 81 {
		t.Fatalf("%+v, want %+v", x.Head, want)
	}
	for i := range uint64(n) {
		from, to := x.Span(first + i)
		var l raft.Log
		if err := (codec.Rules{}).Entry(text[from:to], first+i, &l); err != nil {
			t.Fatalf("entry %d: %q: %v", first+i, text[from:to], err)
		}
	}
	for range 2 { // the second in the place of the first
		if made, err := logfile.WriteIndex(mem, memDir, x); !made || err != nil {
			t.Fatal(made, err)
		}
	}
	h, err := logfile.LoadHead(mem, memDir, first)
	if err != nil || h != want {
		t.Fatalf("%+v, %v", h, err)
	}
	y, err := logfile.LoadIndex(mem, memDir, first)
	if err != nil || y.Head != want || !slices.Equal(x.Starts.Short, y.Starts.Short) {
		t.Fatalf("%+v, %v; want %+v", y, err, x)
	}
	if _, err := logfile.LoadIndex(mem, memDir, first+1); !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	// Every damaged byte and every wrong length must be detected.
	good := mem.Files()[logfile.IndexPath(memDir, first)]
	for at := range good {
		bad := slices.Clone(good)
		bad[at] ^= 1 << (at % 8)
		mem.Put(logfile.IndexPath(memDir, first), bad)
		if _, err := logfile.LoadIndex(mem, memDir, first); !errors.Is(err, logfile.ErrBadIndex) {
			t.Fatalf("byte %d: %v", at, err)
		}
		mem.Put(logfile.IndexPath(memDir, first), good[:at])
		if _, err := logfile.LoadHead(mem, memDir, first); !errors.Is(err, logfile.ErrBadIndex) {
			t.Fatalf("%d bytes: %v", at, err)
		}
	}
	mem.Put(logfile.IndexPath(memDir, first), append(slices.Clone(good), 0))
	if _, err := logfile.LoadHead(mem, memDir, first); !errors.Is(err, logfile.ErrBadIndex) {
		t.Fatal(err)
	}
	mem.Put(logfile.IndexPath(memDir, first+1), good)
	if _, err := logfile.LoadHead(mem, memDir, first+1); !errors.Is(err, logfile.ErrBadIndex) {
		t.Fatalf("the index of another part: %v", err)
	}
}

// TestScanPartFindsDamage checks that the remains of an interrupted write count as
// damage in a sealed part.
func TestScanPartFindsDamage(t *testing.T) {
	text := sealedSample(70, 12)
	lines := bytes.SplitAfter(text, []byte("\n"))
	for name, bad := range map[string][]byte{
		"empty":         {},
		"blank":         []byte("   \n  "),
		"cut off":       text[:len(text)-20],
		"zeros behind":  append(slices.Clone(text), 0, 0),
		"a line less":   slices.Concat(append(slices.Clone(lines[:4]), lines[5:]...)...),
		"another first": slices.Concat(lines[2:]...),
		"a bit": slices.Concat(lines[0], lines[1], bytes.Replace(lines[2], []byte("term"), []byte("tern"), 1),
			lines[3]),
		"a line torn":      slices.Concat(lines[0], lines[1][:10]),
		"text behind":      append(slices.Clone(text), "x\n"...),
		"begins too early": sealedSample(69, 2),
	} {
		mem := memfs.New()
		p := logfile.Part{Path: logfile.PartPath(memDir, 70), First: 70, Sealed: true}
		mem.Put(p.Path, bad)
		_, err := survey.ScanPart(mem, p, codec.Rules{MaxEntry: 1 << 20})
		var damage *logstore.CorruptionError
		if !errors.As(err, &damage) || damage.File != p.Path || damage.Line == 0 || damage.Index == 0 || damage.Advice == "" {
			t.Errorf("%s: %v", name, err)
		}
	}
}
