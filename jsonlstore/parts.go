package jsonlstore

import (
	"fmt"
	"math"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// A log consists of several files, its parts, in the order of their entries:
//
//	raft_log.00000000000000000001.jsonl   a sealed part, which never changes
//	raft_log.00000000000000000001.index   the offsets of its entries; can be rebuilt
//	raft_log.00000000000000065537.jsonl
//	raft_log.00000000000000065537.index
//	raft_log.jsonl                        the open part, which is appended to
//
// The number is the index of the first entry in the part. The open part is empty
// only if the log is. Entries below first_index in raft_state.json are deleted,
// even if their lines still exist.

// part is one file of a log.
type part struct {
	path   string
	first  uint64 // index of its first entry, from its name; 0: the open part
	sealed bool
}

const (
	partPrefix  = "raft_log."
	partSuffix  = ".jsonl"
	indexSuffix = ".index"
	partDigits  = 20 // length of the number in a name
)

func partPath(dir string, first uint64) string {
	return filepath.Join(dir, fmt.Sprintf("%s%0*d%s", partPrefix, partDigits, first, partSuffix))
}

// indexPath returns the path of the index file of a part.
func indexPath(dir string, first uint64) string {
	return filepath.Join(dir, fmt.Sprintf("%s%0*d%s", partPrefix, partDigits, first, indexSuffix))
}

// parsePartName returns the number in the name of a sealed part or an index file.
// ok is false for all other names.
func parsePartName(name, suffix string) (first uint64, ok bool) {
	digits, ok := strings.CutPrefix(name, partPrefix)
	if !ok {
		return 0, false
	}
	if digits, ok = strings.CutSuffix(digits, suffix); !ok || len(digits) != partDigits {
		return 0, false
	}
	first, err := strconv.ParseUint(digits, 10, 64)
	return first, err == nil && strings.Trim(digits, "0123456789") == "" && first > 0 && first <= logstore.MaxIndex
}

// listing contains the files of a log. After a crash, a sealed part may be a second name of the open
// part, and there may be parts below first_index.
type listing struct {
	all     []part   // the parts in the order of their entries, with the open part last
	indexes []uint64 // the numbers of the index files
}

// listParts lists the files of the log in dir.
func listParts(fsys vfs.FS, dir string) (l listing, err error) {
	names, err := fsys.ReadDir(dir)
	if err != nil {
		return l, fmt.Errorf("listing %s: %w", dir, err)
	}
	for _, name := range names { // sorted; the numbers have leading zeros
		if first, ok := parsePartName(name, partSuffix); ok || name == LogFile {
			l.all = append(l.all, part{path: filepath.Join(dir, name), first: first, sealed: ok})
		} else if first, ok := parsePartName(name, indexSuffix); ok {
			l.indexes = append(l.indexes, first)
		}
	}
	return l, nil
}

// partHead describes a sealed part without the offsets of its entries.
type partHead struct {
	first   uint64     // index of the first entry
	count   int        // number of entries, at least one
	bytes   int64      // length up to the end of the last entry; spaces may follow
	maxTerm uint64     // highest term of all entries
	mark    commitMark // last commit index in the part; zero: none
}

func (h *partHead) last() uint64 { return h.first + uint64(h.count) - 1 }

// partIndex is the index of a sealed part: its head, and the offsets of its entries.
type partIndex struct {
	partHead
	starts starts
}

// span returns the start and the end of the line of an entry.
func (x *partIndex) span(index uint64) (from, to int64) {
	n := int(index - x.first)
	if from = x.starts.at(n); n == x.count-1 {
		return from, x.bytes
	}
	return from, x.starts.at(n + 1)
}

// starts contains ascending offsets. They have 4 bytes each, or 8 in a large part.
type starts struct {
	short []uint32
	long  []uint64
}

func newStarts(count int, bytes int64) starts {
	if bytes <= math.MaxUint32 {
		return starts{short: make([]uint32, 0, count)}
	}
	return starts{long: make([]uint64, 0, count)}
}

func (s *starts) add(offset int64) {
	if s.long != nil {
		s.long = append(s.long, uint64(offset))
	} else {
		s.short = append(s.short, uint32(offset))
	}
}

func (s *starts) at(n int) int64 {
	if s.long != nil {
		return int64(s.long[n])
	}
	return int64(s.short[n])
}
