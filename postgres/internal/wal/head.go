package wal

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Head opens the WAL file that begins at from, and returns up to where a primary with a lineage has the same bytes on
// one of its timelines. Those are whole records with valid checksums, and they end within the file. Head returns nil if
// there are none, or after any error.
func (t *Tracker) Head(theirs protocol.Lineage, timeline protocol.Epoch, from protocol.LSN) (*os.File, protocol.LSN) {
	own, err := t.End()
	i := slices.IndexFunc(theirs, func(s protocol.Segment) bool { return s.Epoch == timeline })
	if err != nil || i < 0 {
		return nil, 0
	}
	t.mu.Lock()
	w := t.dir
	t.mu.Unlock()
	shared := min(theirs.CommonPrefix(own.Own()), theirs[i].End)
	// The rest of a file is no record after a switch to the next one, and may not have arrived.
	if w.SegmentSize == 0 || from != w.segmentStart(shared) {
		return nil, 0
	}
	r := newWALReader(w, own.Lineage, shared)
	defer r.close(false)
	until := r.last(from + longPageHeader + 1).end // it begins with the record that reaches into the file
	if until <= from || r.err != nil {
		return nil, 0
	}
	file := r.segmentAt(from).file
	delete(r.segments, from) // so that it stays open
	return file, until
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
