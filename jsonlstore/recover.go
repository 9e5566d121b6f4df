package jsonlstore

import (
	"cmp"
	"errors"
	"io"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
)

// recover applies the plan: it removes what a crash left unfinished, and syncs the rest. After a crash in any
// step, the next Open plans what remains.
func (op *opening) recover() error {
	op.warn()
	for _, step := range []func() error{
		op.createLog, op.keepAccess, op.removeUnused, op.repairTail, op.settleParts, op.finishStateOnAnyDisk,
	} {
		if err := step(); err != nil {
			return err
		}
	}
	op.publish()
	return errors.Join(op.s.unmark(), op.s.trimOpenPart(nil))
}

func (op *opening) warn() {
	s, p := op.s, &op.plan
	if p.NewState && p.MaxTerm > 0 {
		s.logger.Warn("the state file is missing: taking the term from the log, and its vote as used",
			"file", s.statePath(), "term", p.MaxTerm)
	}
	if p.Create && len(p.State.Values) > 0 {
		s.logger.Warn("the state file exists and the log does not: if it was removed, its entries are lost",
			"file", s.logPath())
	}
	if torn := op.found.Torn; torn != nil {
		s.logger.Warn("removing an interrupted write at the end of the log", "file", s.logPath(),
			"line", torn.Line, "offset", torn.Offset, "bytes", torn.Bytes, "reason", torn.Reason)
	}
}

func (op *opening) createLog() (err error) {
	if op.plan.Create {
		op.file, err = op.s.fs.Create(op.s.logPath(), fileutil.Perm)
		op.newFile = err == nil
	}
	return err
}

// keepAccess gives new files the owner and the group of the open part, so that its users can open them too.
func (op *opening) keepAccess() (err error) {
	s := op.s
	if op.access, err = fileutil.AccessOf(s.fs, s.dir, op.file); err == nil {
		s.fs = op.access.OnNewFiles(s.fs)
		s.cache.fs = s.fs
	}
	return err
}

// removeUnused makes the state file durable, then removes the files that it excludes from the log.
func (op *opening) removeUnused() error {
	s := op.s
	if err := s.settleState(op.found.Loaded); err != nil {
		return err
	}
	if len(op.plan.Remove) > 0 || op.plan.Cutting {
		if err := s.fs.SyncDir(s.dir); err != nil {
			return err
		}
	}
	for _, path := range append(op.plan.Remove, s.logPath()+fileutil.TempSuffix) {
		if err := fileutil.RemoveIfThere(s.fs, path); err != nil {
			return err
		}
	}
	return nil
}

// repairTail removes everything after the last valid line except spaces, and syncs the file.
func (op *opening) repairTail() error {
	open := &op.plan.Open
	// Truncate even if nothing follows: the last operation may have been a truncation whose sync failed.
	// Then there are no spaces at the end, because only appends write them.
	if !op.plan.KeepRoom || open.Room == 0 {
		open.Room = 0
		if err := op.file.Truncate(open.End); err != nil {
			return err
		}
	}
	// Write the last batch again. If its sync failed, the kernel may return the new data on reads but no
	// longer regard it as dirty. The bytes are the same, so a crash in between changes nothing. Earlier
	// batches are safe, because a store never writes after a failed sync.
	if !op.plan.Cutting { // otherwise the remaining entries are old
		if err := fileutil.CopyRange(io.NewOffsetWriter(op.file, open.BatchAt), op.file, open.BatchAt, open.End); err != nil {
			return err
		}
	}
	if open.Unended {
		if _, err := op.file.WriteAt([]byte{'\n'}, open.End); err != nil {
			return err
		}
		open.End++
	}
	if err := op.access.Restrict(op.file); err != nil {
		return err
	}
	return op.file.Sync()
}

// settleParts names the open part, rebuilds index files and removes spaces at the end of sealed parts. The
// last two are optional, so only a failed sync is an error in them.
func (op *opening) settleParts() error {
	s := op.s
	if open := &op.plan.Open; open.Sealed {
		if err := s.fs.Rename(open.Path, s.logPath()); err != nil {
			return err
		}
	}
	for _, x := range op.plan.Sealed {
		if x.BadIndex != nil {
			s.logger.Warn(unusableIndexWarning, "part", x.Path, "error", x.BadIndex)
			if synced, err := logfile.WriteIndex(s.fs, s.dir, &x.Index); synced && err != nil {
				return err
			} else if err != nil {
				s.logger.Warn("writing the index of a sealed part of the log", "part", x.Path, "error", err)
			}
		}
		if x.Size > x.Index.Bytes {
			if err := fileutil.TruncateFile(s.fs, x.Path, x.Index.Bytes, false); err != nil {
				s.logger.Warn("truncating the spaces at the end of a sealed part of the log", "part", x.Path, "error", err)
			}
		}
	}
	return s.fs.SyncDir(s.dir) // in any case: a rename may have been the last step before the crash
}

// finishState ensures that a state file exists, so that a missing one later means
// that it was lost. It also records that no deletion is unfinished.
func (op *opening) finishState() error {
	if op.plan.NewState || op.plan.Cutting {
		if err := op.s.writeState(statefile.Encode(op.plan.State)); err != nil {
			return err
		}
	}
	if err := op.s.adoptState(op.found.Loaded); err != nil {
		return err
	}
	return op.s.createTwin(op.plan.State)
}

// spareBytes is how much room a full disk gets back beyond the length of the state, for whole blocks and metadata.
const spareBytes = 64 << 10

// finishStateOnAnyDisk calls finishState. On a full disk, it takes the space from the room of the open part.
func (op *opening) finishStateOnAnyDisk() error {
	open := &op.plan.Open
	err := op.finishState()
	if !fileutil.DiskFull(err) || op.s.failed != nil || open.Room == 0 {
		return err
	}
	open.Room = max(open.Room-int64(len(op.found.Loaded.Text))-spareBytes, 0)
	if err := op.file.Truncate(open.End + open.Room); err != nil {
		return err
	}
	if err := op.file.Sync(); err != nil {
		return err
	}
	return op.finishState()
}

// publish gives the store the recovered log and state.
func (op *opening) publish() {
	s, p := op.s, &op.plan
	log := &snapshot{file: op.file}
	for _, x := range p.Sealed {
		log.parts = append(log.parts, &sealedPart{Head: x.Index.Head, path: x.Path})
		log.first = cmp.Or(log.first, x.First)
	}
	for n := range p.Open.Index.Count {
		log.add(p.Open.Index.First+uint64(n), p.Open.Index.Starts.At(n), 0)
	}
	log.first, log.end = cmp.Or(p.State.First, log.first), p.Open.End
	log.commit = max(p.State.Commit, lastMark(log.parts, p.Open.Marks))
	s.size, s.marks, s.maxTerm = log.end+p.Open.Room, p.Open.Marks, p.MaxTerm
	s.sealAt = s.sealLength(op.file)
	s.live.marked = op.found.Expected != nil
	s.stable.Store(p.State)
	s.snap.Store(log)
	s.staged.Store(log.commit)
}
