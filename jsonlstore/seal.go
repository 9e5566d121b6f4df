package jsonlstore

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/winfs"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// PartBytes is the length at which the open part is sealed. It limits how much Open
// reads, and how much space deleted entries may use at the front. Sealing takes
// four syncs per part. See also sealLength.
const partBytes = 16 << 20

// sealAgain defines when sealing is retried after an error: when the open part has
// grown by PartBytes/sealAgain.
const sealAgain = 16

// storeInNewPart seals the open part and stores the batch in a new one. The new
// part gets its name only after the batch is durable, so the open part is never
// empty after a sealed one. Reads continue in the old file.
//
//	write the index file, sync            raft_log.N.index
//	write the batch and spaces, sync      raft_log.jsonl.tmp
//	link raft_log.jsonl, sync DIR         raft_log.N.jsonl is a second name of the open part
//	rename, sync DIR                      raft_log.jsonl is the new file
//	truncate the spaces at the end        raft_log.N.jsonl; not synced
//
// After an error the log is unchanged. Unless the store is latched, the batch can
// then be appended to the open part.
func (s *Store) storeInNewPart(cur *snapshot, logs []*raft.Log) (next *snapshot, size int, err error) {
	if err := s.noteFirst(cur); err != nil {
		return nil, 0, err
	}
	x := cur.index()
	x.MaxTerm = s.maxTerm
	if n := len(s.marks); n > 0 {
		x.Mark = s.marks[n-1]
	}
	if synced, err := logfile.WriteIndex(s.fs, s.dir, x); err != nil {
		if synced {
			err = s.latch(err)
		}
		return nil, 0, err
	}
	sealed := &sealedPart{Head: x.Head, path: logfile.PartPath(s.dir, x.First)}
	fresh := snapshot{first: cur.first, parts: append(slices.Clip(cur.parts), sealed), gen: cur.gen, commit: cur.commit}
	next, buf := s.encodeBatch(&fresh, logs)
	temp := s.logPath() + fileutil.TempSuffix
	file, end, err := s.writeNewPart(temp, func(file vfs.File) (int64, error) {
		n, err := file.WriteAt(buf, 0)
		if err == nil && n < len(buf) {
			err = io.ErrShortWrite
		}
		return int64(n), err
	})
	if err != nil {
		return nil, 0, err
	}
	if err := s.exchangeOpenPart(temp, sealed.path); err != nil {
		return nil, 0, errors.Join(err, file.Close())
	}
	next.file = file
	s.size, s.sealAt, s.marks = end, s.sealLength(file), nil
	s.cache.put(sealed, &loadedPart{x, cur.file})
	if err := cur.file.Truncate(cur.end); err != nil {
		s.logger.Warn("truncating the spaces at the end of a sealed part of the log", "part", sealed.path, "error", err)
	}
	return next, len(buf), nil
}

// noteFirst stores the first index in the state file before the log has more than
// one part. Otherwise a missing first part would not be detected.
func (s *Store) noteFirst(cur *snapshot) error {
	stable := s.stable.Load()
	if stable.First > 0 {
		return nil
	}
	changed := *stable
	changed.First, changed.Commit = cur.first, cur.commit
	return s.replaceState(&changed)
}

// writeNewPart creates a file with the bytes written by fill and preallocated
// spaces, and syncs it. fill returns the number of bytes.
func (s *Store) writeNewPart(path string,
	fill func(vfs.File) (end int64, err error)) (file vfs.File, size int64, err error) {
	if file, err = s.createTemp(path); err != nil {
		return nil, 0, err
	}
	end, err := fill(file)
	if err != nil {
		return nil, 0, errors.Join(err, file.Close(), fileutil.RemoveIfThere(s.fs, path))
	}
	size = logfile.MakeRoom(file, end, s.nextRoom())
	if err := file.Sync(); err != nil {
		return nil, 0, errors.Join(s.latch(err), file.Close())
	}
	return file, size, nil
}

// createTemp creates the next open part. It replaces what a failure has left, and the
// copy of a deletion that has not locked the store yet.
func (s *Store) createTemp(path string) (vfs.File, error) {
	s.dropCopy(s.copy)
	if err := s.dropSecondName(); err != nil {
		return nil, err
	}
	if err := fileutil.RemoveIfThere(s.fs, path); err != nil {
		return nil, err
	}
	return s.fs.Create(path, fileutil.Perm)
}

// exchangeOpenPart gives the open part its name as a sealed part, then renames temp
// to raft_log.jsonl.
func (s *Store) exchangeOpenPart(temp, sealed string) error {
	if err := s.fs.Link(s.logPath(), sealed); err != nil {
		return errors.Join(err, fileutil.RemoveIfThere(s.fs, temp))
	}
	if !named(s.snap.Load().file, sealed) {
		return errors.Join(errors.New("another program has just replaced the open part"), s.fs.Remove(sealed),
			fileutil.RemoveIfThere(s.fs, temp))
	}
	if err := s.fs.SyncDir(s.dir); err != nil {
		return s.latch(err)
	}
	err := s.replaceOpenPart(temp, nil)
	if err == nil || s.failed != nil {
		return err
	}
	// After a crash the second name may exist again. It then refers to the open
	// part, and Open removes it.
	if undoErr := s.fs.Remove(sealed); errors.Is(undoErr, winfs.ErrBusy) {
		s.secondName = sealed // a program that reads the log must not stop the appends
	} else if undoErr != nil {
		return s.halt(errors.Join(err, undoErr))
	}
	return err
}

// dropSecondName removes the name that a failed seal had to leave. It must be gone before the open part is replaced
// or emptied, because it would then look like a sealed part.
func (s *Store) dropSecondName() error {
	if s.secondName == "" {
		return nil
	}
	if err := fileutil.RemoveIfThere(s.fs, s.secondName); err != nil {
		return err
	}
	if err := s.fs.SyncDir(s.dir); err != nil {
		return s.latch(err)
	}
	s.secondName = ""
	return nil
}

// replaceOpenPart atomically renames temp, already synced, to raft_log.jsonl. After
// an error, either the old file is unchanged or the store is latched.
//
// If the old file has no other name, same is the log with the same entries in the new
// file. Readers get it before the sync, because on Windows the rename may close the old one.
func (s *Store) replaceOpenPart(temp string, same *snapshot) error {
	if err := s.fs.Rename(temp, s.logPath()); err != nil {
		return errors.Join(err, fileutil.RemoveIfThere(s.fs, temp))
	}
	if same != nil {
		defer s.free(s.snap.Swap(same).file) // concurrent reads notice and try again
	}
	if err := s.fs.SyncDir(s.dir); err != nil {
		// The rename may be durable or not, so neither file can be written from now on.
		return s.latch(err)
	}
	return nil
}

// maxHeld is the maximum number of deleted files that wait to be closed.
const maxHeld = 64

// hold opens a file that is about to be deleted. This delays freeing its blocks,
// which takes the file system milliseconds, until free closes the file in the
// background. It returns nil if too many files are waiting, or after an error.
func (s *Store) hold(path string) vfs.File {
	if s.held.Load() >= maxHeld {
		return nil
	}
	file, err := s.fs.Open(path)
	if err != nil {
		return nil // the deletion reports the error, if it also fails
	}
	return file
}

// free closes a file in the background. Only Close waits for it. file may be nil.
func (s *Store) free(file vfs.File) {
	if file == nil || s.held.Load() >= maxHeld {
		s.closeQuietly(file)
		return
	}
	s.held.Add(1)
	s.freeing.Add(1)
	go func() {
		defer s.freeing.Done()
		defer s.held.Add(-1)
		s.closeQuietly(file)
	}()
}

// removePart removes a sealed part that is no longer in the log. It may be called
// again after an error.
func (s *Store) removePart(p *sealedPart) error {
	s.cache.drop(p)
	for _, path := range []string{logfile.IndexPath(s.dir, p.First), p.path} {
		if err := fileutil.RemoveIfThere(s.fs, path); err != nil {
			return fmt.Errorf("removing a part of the log that is no longer needed: %w", err)
		}
	}
	return nil
}
