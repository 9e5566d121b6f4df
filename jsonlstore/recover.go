package jsonlstore

import (
	"cmp"
	"errors"
	"io"
)

// recover applies the plan: it removes what a crash left unfinished, and syncs the rest. After a crash in any
// step, the next Open plans what remains.
func (op *opening) recover() error {
	op.warn()
	for _, step := range []func() error{op.createLog, op.removeUnused, op.repairTail, op.settleParts, op.finishState} {
		if err := step(); err != nil {
			return err
		}
	}
	op.publish()
	return errors.Join(op.s.unmark(), op.s.trimOpenPart(nil))
}

func (op *opening) warn() {
	s, p := op.s, &op.plan
	if p.newState && p.maxTerm > 0 {
		s.logger.Warn("the state file is missing: taking the term from the log, and its vote as used",
			"file", s.statePath(), "term", p.maxTerm)
	}
	if p.create && len(p.state.values) > 0 {
		s.logger.Warn("the state file exists and the log does not: if it was removed, its entries are lost",
			"file", s.logPath())
	}
	if torn := op.found.torn; torn != nil {
		s.logger.Warn("removing an interrupted write at the end of the log", "file", s.logPath(),
			"line", torn.Line, "offset", torn.Offset, "bytes", torn.Bytes, "reason", torn.Reason)
	}
}

func (op *opening) createLog() (err error) {
	if op.plan.create {
		op.file, err = op.s.fs.Create(op.s.logPath(), filePerm)
		op.newFile = err == nil
	}
	return err
}

// removeUnused makes the state file durable, then removes the files that it excludes from the log.
func (op *opening) removeUnused() error {
	s := op.s
	if err := s.settleState(op.found.loaded); err != nil {
		return err
	}
	if len(op.plan.remove) > 0 || op.plan.cutting {
		if err := s.fs.SyncDir(s.dir); err != nil {
			return err
		}
	}
	for _, path := range append(op.plan.remove, s.logPath()+tempSuffix) {
		if err := removeIfThere(s.fs, path); err != nil {
			return err
		}
	}
	return nil
}

// repairTail removes everything after the last valid line except spaces, and syncs the file.
func (op *opening) repairTail() error {
	open := &op.plan.open
	// Truncate even if nothing follows: the last operation may have been a truncation whose sync failed.
	// Then there are no spaces at the end, because only appends write them.
	if !op.plan.keepRoom || open.room == 0 {
		open.room = 0
		if err := op.file.Truncate(open.end); err != nil {
			return err
		}
	}
	// Write the last batch again. If its sync failed, the kernel may return the new data on reads but no
	// longer regard it as dirty. The bytes are the same, so a crash in between changes nothing. Earlier
	// batches are safe, because a store never writes after a failed sync.
	if !op.plan.cutting { // otherwise the remaining entries are old
		if err := copyRange(io.NewOffsetWriter(op.file, open.batchAt), op.file, open.batchAt, open.end); err != nil {
			return err
		}
	}
	if open.unended {
		if _, err := op.file.WriteAt([]byte{'\n'}, open.end); err != nil {
			return err
		}
		open.end++
	}
	if err := op.file.Chmod(filePerm); err != nil {
		return err
	}
	return op.file.Sync()
}

// settleParts names the open part, rebuilds index files and removes spaces at the end of sealed parts. The
// last two are optional, so only a failed sync is an error in them.
func (op *opening) settleParts() error {
	s := op.s
	if open := &op.plan.open; open.sealed {
		if err := s.fs.Rename(open.path, s.logPath()); err != nil {
			return err
		}
	}
	for _, x := range op.plan.sealed {
		if x.badIndex != nil {
			s.logger.Warn(unusableIndexWarning, "part", x.path, "error", x.badIndex)
			if synced, err := writeIndex(s.fs, s.dir, &x.index); synced && err != nil {
				return err
			} else if err != nil {
				s.logger.Warn("writing the index of a sealed part of the log", "part", x.path, "error", err)
			}
		}
		if x.size > x.index.bytes {
			if err := truncateFile(s.fs, x.path, x.index.bytes, false); err != nil {
				s.logger.Warn("truncating the spaces at the end of a sealed part of the log", "part", x.path, "error", err)
			}
		}
	}
	return s.fs.SyncDir(s.dir) // in any case: a rename may have been the last step before the crash
}

// finishState ensures that a state file exists, so that a missing one later means
// that it was lost. It also records that no deletion is unfinished.
func (op *opening) finishState() error {
	if op.plan.newState || op.plan.cutting {
		if err := op.s.writeState(encodeState(op.plan.state)); err != nil {
			return err
		}
	}
	if err := op.s.adoptState(op.found.loaded); err != nil {
		return err
	}
	return op.s.reserveTwin()
}

// publish gives the store the recovered log and state.
func (op *opening) publish() {
	s, p := op.s, &op.plan
	log := &snapshot{file: op.file}
	for _, x := range p.sealed {
		log.parts = append(log.parts, &sealedPart{partHead: x.index.partHead, path: x.path})
		log.first = cmp.Or(log.first, x.first)
	}
	for n := range p.open.index.count {
		log.add(p.open.index.first+uint64(n), p.open.index.starts.at(n), 0)
	}
	log.first, log.end = cmp.Or(p.state.first, log.first), p.open.end
	log.commit = max(p.state.commit, lastMark(log.parts, p.open.marks))
	s.size, s.marks, s.maxTerm = log.end+p.open.room, p.open.marks, p.maxTerm
	s.live.marked = op.found.expected != nil
	s.stable.Store(p.state)
	s.snap.Store(log)
	s.staged.Store(log.commit)
}
