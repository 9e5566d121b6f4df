package jsonlstore

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// endingLen is enough for the checksum of the last line.
const endingLen = 16

// ending holds the last bytes of the open part. A program that overwrites the file with an older or edited
// text changes or moves them.
type ending struct {
	file         vfs.File
	end          int64
	noted, found [endingLen]byte
}

func (e *ending) read(into *[endingLen]byte) error {
	*into = [endingLen]byte{}
	n := min(e.end, endingLen)
	_, err := e.file.ReadAt(into[:n], e.end-n)
	return err
}

// noteEnding reads the ending after a write that has changed it without noteBatch.
func (s *Store) noteEnding() {
	e, cur := &s.live.ending, s.snap.Load()
	if s.live.patrol != nil && (e.file != cur.file || e.end != cur.end) {
		e.file, e.end = cur.file, cur.end
		_ = e.read(&e.noted) // endsAsNoted fails too
	}
}

// noteBatch takes the ending of log from its last batch.
func (s *Store) noteBatch(log *snapshot, batch []byte) {
	s.live.ending = ending{file: log.file, end: log.end, noted: [endingLen]byte(batch[len(batch)-endingLen:])}
}

// endsAsNoted reports whether the last entry of log is still in its place.
func (s *Store) endsAsNoted(log *snapshot) bool {
	e := &s.live.ending
	return s.live.patrol == nil || e.file != log.file || e.read(&e.found) == nil && e.found == e.noted
}

// overwritten records that the open part was changed in place, and returns the error for that.
func (s *Store) overwritten(log *snapshot) error {
	return errors.Join(fmt.Errorf("%s was overwritten, and entry %d is not in its place: restart this node, "+
		"which then checks the whole file", s.live.log, log.last()), s.mark(log))
}

// mark writes logfile.ExpectedName.
func (s *Store) mark(log *snapshot) error {
	if s.live.marked {
		return nil
	}
	file, err := fileutil.CreateAnew(s.fs, filepath.Join(s.dir, logfile.ExpectedName))
	if err != nil {
		return err
	}
	s.live.marked = true
	return errors.Join(fileutil.WriteAll(file, fmt.Appendf(nil, "%d\n", log.last())), file.Sync(), file.Close(),
		s.fs.SyncDir(s.dir))
}

// unmark removes logfile.ExpectedName, because the log is complete.
func (s *Store) unmark() error {
	if !s.live.marked {
		return nil
	}
	err := errors.Join(fileutil.RemoveIfThere(s.fs, filepath.Join(s.dir, logfile.ExpectedName)), s.fs.SyncDir(s.dir))
	s.live.marked = err != nil
	return err
}
