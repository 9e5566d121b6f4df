package wal

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Head opens the WAL file that begins at from, and returns up to where a primary with a lineage has the same bytes on
// one of its timelines. Those are whole records with valid checksums, and they end within the file. Head returns nil if
// there are none, or after any error.
func (t *Tracker) Head(theirs protocol.Lineage, timeline protocol.Epoch, from protocol.LSN) (*os.File, protocol.LSN) {
	control, unread := ReadControlHead(t.data)
	own, err := t.End()
	i := slices.IndexFunc(theirs, func(s protocol.Segment) bool { return s.Epoch == timeline })
	if err != nil || unread != nil || i < 0 {
		return nil, 0
	}
	t.mu.Lock()
	w := t.dir
	t.mu.Unlock()
	shared := min(theirs.CommonPrefix(own.Own()), theirs[i].End)
	// The rest of a file is no record after a switch to the next one, and may not have arrived. The primary may as well
	// send a single page, whose header cannot be compared with another one.
	if w.SegmentSize == 0 || from != w.segmentStart(shared) {
		return nil, 0
	}
	r := newWALReader(w, own.Lineage, shared)
	defer r.close(false)
	until := r.last(from + longPageHeader + 1).end // it begins with the record that reaches into the file
	if until <= from+PageSize || !r.soundPages(from, until, control.System) || r.err != nil {
		return nil, 0
	}
	file := r.segmentAt(from).file
	delete(r.segments, from) // so that it stays open
	return file, until
}

// soundPages checks the headers of the pages from the start of a file up to a position. No checksum covers them.
func (r *walReader) soundPages(from, until protocol.LSN, system string) bool {
	const pageIsLong, pageFlags = 0x2, 0xF
	order := binary.NativeEndian
	var magic uint16 // it changes with each version of PostgreSQL
	var timeline protocol.Epoch
	for page := from; page < until; page += PageSize {
		if !r.load(page) || r.flagged(^uint16(pageFlags)) || r.flagged(pageIsLong) != (page == from) {
			return false
		}
		if page == from {
			magic = order.Uint16(r.buffer[:])
			if strconv.FormatUint(order.Uint64(r.buffer[systemAt:]), 10) != system ||
				uint64(order.Uint32(r.buffer[segmentSizeAt:])) != r.dir.SegmentSize ||
				order.Uint32(r.buffer[pageSizeAt:]) != PageSize {
				return false
			}
		}
		before := timeline
		timeline = protocol.Epoch(order.Uint32(r.buffer[pageTimelineAt:]))
		if order.Uint16(r.buffer[:]) != magic || timeline < before || timeline > r.lineage[len(r.lineage)-1].Epoch {
			return false
		}
	}
	return true
}

// LackingHistories returns the timelines up to last that follow the latest one with a history file in a data directory.
// It returns at most limit of them.
func LackingHistories(data string, last protocol.Epoch, limit int) (lacking []protocol.Epoch) {
	w := Dir{Path: filepath.Join(data, "pg_wal")}
	for t := last; t > 1 && len(lacking) < limit && !files.Exists(w.HistoryFile(t)); t-- {
		lacking = append(lacking, t)
	}
	return lacking
}
