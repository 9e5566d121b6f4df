package wal

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/protocol"
)

// End is the end of the last whole record on disk, where PostgreSQL would start a new timeline.
type End struct {
	protocol.Position
	Lineage protocol.Lineage // of Timeline
	start   protocol.LSN     // of the record
	check   uint32           // its checksum
}

// Start returns where the last record begins.
func (e End) Start() protocol.LSN { return e.start }

// Own returns the lineage of the records that exist.
func (e End) Own() protocol.Lineage {
	own := slices.Clone(e.Lineage)
	if len(own) > 0 {
		own[len(own)-1].End = e.LSN
	}
	return own
}

// Tracker finds the end of the WAL of a data directory, whether a server runs or not. It is safe
// for concurrent use.
type Tracker struct {
	data string

	mu   sync.Mutex
	dir  Dir
	last End // durable
}

// Reset forgets what was read, because the files have been replaced.
func (t *Tracker) Reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dir, t.last = Dir{}, End{}
}

// Known returns the last end that was read.
func (t *Tracker) Known() protocol.LSN {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last.LSN
}

// Last is like Known, with the timelines.
func (t *Tracker) Last() End {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last
}

// End returns the end of all WAL in the files, and makes that WAL durable.
func (t *Tracker) End() (End, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	control, err := ReadControlHead(t.data)
	if err != nil {
		return End{}, err
	}
	found, timelines, err := t.search(max(control.Checkpoint, t.last.start)+1, protocol.MaxLSN)
	if err != nil {
		return End{}, err
	}
	if found.LSN <= control.Checkpoint {
		return End{}, fmt.Errorf("the WAL in %s ends before the last checkpoint at %s", t.dir.Path,
			FormatLSN(control.Checkpoint))
	}
	if err := t.dir.checkSizes(found, timelines); err != nil {
		return End{}, err
	}
	t.last = found
	return found, nil
}

// checkSizes fails if the WAL seems to end because a file is cut short. PostgreSQL gives each file its full size before
// it uses it, so such a file may have had records that this node has confirmed.
func (w Dir) checkSizes(end End, timelines []protocol.Epoch) error {
	for _, timeline := range timelines {
		if timeline < end.Timeline {
			continue
		} else if timeline > end.Timeline {
			if used, err := hasHistory(w.HistoryFile(timeline)); err != nil && !errors.Is(err, os.ErrNotExist) {
				return err
			} else if !used {
				continue
			}
		}
		for _, lsn := range []protocol.LSN{end.LSN - 1, end.LSN - 1 + protocol.LSN(w.SegmentSize)} {
			name := w.File(timeline, lsn)
			if info, err := os.Stat(name); err == nil && info.Size() < int64(w.SegmentSize) { //nolint:gosec // at most 1 GB
				return fmt.Errorf("the WAL file %s has only %d of its %d bytes", name, info.Size(), w.SegmentSize)
			}
		}
	}
	return nil
}

// Flushed returns the end of the last whole record up to lsn, which the server has flushed in an epoch.
func (t *Tracker) Flushed(epoch protocol.Epoch, lsn protocol.LSN) (found End, err error) {
	t.mu.Lock()
	if t.last.LSN == 0 {
		t.mu.Unlock()
		return t.End()
	}
	defer t.mu.Unlock()
	switch {
	case lsn <= t.last.LSN:
	case epoch == t.last.Timeline:
		found, err = t.read(t.last.Lineage, lsn, lsn)
	default:
		found, _, err = t.search(lsn, lsn)
	}
	if err == nil && found.Compare(t.last.Position) > 0 {
		t.last = found
	}
	return t.last, err
}

// Unchanged returns the last end that was read, and reports whether that is on the timeline of an epoch and no record
// follows it.
func (t *Tracker) Unchanged(epoch protocol.Epoch) (End, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last.Timeline != epoch {
		return t.last, false
	}
	r := newWALReader(t.dir, t.last.Lineage, protocol.MaxLSN)
	defer r.close(false)
	// The first test fails if the file has been recycled since.
	return t.last, r.load(t.last.LSN-1) && r.read(t.last.LSN, t.last.start).end == 0 && r.err == nil
}

// search returns the timelines that have WAL files, and the latest end of all. The newest one need not have it: a
// replica that changes its timeline receives its last segment again from the start.
func (t *Tracker) search(reached, limit protocol.LSN) (best End, timelines []protocol.Epoch, err error) {
	if t.dir.SegmentSize == 0 {
		if t.dir, err = Open(t.data); err != nil {
			return best, nil, err
		}
	}
	if timelines, err = t.dir.timelines(); err != nil {
		return best, nil, err
	}
	for _, timeline := range slices.Backward(timelines) {
		if timeline < best.Timeline {
			break
		}
		lineage, err := t.dir.Lineage(timeline)
		if errors.Is(err, os.ErrNotExist) { // to PostgreSQL, such a timeline has no parents
			lineage = protocol.Lineage{{Epoch: timeline, End: protocol.MaxLSN}}
		} else if err != nil {
			return best, nil, err
		}
		found, err := t.read(lineage, reached, limit)
		if err != nil {
			return best, nil, err
		}
		if found.Compare(best.Position) > 0 {
			best = found
		}
	}
	return best, timelines, nil
}

// read returns the end of one lineage. Without a limit, nobody has said that it is flushed.
func (t *Tracker) read(lineage protocol.Lineage, reached, limit protocol.LSN) (End, error) {
	r := newWALReader(t.dir, lineage, limit)
	if limit == protocol.MaxLSN {
		reached = r.skipSegments(reached)
	}
	last := r.last(reached)
	at := protocol.Position{Timeline: lineage.EpochAt(last.end), LSN: last.end}
	r.close(limit == protocol.MaxLSN && at != t.last.Position)
	if r.err != nil || last.end == 0 {
		return End{}, r.err
	}
	lineage = slices.DeleteFunc(slices.Clone(lineage), func(s protocol.Segment) bool { return s.Epoch > at.Timeline })
	lineage[len(lineage)-1].End = protocol.MaxLSN
	return End{Position: at, Lineage: lineage, start: last.start, check: last.check}, nil
}

// dropPartialSegments removes the files of later timelines that have less than the WAL up to end. A
// replica that crashes while it changes its timeline leaves one. PostgreSQL would prefer that file,
// and miss WAL that was confirmed. The server must not run.
func (w Dir) dropPartialSegments(end End) error {
	timelines, err := w.TimelinesAfter(end.Timeline)
	if err != nil {
		return err
	}
	for _, timeline := range timelines {
		lineage, err := w.Lineage(timeline)
		if err != nil {
			return err
		}
		r := newWALReader(w, lineage, protocol.MaxLSN)
		last := r.last(end.start + 1)
		if r.close(false); r.err != nil {
			return r.err
		}
		if last.end < end.LSN {
			if err := files.Remove(w.File(timeline, end.LSN-1)); err != nil {
				return err
			}
		}
	}
	return nil
}

// Tidy removes files of timelines without records. The end of the WAL stays where it is.
func (t *Tracker) Tidy(unwanted []protocol.Epoch) error {
	end, err := t.End()
	if err != nil {
		return err
	}
	t.mu.Lock() // a reader must not miss a file that moves
	defer t.mu.Unlock()
	w := t.dir
	if err := w.dropPartialSegments(end); err != nil {
		return err
	}
	for _, timeline := range unwanted {
		if timeline <= end.Timeline {
			return fmt.Errorf("timeline %d has got records meanwhile", timeline)
		}
		// If its first file is left, that has all WAL before the fork, and the parent's file may have less.
		if first := w.File(timeline, end.LSN-1); files.Exists(first) {
			if err := files.Rename(first, w.File(end.Timeline, end.LSN-1)); err != nil {
				return err
			}
		}
		if err := w.remove([]protocol.Epoch{timeline}); err != nil {
			return err
		}
	}
	return nil
}

// NewTracker returns the tracker of a data directory.
func NewTracker(data string) *Tracker { return &Tracker{data: data} }
