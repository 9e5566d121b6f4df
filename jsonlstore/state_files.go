package jsonlstore

import (
	"errors"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// stateFiles are raft_state.json and its twin, raft_state.json.tmp. A new state is
// written to the twin first and synced, then to the state file in place. So one of
// the two is always valid and durable. Neither changes its length, its blocks or
// its name, so each sync is one write to the disk, without the journal of the file
// system.
//
//	twin     old | torn |  new  |  new  | new
//	state    old |  old |  old  |  torn | new
//	          write   sync   write   sync   return nil
//
// A valid state file takes precedence: if the twin differs, it was never
// acknowledged, or somebody has restored an older state file. The twin is used only
// if the state file is invalid and has the same length, because a crash during a
// write does not change the length.
type stateFiles struct {
	state vfs.File // nil: not written by this store, so the next write replaces the file
	twin  vfs.File // nil: does not exist
	text  []byte   // content of state
}

// writeState writes text to the state file and syncs it.
func (s *Store) writeState(text []byte) error {
	f := &s.stateFiles
	text = statefile.Pad(text, len(f.text))
	if f.state == nil || len(text) != len(f.text) {
		err := s.replaceStateFile(text)
		if s.failed != nil {
			return err
		}
		return errors.Join(err, s.reserveTwin()) // the twin is gone after an error too
	}
	if err := s.writeTwin(text); err != nil {
		return err
	}
	if err := fileutil.WriteAll(f.state, text); err != nil {
		// The twin has the rejected state. Restore the old text in the state file
		// and sync it before returning the error.
		undoErr := fileutil.WriteAll(f.state, f.text)
		if undoErr == nil {
			undoErr = f.state.Sync()
		}
		if undoErr != nil {
			return s.latch(errors.Join(err, undoErr))
		}
		return err
	}
	if err := f.state.Sync(); err != nil {
		return s.latch(err)
	}
	f.text = text
	return nil
}

// reserveTwin creates the twin in advance, so that a full disk does not prevent
// later writes of a term or a vote: Raft panics if it cannot store a term. A full
// disk is not an error here; the next write tries again.
func (s *Store) reserveTwin() error {
	if err := s.createTwin(s.stable.Load()); err != nil {
		if s.failed != nil {
			return err
		}
		s.logger.Warn("cannot allocate the second copy of the state file; a full disk can stop this node", "dir",
			s.dir, "error", err)
	}
	return nil
}

// createTwin creates the twin unless it exists. If this store has not written the state file, the twin gets the
// state st, if any, and only holds the space for the file that will replace it.
func (s *Store) createTwin(st *statefile.State) error {
	switch f := &s.stateFiles; {
	case f.twin == nil && f.state != nil:
		return s.writeTwin(f.text)
	case f.twin == nil && st != nil:
		return s.writeTwin(statefile.Pad(statefile.Encode(st), 0))
	}
	return nil
}

// adoptState allows writes in place to the state file found by Open, if this store
// wrote it and it has whole sectors.
func (s *Store) adoptState(l statefile.Loaded) error {
	f := &s.stateFiles
	if f.state != nil || l.St == nil || l.St.Foreign || len(l.Text) == 0 || len(l.Text)%statefile.PadBytes != 0 {
		return nil
	}
	file, err := s.fs.OpenReadWrite(s.statePath())
	if err != nil {
		return err
	}
	f.state, f.text = file, l.Text
	return nil
}

// writeTwin writes text to the twin and syncs it. Until then the state file must
// not be changed.
func (s *Store) writeTwin(text []byte) error {
	f := &s.stateFiles
	made := f.twin == nil
	if made {
		file, err := fileutil.CreateAnew(s.fs, s.twinPath())
		if err != nil {
			return err
		}
		f.twin = file
	}
	if err := fileutil.WriteAll(f.twin, text); err != nil {
		if made {
			err = errors.Join(err, s.dropTwin())
		}
		return err
	}
	if err := f.twin.Sync(); err != nil {
		return s.latch(err)
	}
	if made {
		if err := s.fs.SyncDir(s.dir); err != nil {
			return s.latch(err)
		}
	}
	return nil
}

// replaceStateFile writes text to a new file and renames it to the state file. This
// is necessary for the first write, and when the state needs more sectors.
func (s *Store) replaceStateFile(text []byte) error {
	if err := s.dropTwin(); err != nil {
		return err
	}
	f := &s.stateFiles
	file, err := fileutil.CreateAnew(s.fs, s.twinPath())
	if err != nil {
		return err
	}
	f.twin = file
	if err := fileutil.WriteAll(file, text); err != nil {
		return errors.Join(err, s.dropTwin())
	}
	if err := file.Sync(); err != nil {
		return s.latch(err)
	}
	if err := s.fs.Rename(s.twinPath(), s.statePath()); err != nil {
		return errors.Join(err, s.dropTwin())
	}
	s.closeQuietly(f.state)
	f.state, f.twin, f.text = file, nil, text
	if err := s.fs.SyncDir(s.dir); err != nil {
		return s.latch(err)
	}
	return nil
}

// dropTwin removes the twin. The state file must be valid and synced.
func (s *Store) dropTwin() error {
	s.closeQuietly(s.stateFiles.twin)
	s.stateFiles.twin = nil
	return fileutil.RemoveIfThere(s.fs, s.twinPath())
}

// closeQuietly closes a file and only logs an error. file may be nil.
func (s *Store) closeQuietly(file vfs.File) {
	if file == nil {
		return
	}
	if err := file.Close(); err != nil {
		s.logger.Warn("closing a file", "dir", s.dir, "error", err)
	}
}

// closeStateFiles closes both files.
func (s *Store) closeStateFiles() {
	f := &s.stateFiles
	s.closeQuietly(f.state)
	s.closeQuietly(f.twin)
	f.state, f.twin = nil, nil
}

// endState removes the twin when the store is closed.
func (s *Store) endState() {
	if s.failed != nil || s.stateFiles.twin == nil {
		return
	}
	if err := s.dropTwin(); err != nil {
		s.logger.Warn("removing the second copy of the state file", "dir", s.dir, "error", err) // the next Open does
	}
}

// settleState makes the state found by statefile.Load durable in the state file, and
// removes a twin with another state.
func (s *Store) settleState(l statefile.Loaded) (err error) {
	f := &s.stateFiles
	switch {
	case l.St == nil || l.TwinLen == 0:
		return fileutil.RemoveIfThere(s.fs, s.twinPath())
	case l.Torn:
		s.logger.Warn("restoring the state file from its second copy after an interrupted write", "file",
			s.statePath())
		if f.state, err = s.fs.OpenReadWrite(s.statePath()); err != nil {
			return err
		}
		if err := fileutil.WriteAll(f.state, l.Text); err != nil {
			return err
		}
		f.text = l.Text
		return f.state.Sync()
	case int64(len(l.Text)) != l.TwinLen:
		return fileutil.RemoveIfThere(s.fs, s.twinPath()) // not from a write in place
	}
	// If the last sync failed, the state file may look valid without being on disk.
	// So write it again in the usual way.
	if f.twin, err = s.fs.OpenReadWrite(s.twinPath()); err != nil {
		return err
	}
	if f.state, err = s.fs.OpenReadWrite(s.statePath()); err != nil {
		return err
	}
	f.text = l.Text
	return s.writeState(l.Text)
}
