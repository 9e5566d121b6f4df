package jsonlstore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// Other programs can replace or remove the files of an open store. Writes to a file without a name succeed,
// and are gone with the process. So the store checks its names before it acknowledges a write, and restores
// a file from the descriptor that it still has. overwritten.go handles changes in place.

const (
	// patrolInterval is how often the store checks its files without a write.
	patrolInterval = 250 * time.Millisecond
	// patrolParts is how many sealed parts it checks at a time.
	patrolParts = 16
	// replacedSuffix, followed by the time, ends the name under which another program's file is kept.
	replacedSuffix = ".replaced-"
)

// liveFiles is what a store needs to notice changes by other programs. Store.mu guards it, except fault.
type liveFiles struct {
	patrol     *time.Timer // nil: no other program can reach the files
	log, state string      // paths
	ending     ending
	nextPart   int  // the sealed part to check next
	marked     bool // logfile.ExpectedName exists
	fault      atomic.Pointer[error]
}

// Fault returns why the store refuses appends after another program has changed its files, or nil. The fault
// ends when the files are put back. Fault does not block.
func (s *Store) Fault() error {
	if err := s.live.fault.Load(); err != nil {
		return *err
	}
	return nil
}

// watchFiles starts the checks, at the end of Open.
func (s *Store) watchFiles() {
	if _, named := s.snap.Load().file.(vfs.Named); !named {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.live.log, s.live.state = s.logPath(), s.statePath()
	s.live.patrol = time.AfterFunc(patrolInterval, func() {
		if s.beginWrite() != nil {
			return
		}
		defer s.endWrite()
		_ = s.mendFiles() // Fault and the next append return the error
		s.live.patrol.Reset(patrolInterval)
	})
	s.noteEnding()
}

// unwatchFiles checks the files for the last time. A directory that is gone as a whole needs no report.
func (s *Store) unwatchFiles() error {
	if s.live.patrol == nil {
		return nil
	}
	s.live.patrol.Stop()
	if _, err := s.fs.Stat(s.dir); s.failed != nil || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return s.mendFiles()
}

// named reports whether path is known to refer to an open file or lock. It is true for nil.
func named(file any, path string) bool {
	n, can := file.(vfs.Named)
	if !can {
		return true
	}
	has, err := n.HasName(path)
	return has && err == nil
}

// checkBeforeAppend returns an error if an append would be lost, or would overwrite entries.
func (s *Store) checkBeforeAppend() error {
	if cur := s.snap.Load(); s.Fault() == nil && cur.end < s.sealAt && s.endsAsNoted(cur) {
		return nil
	}
	return s.mendFiles()
}

// checkAfterAppend returns the log that has the synced batch under the name of the open part: next, or a copy.
func (s *Store) checkAfterAppend(cur, next *snapshot) (*snapshot, error) {
	if s.live.patrol == nil || named(next.file, s.live.log) {
		return next, nil
	}
	err := s.mendLock()
	if err == nil {
		next, err = s.restoreOpenPart(next)
	}
	if err != nil {
		if undoErr := s.takeBack(cur); undoErr != nil {
			err = s.latch(errors.Join(err, undoErr))
		}
		return nil, s.setFault(err)
	}
	return next, nil
}

// checkAfterSet makes sure that the state that was just written is under the name of the state file.
func (s *Store) checkAfterSet() error {
	if s.live.patrol == nil || s.stateIntact() {
		return nil
	}
	err := s.mendLock()
	if err == nil {
		err = s.mendState()
	}
	if err != nil {
		return s.halt(s.setFault(err))
	}
	return nil
}

// mendFiles restores the files that other programs have replaced or removed, or returns why it cannot.
func (s *Store) mendFiles() error {
	if s.live.patrol == nil || s.cut != nil { // an unfinished deletion is changing the names
		return nil
	}
	for _, mend := range []func() error{s.mendLock, s.mendState, s.mendOpenPart, s.mendSealedParts, s.unmark} {
		if err := mend(); err != nil {
			return s.setFault(err)
		}
	}
	s.live.fault.Store(nil)
	return nil
}

func (s *Store) setFault(cause error) error {
	err := fmt.Errorf("another program has changed the files of the open log store in %s: %w", s.dir, cause)
	if s.live.fault.Swap(&err) == nil {
		s.logger.Error("log store rejects appends", "error", err)
	}
	return err
}

// mendLock takes the lock again if its file is gone. If the log is gone too, the directory may be that of
// another store by now, and nothing in it is touched.
func (s *Store) mendLock() error {
	path := filepath.Join(s.dir, LockFile)
	if named(s.lock, path) {
		return nil
	}
	if log := s.snap.Load().file; !named(log, s.live.log) {
		if fileutil.Linked(log) {
			return errors.New("the directory or its files were moved: move them back, or restart the program " +
				"with the directory at its new path")
		}
		return errors.New("the directory was removed, replaced or emptied: restart the program on a complete copy " +
			"of its latest files, or replace this node")
	}
	lock, err := s.fs.Lock(path, fmt.Sprintf("pid %d", os.Getpid()))
	if err != nil {
		return fmt.Errorf("the lock file was removed, and cannot be locked again: %w", err)
	}
	_ = s.lock.Unlock() // of a file that nobody can find
	s.lock = lock
	return nil
}

func (s *Store) stateIntact() bool {
	f := &s.stateFiles
	if f.state == nil { // not written by this store yet
		_, err := s.fs.Stat(s.live.state)
		return err == nil
	}
	text := make([]byte, len(f.text)+1)
	n, _ := f.state.ReadAt(text, 0) // it ends with io.EOF
	return bytes.Equal(text[:n], f.text) && named(f.state, s.live.state)
}

func (s *Store) mendState() error {
	if !s.stateIntact() {
		if err := s.keepAside(s.live.state); err != nil {
			return err
		}
		if err := s.replaceStateFile(statefile.Pad(statefile.Encode(s.stable.Load()), 0)); err != nil {
			return fmt.Errorf("restoring %s: %w", s.live.state, err)
		}
	} else if named(s.stateFiles.twin, s.twinPath()) {
		return nil
	}
	return errors.Join(s.dropTwin(), s.reserveTwin())
}

func (s *Store) mendOpenPart() error {
	cur := s.snap.Load()
	if !s.endsAsNoted(cur) {
		return s.overwritten(cur)
	}
	if named(cur.file, s.live.log) {
		return nil
	}
	next, err := s.restoreOpenPart(cur)
	if err != nil {
		return err
	}
	s.snap.Store(next)
	s.free(cur.file) // concurrent reads notice and try again
	return nil
}

// restoreOpenPart returns log with a new file, which has the name of the open part.
func (s *Store) restoreOpenPart(log *snapshot) (*snapshot, error) {
	file, size, err := s.restoreFile(s.live.log, log.file, log.end)
	if err != nil {
		return nil, errors.Join(err, s.mark(s.snap.Load()))
	}
	next := *log
	next.file, s.size = file, size
	return &next, nil
}

// mendSealedParts checks the next few sealed parts. They never change, so a copy of full length is as good
// as the part: its checksums reveal other edits. Only a part that is open for reading can be restored.
func (s *Store) mendSealedParts() error {
	parts := s.snap.Load().parts
	for range min(len(parts), patrolParts) {
		p := parts[s.live.nextPart%len(parts)]
		if info, err := s.fs.Stat(p.path); err != nil || info.SizeBytes < p.Bytes {
			l := p.loaded.Load()
			if l == nil || named(l.file, p.path) {
				return fmt.Errorf("%s is missing or too short: put it back, or replace this node", p.path)
			}
			file, _, err := s.restoreFile(p.path, l.file, p.Bytes)
			if err != nil {
				return err
			}
			if err := errors.Join(file.Truncate(p.Bytes), file.Close()); err != nil {
				return err
			}
		}
		s.live.nextPart = (s.live.nextPart + 1) % len(parts)
	}
	return nil
}

// restoreFile makes a durable copy of from, up to end and with room, and names it path.
func (s *Store) restoreFile(path string, from vfs.File, end int64) (file vfs.File, size int64, err error) {
	temp := s.live.log + fileutil.TempSuffix
	file, size, err = s.writeNewPart(temp, func(file vfs.File) (int64, error) {
		return end, fileutil.CopyRange(io.NewOffsetWriter(file, 0), from, 0, end)
	})
	if err == nil {
		err = s.keepAside(path)
	}
	if err == nil {
		err = s.fs.Rename(temp, path)
	}
	if err == nil {
		if err = s.fs.SyncDir(s.dir); err != nil {
			err = s.latch(err)
		}
	}
	if err != nil {
		s.closeQuietly(file)
		return nil, 0, fmt.Errorf("restoring %s: %w", path, err)
	}
	return file, size, nil
}

// keepAside gives a second name to the file that another program has put at path, before it is replaced.
func (s *Store) keepAside(path string) error {
	aside := path + replacedSuffix + time.Now().UTC().Format("20060102T150405.000000Z")
	err := s.fs.Link(path, aside)
	if err != nil { // without hard links, or for a file of another user
		err = s.fs.Rename(path, aside)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		s.logger.Warn("restoring a file that another program has removed", "file", path)
		return nil
	case err == nil:
		s.logger.Warn("restoring a file that another program has replaced", "file", path, "its version", aside)
	}
	return err
}
