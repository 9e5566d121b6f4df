package jsonlstore

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// openCopy is a copy of the entries that a deletion leaves in the open part. To
// write 16 MiB takes the disk tens of milliseconds, so DeleteRange does it before it
// locks the store. Then only the entries appended meanwhile are missing.
type openCopy struct {
	log  *snapshot // when the copy began
	from int64     // offset of the first copied entry in log.file
	file vfs.File  // raft_log.jsonl.tmp
	size int64     // its length with the spaces at the end
}

// copyRemaining copies the entries after maxIndex, and new spaces, to
// raft_log.jsonl.tmp if the deletion will trim the open part. Other writes continue
// meanwhile, and may make the copy useless. It returns nil if there is no copy;
// trimOpenPart then writes one. After a failed sync the store is latched.
func (s *Store) copyRemaining(minIndex, maxIndex uint64) *openCopy {
	if s.beginWrite() != nil {
		return nil // the deletion reports the error
	}
	cur := s.snap.Load()
	if s.cut != nil || s.Fault() != nil || minIndex > cur.firstIndex() || maxIndex < cur.base || maxIndex >= cur.last() {
		s.endWrite()
		return nil
	}
	c := &openCopy{log: cur, from: cur.copyFrom(maxIndex + 1)}
	var err error
	if c.file, err = s.createTemp(s.logPath() + fileutil.TempSuffix); err == nil {
		s.copy = c
	}
	s.endWrite()
	if err != nil {
		return nil
	}

	unsynced, err := c.fill(min(firstRoomBytes, s.room))
	if err == nil {
		return c
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if unsynced && s.copy == c { // otherwise the file was closed meanwhile
		_ = s.latch(err) // the deletion returns it
	}
	s.dropCopy(c)
	return nil
}

// copyFrom returns the offset from which to copy an entry of the open part to the start of a file. It skips
// sectors of spaces before the entry, which would look like unwritten lines of its batch there.
func (s *snapshot) copyFrom(index uint64) int64 {
	from, to := s.span(index)
	for ; from+vfs.SectorSize < to; from += vfs.SectorSize {
		if blank, _ := logfile.IsBlank(s.file, from, from+vfs.SectorSize); !blank { // the copy reports an error
			break
		}
	}
	return from
}

// fill writes the copy and syncs it. unsynced is true if a sync has failed.
func (c *openCopy) fill(room int) (unsynced bool, err error) {
	sync := func() error {
		err := c.file.Sync()
		unsynced = err != nil
		return err
	}
	to := &vfs.SyncedWriter{To: io.NewOffsetWriter(c.file, 0), Sync: sync}
	if err := fileutil.CopyRange(to, c.log.file, c.from, c.log.end); err != nil {
		return unsynced, err
	}
	c.size = logfile.MakeRoom(c.file, c.log.end-c.from, room)
	err = sync()
	return unsynced, err
}

// dropCopy closes and removes a copy that has not become the open part. c may be
// nil. The caller holds the lock.
func (s *Store) dropCopy(c *openCopy) {
	if c == nil || s.copy != c {
		return
	}
	s.copy = nil
	if err := fileutil.RemoveIfThere(s.fs, s.logPath()+fileutil.TempSuffix); err != nil {
		s.logger.Warn("removing an unused copy of the log", "dir", s.dir, "error", err) // the next Open removes it
	}
	s.free(c.file)
}

// trimOpenPart removes deleted entries from the front of the open part, so that
// raft_log.jsonl does not show them. The remaining entries are in a new file:
//
//	write the remaining entries and spaces, sync     raft_log.jsonl.tmp, see copyRemaining
//	write the entries appended meanwhile, sync       if there are any
//	rename, sync DIR                                 raft_log.jsonl is the new file
//
// The state file already contains the new first index. So a crash loses nothing,
// and Open trims the part again. After an error, the next deletion does; therefore
// only a failed sync is an error. copied may be nil.
func (s *Store) trimOpenPart(copied *openCopy) error {
	cur := s.snap.Load()
	if s.cut != nil || cur.count == 0 || cur.first <= cur.base {
		return nil
	}
	from := cur.copyFrom(cur.first)
	s.lastRoom = 0
	file, size, err := s.writeRemaining(cur, from, copied)
	if err == nil {
		err = s.replaceOpenPart(s.logPath()+fileutil.TempSuffix, cur.trimmed(from, file))
		if s.snap.Load() == cur { // not renamed
			err = errors.Join(err, file.Close())
		}
	}
	if s.failed != nil {
		return err
	}
	if err != nil {
		if fileutil.DiskFull(err) {
			err = fmt.Errorf("%w; free %d bytes and an inode on its disk, for a copy of the other entries", err, cur.end-from)
		}
		s.logger.Warn("deleted log entries remain in the open part of the log", "file", s.logPath(), "before",
			cur.first, "error", err)
		return nil
	}
	s.size, s.sealAt = size, s.sealLength(file)
	s.marks = slices.DeleteFunc(s.marks, func(m logfile.CommitMark) bool { return m.Index < cur.first })
	return nil
}

// writeRemaining returns raft_log.jsonl.tmp with everything from the offset on, synced,
// and its length. It completes the copy if nothing but appends has happened since.
func (s *Store) writeRemaining(cur *snapshot, from int64, c *openCopy) (file vfs.File, size int64, err error) {
	if c == nil || s.copy != c || c.from != from || c.log.file != cur.file || c.log.gen != cur.gen {
		return s.writeNewPart(s.logPath()+fileutil.TempSuffix, func(file vfs.File) (int64, error) {
			return cur.end - from, fileutil.CopyRange(io.NewOffsetWriter(file, 0), cur.file, from, cur.end)
		})
	}
	if cur.end > c.log.end {
		if err := fileutil.CopyRange(io.NewOffsetWriter(c.file, c.log.end-from), cur.file, c.log.end, cur.end); err != nil {
			return nil, 0, err // DeleteRange drops the copy
		}
		if end := cur.end - from; end > c.size {
			c.size = logfile.MakeRoom(c.file, end, s.nextRoom())
		}
		if err := c.file.Sync(); err != nil {
			return nil, 0, s.latch(err)
		}
	}
	s.copy = nil
	return c.file, c.size, nil
}
