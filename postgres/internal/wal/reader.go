package wal

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"slices"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The layout of the WAL, from PostgreSQL's headers xlog_internal.h and xlogrecord.h.
const (
	PageSize        = 8192
	pageHeader      = 24
	longPageHeader  = 40 // of the first page of a segment
	recordHeader    = 24
	recordAlignment = 8

	pageFlagsAt, pageTimelineAt, pageAddressAt, pageRemainderAt    = 2, 4, 8, 16
	recordPreviousAt, recordInfoAt, recordManagerAt, recordCheckAt = 8, 16, 17, 20
	systemAt, segmentSizeAt, pageSizeAt                            = 24, 32, 36 // in a long header

	pageContinues  = 0x1  // the page starts with the rest of a record
	pageOverwrites = 0x8  // the rest of a record was lost in a crash, and a new record starts here
	switchInfo     = 0x40 // with resource manager 0: the rest of the segment is unused

	transactionManager = 1 // the resource manager of commits, prepared transactions and rollbacks
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// walReader reads the records of one lineage from the files, and accepts those that recovery would.
type walReader struct {
	dir     Dir
	lineage protocol.Lineage
	limit   protocol.LSN // records that end later do not count

	segments map[protocol.LSN]segment // by their start
	buffer   [PageSize]byte
	loaded   protocol.LSN // the page in buffer; 0: none
	err      error        // an I/O error, which must not pass for the end of the WAL
}

// segment is an open WAL file. The zero value is a missing one.
type segment struct {
	file *os.File
	end  protocol.LSN // where the lineage leaves the timeline of the file
}

// record is the extent of a WAL record. The zero value is none.
type record struct {
	start, end protocol.LSN
	previous   protocol.LSN // 0: initdb or pg_resetwal has written it
	check      uint32
	manager    byte
}

func newWALReader(dir Dir, lineage protocol.Lineage, limit protocol.LSN) *walReader {
	return &walReader{dir: dir, lineage: lineage, limit: limit, segments: map[protocol.LSN]segment{}}
}

// close closes the open files, after a sync if that is asked for. The reader stays usable.
func (r *walReader) close(sync bool) {
	for _, s := range r.segments {
		if s.file == nil {
			continue
		}
		if sync {
			r.err = errors.Join(r.err, s.file.Sync())
		}
		_ = s.file.Close()
	}
	clear(r.segments)
}

// segmentAt opens the file with the byte at lsn. The latest timeline that has one counts.
func (r *walReader) segmentAt(lsn protocol.LSN) segment {
	start := r.dir.segmentStart(lsn)
	found, known := r.segments[start]
	if known {
		return found
	}
	for i, s := range slices.Backward(r.lineage) {
		if s.End <= start {
			break
		}
		if i > 0 && start < r.dir.segmentStart(r.lineage[i-1].End) {
			continue
		}
		f, err := files.OpenPolled(r.dir.File(s.Epoch, start))
		if err == nil {
			found = segment{f, s.End}
			break
		}
		if !errors.Is(err, os.ErrNotExist) {
			r.err = err
		}
	}
	r.segments[start] = found
	return found
}

// load reads the page with the byte at lsn, and reports whether it has been written. A file that
// PostgreSQL has prepared or recycled has pages with other addresses. After a fork it also recycles the files that
// the old timeline has beyond it. Such a file may keep its number, and only the timeline in its pages gives it away.
func (r *walReader) load(lsn protocol.LSN) bool {
	page := lsn - lsn%PageSize
	if page == r.loaded {
		return page != 0
	}
	r.loaded = 0
	s := r.segmentAt(page)
	if s.file == nil {
		return false
	}
	_, err := s.file.ReadAt(r.buffer[:], int64(page-r.dir.segmentStart(page))) //nolint:gosec // within a segment
	if err != nil && !errors.Is(err, io.EOF) {
		r.err = err
	}
	abandoned := protocol.Epoch(binary.NativeEndian.Uint32(r.buffer[pageTimelineAt:])) < r.lineage.EpochAt(page+1)
	if err == nil && !abandoned && binary.NativeEndian.Uint64(r.buffer[pageAddressAt:]) == uint64(page) {
		r.loaded = page
	}
	return r.loaded != 0
}

func (r *walReader) flagged(flag uint16) bool {
	return binary.NativeEndian.Uint16(r.buffer[pageFlagsAt:])&flag != 0
}

// remainder returns how many bytes of an earlier record follow the header of the loaded page.
func (r *walReader) remainder() protocol.LSN {
	if !r.flagged(pageContinues) {
		return 0
	}
	return protocol.LSN(binary.NativeEndian.Uint32(r.buffer[pageRemainderAt:]))
}

// skipHeader returns the first position from lsn on that is not in the header of a page.
func (r *walReader) skipHeader(lsn protocol.LSN) protocol.LSN {
	switch {
	case lsn == r.dir.segmentStart(lsn):
		return lsn + longPageHeader
	case lsn%PageSize == 0:
		return lsn + pageHeader
	}
	return lsn
}

func align(lsn protocol.LSN) protocol.LSN {
	return (lsn + recordAlignment - 1) &^ (recordAlignment - 1)
}

// read returns the record at a position if it is whole. previous is the start of the one before, or 0.
func (r *walReader) read(at, previous protocol.LSN) record {
	if !r.load(at) || at%PageSize == 0 && r.flagged(pageContinues) {
		return record{}
	}
	start := r.skipHeader(at)
	left := protocol.LSN(binary.NativeEndian.Uint32(r.buffer[start%PageSize:]))
	if left < recordHeader {
		return record{}
	}
	var header [recordHeader]byte
	filled, sum := 0, uint32(0)
	for at = start; left > 0; {
		if at%PageSize == 0 {
			switch {
			case at >= r.limit || !r.load(at):
				return record{}
			case r.flagged(pageOverwrites):
				return r.read(at, previous)
			case r.remainder() != left:
				return record{}
			}
			at = r.skipHeader(at)
		}
		size := min(left, PageSize-at%PageSize)
		part := r.buffer[at%PageSize:][:size]
		n := copy(header[filled:], part)
		filled, sum = filled+n, crc32.Update(sum, castagnoli, part[n:])
		at, left = at+size, left-size
	}
	end := align(at)
	if header[recordManagerAt] == 0 && header[recordInfoAt]&0xF0 == switchInfo {
		end = r.dir.segmentStart(end + protocol.LSN(r.dir.SegmentSize) - 1)
	}
	found := record{start: start, end: end, check: binary.NativeEndian.Uint32(header[recordCheckAt:]),
		previous: protocol.LSN(binary.NativeEndian.Uint64(header[recordPreviousAt:])), manager: header[recordManagerAt]}
	intact := crc32.Update(sum, castagnoli, header[:recordCheckAt]) == found.check
	linked := previous == 0 || found.previous == previous
	if !intact || !linked || end > min(r.limit, r.segmentAt(end-1).end) {
		return record{}
	}
	return found
}

// last returns the last whole record. The WAL must have no hole before reached, where the search starts.
func (r *walReader) last(reached protocol.LSN) (last record) {
	for page := (reached - 1) &^ (PageSize - 1); last.end == 0; page -= PageSize {
		if page == 0 || r.segmentAt(page).file == nil {
			return record{}
		}
		if r.load(page) {
			if first := r.skipHeader(page) + align(r.remainder()); first < min(page+PageSize, reached) {
				last = r.read(first, 0)
			}
		}
	}
	for {
		next := r.read(last.end, last.start)
		if next.end == 0 {
			return last
		}
		last = next
	}
}

// skipSegments moves reached to the start of the last segment in use. PostgreSQL syncs each segment
// before it writes to the next, so there is no hole before that.
func (r *walReader) skipSegments(reached protocol.LSN) protocol.LSN {
	for {
		next := r.dir.segmentStart(reached) + protocol.LSN(r.dir.SegmentSize)
		if !r.load(next) {
			return reached
		}
		reached = next
		r.close(false)
	}
}
