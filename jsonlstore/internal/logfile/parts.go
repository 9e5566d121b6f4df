// Package logfile handles one file of a log: its name, its lines, its room and its index file.
package logfile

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

// OpenName is the name of the open part.
const OpenName = "raft_log.jsonl"

// ExpectedName holds the last index of the log while the open part may lack entries that the store cannot
// restore. Without it, the next Open could not tell the shortened log from a complete one.
const ExpectedName = "raft_log.expected"

// Part is one file of a log.
type Part struct {
	Path   string
	First  uint64 // index of its first entry, from its name; 0: the open part
	Sealed bool
}

const (
	partPrefix  = "raft_log."
	PartSuffix  = ".jsonl"
	IndexSuffix = ".index"
	partDigits  = 20 // length of the number in a name
)

func PartPath(dir string, first uint64) string {
	return filepath.Join(dir, fmt.Sprintf("%s%0*d%s", partPrefix, partDigits, first, PartSuffix))
}

// IndexPath returns the path of the index file of a part.
func IndexPath(dir string, first uint64) string {
	return filepath.Join(dir, fmt.Sprintf("%s%0*d%s", partPrefix, partDigits, first, IndexSuffix))
}

// ParseName returns the number in the name of a sealed part or an index file.
// ok is false for all other names.
func ParseName(name, suffix string) (first uint64, ok bool) {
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

// Listing contains the files of a log. After a crash, a sealed part may be a second name of the open
// part, and there may be parts below first_index.
type Listing struct {
	All     []Part   // the parts in the order of their entries, with the open part last
	Indexes []uint64 // the numbers of the index files
}

// List lists the files of the log in dir.
func List(fsys vfs.FS, dir string) (l Listing, err error) {
	names, err := fsys.ReadDir(dir)
	if err != nil {
		return l, fmt.Errorf("listing %s: %w", dir, err)
	}
	for _, name := range names { // sorted; the numbers have leading zeros
		if first, ok := ParseName(name, PartSuffix); ok || name == OpenName {
			l.All = append(l.All, Part{Path: filepath.Join(dir, name), First: first, Sealed: ok})
		} else if first, ok := ParseName(name, IndexSuffix); ok {
			l.Indexes = append(l.Indexes, first)
		}
	}
	return l, nil
}

// CommitMark is a commit index in the line of an entry.
type CommitMark struct{ Index, Commit uint64 }

// Head describes a sealed part without the offsets of its entries.
type Head struct {
	First   uint64     // index of the first entry
	Count   int        // number of entries, at least one
	Bytes   int64      // length up to the end of the last entry; spaces may follow
	MaxTerm uint64     // highest term of all entries
	Mark    CommitMark // last commit index in the part; zero: none
}

func (h *Head) Last() uint64 { return h.First + uint64(h.Count) - 1 }

// Index is the index of a sealed part: its head, and the offsets of its entries.
type Index struct {
	Head
	Starts Starts
}

// Span returns the start and the end of the line of an entry.
func (x *Index) Span(index uint64) (from, to int64) {
	n := int(index - x.First)
	if from = x.Starts.At(n); n == x.Count-1 {
		return from, x.Bytes
	}
	return from, x.Starts.At(n + 1)
}

// Starts contains ascending offsets. They have 4 bytes each, or 8 in a large part.
type Starts struct {
	Short []uint32
	Long  []uint64
}

func NewStarts(count int, bytes int64) Starts {
	if bytes <= math.MaxUint32 {
		return Starts{Short: make([]uint32, 0, count)}
	}
	return Starts{Long: make([]uint64, 0, count)}
}

func (s *Starts) Add(offset int64) {
	if s.Long != nil {
		s.Long = append(s.Long, uint64(offset))
	} else {
		s.Short = append(s.Short, uint32(offset))
	}
}

func (s *Starts) At(n int) int64 {
	if s.Long != nil {
		return int64(s.Long[n])
	}
	return int64(s.Short[n])
}
