package jsonlstore

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/logstore"
)

// StoreLog implements raft.LogStore; see StoreLogs.
func (s *Store) StoreLog(log *raft.Log) error { return s.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore with one write and one sync.
//
// An error wraps a *logstore.ContiguityError, logstore.ErrTooLarge,
// logstore.ErrFailed, or the error of the file system, such as syscall.ENOSPC.
// After a failed sync (ErrFailed) the entries may or may not be there when the
// store is reopened. After any other error the log is unchanged, and the call can
// be repeated. The exception is a log that a snapshot has replaced: see WithSnapshots.
func (s *Store) StoreLogs(logs []*raft.Log) error {
	start := time.Now()
	if err := s.beginWrite(); err != nil {
		return err
	}
	defer s.endWrite()
	if err := s.finishCut(); err != nil {
		return err
	}
	if err := s.checkBeforeAppend(); err != nil {
		return err
	}
	if err := s.dropCoveredLog(logs); err != nil {
		return err
	}
	cur := s.snap.Load()
	if err := logstore.CheckAppend(cur.last(), logs); err != nil {
		return err
	}
	if len(logs) == 0 {
		return nil
	}
	for _, l := range logs {
		if err := codec.CheckSize(l, s.rules.MaxEntry); err != nil {
			return err
		}
	}
	next, size, err := s.storeBatch(cur, logs)
	if err != nil {
		return fmt.Errorf("storing log entries %d to %d in %s: %w", logs[0].Index, logs[len(logs)-1].Index, s.logPath(), err)
	}
	if next.commit != cur.commit {
		s.marks = append(s.marks, logfile.CommitMark{Index: next.last(), Commit: next.commit})
	}
	if next.base != cur.base {
		s.maxTerm = 0
	}
	for _, l := range logs {
		s.maxTerm = max(s.maxTerm, l.Term)
	}
	s.snap.Store(next)
	if next.file != cur.file && len(next.parts) == len(cur.parts) { // the open part was restored
		s.free(cur.file)
	}
	s.planRoom(start, size)
	measure(s.metrics.storeLogs, start)
	sample(s.metrics.logsPerBatch, len(logs))
	sample(s.metrics.logBatchSize, size)
	return nil
}

// storeBatch writes a batch to the open part or to a new one. It returns the new
// log, and the size of the batch in bytes.
func (s *Store) storeBatch(cur *snapshot, logs []*raft.Log) (*snapshot, int, error) {
	if cur.end >= s.sealAt && cur.count > 0 {
		next, size, err := s.storeInNewPart(cur, logs)
		if err == nil || s.failed != nil {
			return next, size, err
		}
		s.logger.Warn("cannot seal the open part of the log; it continues to grow", "file", s.logPath(), "error", err)
		s.sealAt = cur.end + s.partBytes/sealAgain
		if err := fileutil.RemoveIfThere(s.fs, logfile.IndexPath(s.dir, cur.base)); err != nil {
			s.logger.Warn("removing an unused index file", "dir", s.dir, "error", err) // the next Open removes it
		}
	}
	next, buf := s.encodeBatch(cur, logs)
	inPlace, err := s.appendBytes(cur, buf)
	if err == nil && !inPlace {
		next, err = s.checkAfterAppend(cur, next)
	}
	if err != nil {
		return nil, 0, err
	}
	s.noteBatch(next, buf)
	return next, len(buf), nil
}

// encodeBatch returns the lines of a batch, and the log after they are appended to
// the open part. The commit index is in the last line, so it is lost if the batch
// is incomplete.
func (s *Store) encodeBatch(cur *snapshot, logs []*raft.Log) (*snapshot, []byte) {
	next := *cur
	buf := s.buf[:0]
	first, last := logs[0].Index, logs[len(logs)-1].Index
	for _, l := range logs {
		var commit, batch uint64
		if l.Index != first {
			batch = first
		}
		if l.Index == last {
			if c := min(s.staged.Load(), last); c > cur.commit {
				commit, next.commit = c, c
			}
		}
		from := len(buf)
		buf = codec.AppendLine(buf, l, commit, batch)
		next.add(l.Index, cur.end+int64(from), cur.end+int64(len(buf)))
		sample(s.metrics.logSize, len(buf)-from)
	}
	if cap(buf) <= keepBufferBytes {
		s.buf = buf
	} else {
		s.buf = nil
	}
	return &next, buf
}

// appendBytes writes after the last entry and syncs. It undoes a failed write, so
// that the log is unchanged. inPlace is true if the file still had its name after the
// write. That check and new room overlap the work of the disk, where it can start early.
func (s *Store) appendBytes(cur *snapshot, buf []byte) (inPlace bool, err error) {
	n, err := cur.file.WriteAt(buf, cur.end)
	if err == nil && n < len(buf) {
		err = io.ErrShortWrite
	}
	if err != nil {
		if undoErr := s.takeBack(cur); undoErr != nil {
			return false, s.latch(errors.Join(err, undoErr))
		}
		return false, err
	}
	early, overlaps := cur.file.(syncStarter)
	if overlaps {
		if err := early.StartSync(cur.end, int64(len(buf))); err != nil {
			return false, s.latch(err)
		}
	}
	if end := cur.end + int64(len(buf)); end > s.size {
		s.size = logfile.MakeRoom(cur.file, end, roomAfter(len(buf), s.nextRoom()))
	}
	inPlace = overlaps && named(cur.file, s.live.log)
	if err := cur.file.Sync(); err != nil {
		return false, s.latch(err)
	}
	return inPlace, nil
}

// syncStarter is a file that can begin to write a range to the disk before Sync. An error counts as a failed sync.
type syncStarter interface {
	StartSync(offset, length int64) error
}

// firstRoomBytes is the room after a deletion has truncated or replaced the open part. To write the whole
// room takes milliseconds, and the next deletion would discard it.
const firstRoomBytes = 64 << 10

// nextRoom returns how many spaces to preallocate. After a deletion, that doubles each time up to s.room.
func (s *Store) nextRoom() int {
	s.lastRoom = min(max(2*s.lastRoom, firstRoomBytes), s.room)
	return s.lastRoom
}

const (
	// largeBatchBytes is the size from which batches use up the whole room more than once in a hundred appends.
	largeBatchBytes = 16 << 10
	// largeBatchRoomBytes is the least room after such a batch.
	largeBatchRoomBytes = 192 << 10
)

// roomAfter limits the room after a large batch, because writing it would set the 99th percentile. Two more such
// batches still fit, so the median append needs no new room.
func roomAfter(batch, room int) int {
	if batch < largeBatchBytes {
		return room
	}
	return min(room, max(largeBatchRoomBytes, 2*batch+batch/8))
}

// takeBack removes the remains of a failed write and syncs. Otherwise they could be
// mistaken for a part of the next batch.
func (s *Store) takeBack(cur *snapshot) error {
	if err := cur.file.Truncate(cur.end); err != nil {
		return err
	}
	s.size = cur.end
	return cur.file.Sync()
}
