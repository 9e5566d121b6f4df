package logfile

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"testing"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

const someDir = "/data"

func TestPartNames(t *testing.T) {
	for name, want := range map[string]uint64{
		"raft_log.00000000000000000007.jsonl": 7,
		"raft_log.18446744073709551614.jsonl": logstore.MaxIndex,
		"raft_log.18446744073709551615.jsonl": 0,
		"raft_log.18446744073709551616.jsonl": 0,
		"raft_log.00000000000000000000.jsonl": 0,
		"raft_log.0000000000000000007.jsonl":  0,
		"raft_log.+0000000000000000007.jsonl": 0,
		"raft_log.-0000000000000000007.jsonl": 0,
		"raft_log.0000000000000000_007.jsonl": 0,
		"raft_log.000000000000000000007.json": 0,
		"raft_log.00000000000000000007.index": 0,
		"raft_log.jsonl":                      0,
		"raft_log.jsonl.before-repair-x":      0,
		"Raft_log.00000000000000000007.jsonl": 0,
	} {
		got, ok := ParseName(name, PartSuffix)
		if ok != (want > 0) || ok && got != want {
			t.Errorf("%s: %d, %t", name, got, ok)
		}
		if ok && filepath.Base(PartPath("d", got)) != name {
			t.Errorf("%s: made as %s", name, PartPath("d", got))
		}
	}
}

func TestListParts(t *testing.T) {
	mem := memfs.New()
	if _, err := List(mem, someDir); !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	for _, name := range []string{"raft_log.jsonl", "raft_log.old.jsonl", "raft_log.00000000000000000010.jsonl",
		"raft_log.00000000000000000009.jsonl",
		"raft_log.00000000000000000009.index", "raft_log.00000000000000000003.index", "raft_state.json",
		"raft_log.jsonl.tmp"} {
		mem.Put(filepath.Join(someDir, name), nil)
	}
	parts, err := List(mem, someDir)
	want := []Part{{PartPath(someDir, 9), 9, true}, {PartPath(someDir, 10), 10, true},
		{someDir + "/" + OpenName, 0, false}}
	if err != nil || !slices.Equal(parts.All, want) {
		t.Errorf("%v, %v; want %v", parts, err, want)
	}
	if got := parts.Indexes; !slices.Equal(got, []uint64{3, 9}) {
		t.Errorf("%v, %v", got, err)
	}
}

// TestIndexOfAHugePart covers offsets that need more than four bytes.
func TestIndexOfAHugePart(t *testing.T) {
	x := &Index{Head: Head{First: 5, Count: 3, Bytes: 1 << 33}, Starts: NewStarts(3, 1<<33)}
	for _, at := range []int64{0, 1 << 32, 1<<32 + 1} {
		x.Starts.Add(at)
	}
	text := EncodeIndex(x)
	h, sum, err := decodeHead(text[:indexHeadLen], int64(len(text)))
	if err != nil || h != x.Head {
		t.Fatalf("%+v, %v", h, err)
	}
	y, err := decodeStarts(h, text[indexHeadLen:], sum)
	if err != nil || !slices.Equal(x.Starts.Long, y.Starts.Long) {
		t.Fatalf("%+v, %v", y, err)
	}
}

// FuzzIndex decodes arbitrary index files. A valid index must be the same after it
// is encoded again.
func FuzzIndex(f *testing.F) {
	x := &Index{Head: Head{First: 1, Count: 2, Bytes: 100, MaxTerm: 3, Mark: CommitMark{2, 1}},
		Starts: Starts{Short: []uint32{0, 60}}}
	f.Add(EncodeIndex(x))
	x = &Index{Head: Head{First: logstore.MaxIndex, Count: 1, Bytes: 1 << 40},
		Starts: Starts{Long: []uint64{7}}}
	f.Add(EncodeIndex(x))
	f.Add([]byte(IndexMagic))
	f.Fuzz(func(t *testing.T, text []byte) {
		mem := memfs.New()
		for _, first := range []uint64{1, logstore.MaxIndex} {
			mem.Put(IndexPath(someDir, first), text)
			x, err := LoadIndex(mem, someDir, first)
			if err != nil {
				if !errors.Is(err, ErrBadIndex) {
					t.Fatal(err)
				}
				continue
			}
			if x.First != first || x.Count < 1 {
				t.Fatal(fmt.Sprint(x.Head))
			}
			for i := range x.Count {
				if from, to := x.Span(first + uint64(i)); from < 0 || from >= to || to > x.Bytes {
					t.Fatalf("entry %d lies at %d to %d", i, from, to)
				}
			}
			if !bytes.Equal(EncodeIndex(x), text) {
				t.Fatal("it is decoded as a different index")
			}
		}
	})
}
