package wal

import (
	"bytes"
	"errors"
	"io"
	"slices"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A primary can die when its replicas have only that part of a record which fills a WAL file. The next timeline begins
// where the record does. But a replica keeps the part, also across a restart, and asks the new primary for the file
// after it. It gets an error, or, once that file exists, confirms WAL behind a gap.

// Gap reports whether a stream of a timeline that begins at from would leave out WAL which this node lacks.
func (t *Tracker) Gap(timeline protocol.Epoch, from protocol.LSN) bool {
	if from <= t.Known() {
		return false
	}
	end, err := t.End()
	t.mu.Lock()
	defer t.mu.Unlock()
	return err == nil && from > end.LSN && t.dir.SegmentSize != 0 && !files.Exists(t.dir.File(timeline, from-1))
}

// BeginTimelines writes the first file of each timeline that begins at the end of the WAL, if the old timeline has
// filled that file. The server then reads the new one, which has no torn record. The old one stays as it is, because
// the archive may have it. The server must not run.
func (t *Tracker) BeginTimelines(owner files.Account) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	w, end := t.dir, t.last
	later, err := w.TimelinesAfter(end.Timeline)
	if err != nil || len(later) == 0 || end.LSN == 0 {
		return err
	}
	r := newWALReader(w, end.Lineage, protocol.MaxLSN)
	defer r.close(false)
	first, size := w.segmentStart(end.LSN), protocol.LSN(w.SegmentSize)
	if !r.load(first + size - 1) {
		return r.err
	}
	for _, timeline := range later {
		lineage, failed := w.Lineage(timeline)
		ancestors := lineage[:max(0, len(lineage)-1)]
		if path := w.File(timeline, first); failed == nil && slices.Equal(ancestors, end.Own()) && !files.Exists(path) {
			whole := io.NewSectionReader(r.segmentAt(first).file, 0, int64(end.LSN-first)) //nolint:gosec // within a file
			failed = owner.WriteFrom(path, io.MultiReader(whole, bytes.NewReader(make([]byte, first+size-end.LSN))))
		}
		err = errors.Join(err, failed)
	}
	return err
}
