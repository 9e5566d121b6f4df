package jsonlstore

import (
	"cmp"
	"slices"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// chunkLen is the number of offsets in a chunk of the index.
const chunkLen = 1 << 12

type chunk [chunkLen]int64

// snapshot is an immutable index of the log: its entries, and where they are. For
// every change, the writer creates a new one and swaps the pointer. So readers need
// no lock and never wait for the disk.
//
// Consecutive snapshots share chunks. The writer only fills places after count,
// which readers of older snapshots do not access.
type snapshot struct {
	first  uint64        // index of the first entry if count > 0; deleted entries may precede it in its part
	parts  []*sealedPart // sealed parts in order
	gen    uint64        // incremented by changes that invalidate the offsets of older snapshots
	commit uint64

	// The open part. It is empty only if the log is.
	file   vfs.File
	base   uint64 // index of its first entry, if count > 0
	count  int
	end    int64 // end of its last entry
	chunks []*chunk
}

func (s *snapshot) last() uint64 {
	if s.count == 0 {
		return 0
	}
	return s.base + uint64(s.count) - 1
}

func (s *snapshot) firstIndex() uint64 {
	if s.count == 0 {
		return 0
	}
	return s.first
}

func (s *snapshot) holds(index uint64) bool {
	return s.count > 0 && index >= s.first && index <= s.last()
}

// partOf returns the position in s.parts of the part that contains the entry. index
// must be in s and below s.base.
func (s *snapshot) partOf(index uint64) int {
	n, found := slices.BinarySearchFunc(s.parts, index,
		func(p *sealedPart, index uint64) int { return cmp.Compare(p.First, index) })
	if !found {
		n--
	}
	return n
}

// offset returns the offset of the n-th entry in the open part. If n is count, it
// returns the end of the last entry.
func (s *snapshot) offset(n int) int64 {
	if n == s.count {
		return s.end
	}
	return s.chunks[n/chunkLen][n%chunkLen]
}

// span returns the start and the end of the line of an entry in the open part.
func (s *snapshot) span(index uint64) (from, to int64) {
	n := int(index - s.base)
	return s.offset(n), s.offset(n + 1)
}

// add appends an entry. Call it only on a snapshot that is not published yet.
func (s *snapshot) add(index uint64, offset, end int64) {
	if s.count == 0 {
		s.base, s.chunks = index, nil
		if len(s.parts) == 0 {
			s.first = index
		}
	}
	if s.count/chunkLen == len(s.chunks) {
		// Copy the slice, because older snapshots share its array.
		s.chunks = append(slices.Clip(s.chunks), new(chunk))
	}
	s.chunks[s.count/chunkLen][s.count%chunkLen] = offset
	s.count++
	s.end = end
}

// cutOpen removes the last entries of the open part until count are left. It copies
// the last chunk, because its places will be filled again while older snapshots are
// still in use.
func (s *snapshot) cutOpen(count int) {
	end := s.offset(count)
	s.count, s.end = count, end
	if count == 0 {
		s.first, s.base, s.chunks = 0, 0, nil
		return
	}
	s.chunks = slices.Clone(s.chunks[:(count+chunkLen-1)/chunkLen])
	if count%chunkLen != 0 {
		last := *s.chunks[len(s.chunks)-1]
		s.chunks[len(s.chunks)-1] = &last
	}
}

// index returns the index of the open part, for sealing it.
func (s *snapshot) index() *logfile.Index {
	x := &logfile.Index{Head: logfile.Head{First: s.base, Count: s.count, Bytes: s.end},
		Starts: logfile.NewStarts(s.count, s.end)}
	for n := range s.count {
		x.Starts.Add(s.offset(n))
	}
	return x
}

// trimmed returns s with an open part that starts with the first entry of the log.
// file contains the old content of the open part starting at the offset from.
func (s *snapshot) trimmed(from int64, file vfs.File) *snapshot {
	next := &snapshot{gen: s.gen, commit: s.commit, file: file}
	for n := int(s.first - s.base); n < s.count; n++ {
		next.add(s.base+uint64(n), max(s.offset(n)-from, 0), s.offset(n+1)-from)
	}
	return next
}

// reopen makes a sealed part the open one and deletes all entries after last.
func (s *snapshot) reopen(x *logfile.Index, file vfs.File, last uint64) {
	s.file, s.count, s.end = file, 0, 0
	s.parts = slices.Clip(s.parts[:s.partOf(x.First)])
	first := s.first
	for index := x.First; index <= last; index++ {
		from, to := x.Span(index)
		s.add(index, from, to)
	}
	s.first = first
}
