package jsonlstore

import (
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// DeleteRange implements raft.LogStore. To delete a prefix, it stores the new first
// index in the state file, removes sealed parts, and rewrites the open part if
// necessary. To delete a suffix or everything, it truncates one file and removes
// the parts after it. After a crash, either all entries are deleted or none.
func (s *Store) DeleteRange(minIndex, maxIndex uint64) error {
	defer measure(s.metrics.deleteRange, time.Now())
	copied := s.copyRemaining(minIndex, maxIndex)
	if err := s.beginWrite(); err != nil {
		return err // Close drops the copy
	}
	defer s.endWrite()
	defer s.dropCopy(copied)
	if err := s.finishCut(); err != nil {
		return err
	}
	if err := s.mendFiles(); err != nil {
		return err
	}
	cur := s.snap.Load()
	cut, err := logstore.CheckDelete(cur.firstIndex(), cur.last(), minIndex, maxIndex)
	if err != nil {
		return err
	}
	switch cut {
	case logstore.CutFront:
		err = s.cutFront(cur, maxIndex+1)
	case logstore.CutTail:
		err = s.cutTail(cur, minIndex-1)
	case logstore.CutAll:
		err = s.cutTail(cur, 0)
	}
	if err == nil {
		s.awaitSpace()
		err = s.trimOpenPart(copied)
		s.awaitSpace()
	}
	if err != nil {
		return fmt.Errorf("deleting log entries %d to %d in %s: %w", minIndex, maxIndex, s.logPath(), err)
	}
	return nil
}

// cutFront deletes all entries before first. The change is effective when the state
// file is written. Then the unused parts are removed one by one; Open removes those
// that remain after a crash.
func (s *Store) cutFront(cur *snapshot, first uint64) error {
	changed := *s.stable.Load()
	changed.First, changed.Commit = first, cur.commit
	if err := s.replaceState(&changed); err != nil {
		return err
	}
	next := *cur
	next.first = first
	keep := len(cur.parts)
	if first < cur.base {
		keep = cur.partOf(first)
	}
	next.parts = slices.Clone(cur.parts[keep:])
	s.snap.Store(&next)
	s.stale = append(s.stale, cur.parts[:keep]...)
	if err := s.removeStale(); err != nil {
		s.logger.Warn("deleted log entries still use disk space", "error", err)
	}
	return nil
}

// removeStale removes the parts in s.stale. Their blocks are freed only afterwards and in the background, because each
// removal would wait for the disk to discard those of the previous one.
func (s *Store) removeStale() error {
	var held []vfs.File
	defer func() {
		for _, file := range held {
			s.free(file)
		}
	}()
	for len(s.stale) > 0 {
		if p := s.stale[0]; int(s.held.Load())+len(held)+2 <= maxHeld {
			held = append(held, s.hold(p.path), s.hold(logfile.IndexPath(s.dir, p.First)))
		}
		if err := s.removePart(s.stale[0]); err != nil {
			return err
		}
		s.stale = s.stale[1:]
	}
	s.stale = nil
	return nil
}

// cutTail deletes all entries after last; 0: all entries.
func (s *Store) cutTail(cur *snapshot, last uint64) error {
	if last < cur.base {
		if err := s.dropSecondName(); err != nil {
			return err
		}
	}
	if last < cur.base && (len(cur.parts) > 0 || s.stable.Load().First > 0) {
		return s.cutParts(cur, last)
	}
	next := *cur
	next.gen++
	if last == 0 {
		next.cutOpen(0)
		next.end = 0 // including blank lines
	} else {
		next.cutOpen(int(last - cur.base + 1))
	}
	marks := s.marks
	for len(marks) > 0 && marks[len(marks)-1].Index > next.last() {
		marks = marks[:len(marks)-1]
	}
	next.commit = min(cur.commit, next.last())
	if err := s.keepCommit(&next, marks); err != nil {
		return err
	}

	// Hide the entries from readers before their bytes disappear. If Truncate
	// fails, show them again.
	s.snap.Store(&next)
	if err := cur.file.Truncate(next.end); err != nil {
		back := *cur
		back.gen = next.gen + 1
		s.snap.Store(&back)
		return err
	}
	s.size, s.lastRoom = next.end, 0
	s.marks = slices.Clip(marks)
	s.staged.Store(min(s.staged.Load(), next.last()))
	if err := cur.file.Sync(); err != nil {
		return s.latch(err)
	}
	return nil
}

// keepCommit prepares the state file for the truncation of the open part to next,
// with the remaining marks. The commit index must not exceed the last entry, and
// moves to the state file if the line that contains it is deleted.
func (s *Store) keepCommit(next *snapshot, marks []logfile.CommitMark) error {
	stable := s.stable.Load()
	if max(stable.Commit, lastMark(next.parts, marks)) == next.commit {
		return nil
	}
	changed := *stable
	changed.Commit = next.commit
	return s.replaceState(&changed)
}

// lastMark returns the commit index in the lines of the log, given the marks of the
// open part; 0: none.
func lastMark(parts []*sealedPart, marks []logfile.CommitMark) uint64 {
	if n := len(marks); n > 0 {
		return marks[n-1].Commit
	}
	for _, p := range slices.Backward(parts) {
		if p.Mark.Index > 0 {
			return p.Mark.Commit
		}
	}
	return 0
}

// pendingCut is a deletion at the end that is recorded in the state file but not
// finished. Until it is, the log rejects other writes.
type pendingCut struct {
	reopen string        // path of the sealed part that becomes the open part; "": none
	gone   []*sealedPart // parts to remove
}

// cutParts is cutTail for deletions that need more than one truncation: because
// they remove sealed parts, or because no entry remains and the next one may have a
// deleted index. The deletion is effective when the state file is written. Then
// cutParts or, after a crash, Open finishes it:
//
//	state file: cut_after               the entries after it are deleted
//	truncate, sync                      the part that contains the last remaining entry
//	rename it to raft_log.jsonl         it replaces the open part
//	remove the parts after it, sync DIR
//	state file: no cut_after
func (s *Store) cutParts(cur *snapshot, last uint64) error {
	next := snapshot{file: cur.file, gen: cur.gen + 1}
	cut, maxTerm := &pendingCut{gone: cur.parts}, s.maxTerm
	if last > 0 {
		n := cur.partOf(last)
		p := cur.parts[n]
		l, err := s.cache.get(p)
		if err != nil {
			return err
		}
		file, err := s.fs.OpenReadWrite(p.path)
		if err != nil {
			return fmt.Errorf("opening %s: %w", p.path, err)
		}
		next = *cur
		next.gen++
		next.reopen(l.Index, file, last)
		next.commit = min(cur.commit, last)
		maxTerm = max(maxTerm, p.MaxTerm)
		cut.reopen, cut.gone = p.path, cur.parts[n:]
	}
	changed := *s.stable.Load()
	changed.Commit, changed.Cut = next.commit, &last
	if last == 0 {
		changed.First = 0
	}
	if err := s.replaceState(&changed); err != nil {
		if next.file != cur.file {
			s.closeQuietly(next.file)
		}
		return err
	}
	s.snap.Store(&next)
	s.cut, s.maxTerm = cut, maxTerm
	s.marks = nil // the state file has the highest remaining commit index
	s.staged.Store(min(s.staged.Load(), last))
	if next.file != cur.file {
		s.closeQuietly(cur.file)
	}
	if err := s.finishCut(); err != nil {
		if s.failed != nil {
			return err
		}
		// The deletion is already effective, so this is not an error.
		s.logger.Warn("cannot remove deleted log entries; retrying before the next write", "error", err)
	}
	return nil
}

// finishCut finishes a deletion started by cutParts. After an error it can be
// called again.
func (s *Store) finishCut() error {
	if s.cut == nil {
		return nil
	}
	if err := s.carryOut(s.cut); err != nil {
		return fmt.Errorf("finishing the deletion of log entries in %s: %w", s.dir, err)
	}
	s.cut = nil
	return nil
}

func (s *Store) carryOut(cut *pendingCut) error {
	cur := s.snap.Load()
	if err := cur.file.Truncate(cur.end); err != nil {
		return err
	}
	s.size, s.sealAt, s.lastRoom = cur.end, s.sealLength(cur.file), 0
	if err := cur.file.Sync(); err != nil {
		return s.latch(err)
	}
	if cut.reopen != "" {
		held := s.hold(s.logPath())
		err := s.fs.Rename(cut.reopen, s.logPath())
		s.free(held)
		if err != nil {
			return err
		}
		cut.reopen = ""
	}
	// Also remove parts whose removal failed before, because new parts may soon
	// have the same names.
	s.stale = append(s.stale, cut.gone...)
	cut.gone = nil
	if err := s.removeStale(); err != nil {
		return err
	}
	if err := s.fs.SyncDir(s.dir); err != nil {
		return s.latch(err)
	}
	changed := *s.stable.Load()
	changed.Cut = nil
	return s.replaceState(&changed)
}
