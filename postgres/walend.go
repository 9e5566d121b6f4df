package postgres

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/aiondb/aiondb-ha/protocol"
)

// walEnd is the end of the last whole record on disk, where PostgreSQL would start a new timeline.
type walEnd struct {
	protocol.Position
	lineage protocol.Lineage // of Timeline
	start   protocol.LSN     // of the record
	check   uint32           // its checksum
}

// own returns the lineage of the records that exist.
func (e walEnd) own() protocol.Lineage {
	own := slices.Clone(e.lineage)
	if len(own) > 0 {
		own[len(own)-1].End = e.LSN
	}
	return own
}

// walTracker finds the end of the WAL of a data directory, whether a server runs or not. It is safe
// for concurrent use.
type walTracker struct {
	data string

	mu   sync.Mutex
	dir  walDir
	last walEnd // durable
}

// reset forgets what was read, because the files have been replaced.
func (t *walTracker) reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dir, t.last = walDir{}, walEnd{}
}

// known returns the last end that was read.
func (t *walTracker) known() protocol.LSN {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last.LSN
}

// end returns the end of all WAL in the files, and makes that WAL durable.
func (t *walTracker) end() (walEnd, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	control, err := readControlHead(t.data)
	if err != nil {
		return walEnd{}, err
	}
	found, err := t.search(max(control.checkpoint, t.last.start)+1, protocol.MaxLSN)
	if err != nil {
		return walEnd{}, err
	}
	if found.LSN <= control.checkpoint {
		return walEnd{}, fmt.Errorf("the WAL in %s ends before the last checkpoint at %s", t.dir.path,
			formatLSN(control.checkpoint))
	}
	if err := t.dir.checkSizes(found); err != nil {
		return walEnd{}, err
	}
	t.last = found
	return found, nil
}

// checkSizes fails if the WAL seems to end because a file is cut short. PostgreSQL gives each file its full size before
// it uses it, so such a file may have had records that this node has confirmed.
func (w walDir) checkSizes(end walEnd) error {
	later, err := w.timelinesAfter(end.Timeline)
	for _, timeline := range append(later, end.Timeline) {
		for _, lsn := range []protocol.LSN{end.LSN - 1, end.LSN - 1 + protocol.LSN(w.segmentSize)} {
			name := w.file(timeline, lsn)
			if info, err := os.Stat(name); err == nil && info.Size() < int64(w.segmentSize) { //nolint:gosec // at most 1 GB
				return fmt.Errorf("the WAL file %s has only %d of its %d bytes", name, info.Size(), w.segmentSize)
			}
		}
	}
	return err
}

// flushed returns the end of the last whole record up to lsn, which the server has flushed in an epoch.
func (t *walTracker) flushed(epoch protocol.Epoch, lsn protocol.LSN) (found walEnd, err error) {
	t.mu.Lock()
	if t.last.LSN == 0 {
		t.mu.Unlock()
		return t.end()
	}
	defer t.mu.Unlock()
	switch {
	case lsn <= t.last.LSN:
	case epoch == t.last.Timeline:
		found, err = t.read(t.last.lineage, lsn, lsn)
	default:
		found, err = t.search(lsn, lsn)
	}
	if err == nil && found.Compare(t.last.Position) > 0 {
		t.last = found
	}
	return t.last, err
}

// search returns the latest end of all timelines. The newest one need not have it: a replica that
// changes its timeline receives its last segment again from the start.
func (t *walTracker) search(reached, limit protocol.LSN) (best walEnd, err error) {
	if t.dir.segmentSize == 0 {
		if t.dir, err = openWALDir(t.data); err != nil {
			return best, err
		}
	}
	timelines, err := t.dir.timelines()
	if err != nil {
		return best, err
	}
	for _, timeline := range slices.Backward(timelines) {
		if timeline < best.Timeline {
			break
		}
		lineage, err := t.dir.lineage(timeline)
		if errors.Is(err, os.ErrNotExist) { // to PostgreSQL, such a timeline has no parents
			lineage = protocol.Lineage{{Epoch: timeline, End: protocol.MaxLSN}}
		} else if err != nil {
			return best, err
		}
		found, err := t.read(lineage, reached, limit)
		if err != nil {
			return best, err
		}
		if found.Compare(best.Position) > 0 {
			best = found
		}
	}
	return best, nil
}

// read returns the end of one lineage. Without a limit, nobody has said that it is flushed.
func (t *walTracker) read(lineage protocol.Lineage, reached, limit protocol.LSN) (walEnd, error) {
	r := newWALReader(t.dir, lineage, limit)
	if limit == protocol.MaxLSN {
		reached = r.skipSegments(reached)
	}
	last := r.last(reached)
	at := protocol.Position{Timeline: lineage.EpochAt(last.end), LSN: last.end}
	r.close(limit == protocol.MaxLSN && at != t.last.Position)
	if r.err != nil || last.end == 0 {
		return walEnd{}, r.err
	}
	lineage = slices.DeleteFunc(slices.Clone(lineage), func(s protocol.Segment) bool { return s.Epoch > at.Timeline })
	lineage[len(lineage)-1].End = protocol.MaxLSN
	return walEnd{Position: at, lineage: lineage, start: last.start, check: last.check}, nil
}

// End returns where the WAL of a server ends that does not run, also after a crash. dir is its
// Config.Dir. If there is no database, the error wraps fs.ErrNotExist.
func End(_ context.Context, dir string) (protocol.Position, error) {
	data := filepath.Join(dir, dataDir)
	if _, err := os.Stat(filepath.Join(data, "PG_VERSION")); err != nil {
		return protocol.Position{}, err
	}
	end, err := (&walTracker{data: data}).end()
	if err != nil {
		return protocol.Position{}, errors.New("the database is damaged: " + err.Error()) // but it exists
	}
	return end.Position, nil
}

// dropPartialSegments removes the files of later timelines that have less than the WAL up to end. A
// replica that crashes while it changes its timeline leaves one. PostgreSQL would prefer that file,
// and miss WAL that was confirmed. The server must not run.
func (w walDir) dropPartialSegments(end walEnd) error {
	timelines, err := w.timelinesAfter(end.Timeline)
	if err != nil {
		return err
	}
	for _, timeline := range timelines {
		lineage, err := w.lineage(timeline)
		if err != nil {
			return err
		}
		r := newWALReader(w, lineage, protocol.MaxLSN)
		last := r.last(end.start + 1)
		if r.close(false); r.err != nil {
			return r.err
		}
		if last.end < end.LSN {
			if err := removeFile(w.file(timeline, end.LSN-1)); err != nil {
				return err
			}
		}
	}
	return nil
}
