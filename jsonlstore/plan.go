package jsonlstore

import (
	"cmp"
	"fmt"
	"path/filepath"
)

// recovery is the safe part of a plan: it removes only what was deleted or never acknowledged, and
// rebuilds only what is derived. Open applies it.
type recovery struct {
	sealed []walkedPart // the sealed parts that stay
	// open is the part that becomes the open one. Its index, marks and end exclude what is truncated.
	open     walkedPart
	create   bool     // there is no log yet
	keepRoom bool     // nothing but preallocated spaces follows the last entry
	remove   []string // paths of the parts and index files that do not belong to the log

	state    *stableState // the state afterwards
	newState bool         // it is derived, because there is no state file
	cutting  bool         // an unfinished deletion is completed
	maxTerm  uint64       // upper bound of the terms in the log
}

// planRecovery plans the recovery of a directory that has no damage outside its index files.
func (s *dirSurvey) planRecovery() recovery {
	r := recovery{open: walkedPart{part: part{path: s.logPath()}}, create: len(s.all) == 0}
	if n := len(s.parts); n > 0 {
		r.sealed, r.open = s.parts[:n-1], s.parts[n-1]
	}
	_, r.cutting = s.cut()
	r.open.cutAfter(s.last)
	r.keepRoom = !r.cutting && s.torn == nil && !r.open.unended && r.open.end == r.open.bytes()

	stays := make(map[uint64]bool, len(r.sealed))
	r.maxTerm = r.open.index.maxTerm
	for _, x := range r.sealed {
		stays[x.first], r.maxTerm = true, max(r.maxTerm, x.index.maxTerm)
	}
	for _, first := range s.indexes {
		if !stays[first] {
			r.remove = append(r.remove, indexPath(s.dir, first))
		}
	}
	for _, p := range s.all {
		if p.sealed && !stays[p.first] && p != r.open.part {
			r.remove = append(r.remove, p.path)
		}
	}

	r.newState = s.loaded.st == nil
	state := *cmp.Or(s.loaded.st, deriveState(r.maxTerm))
	state.commit, state.cut = min(state.commit, s.last), nil
	r.state = &state
	return r
}

// cutAfter drops the entries after last, which belong to an interrupted batch or deletion.
func (x *walkedPart) cutAfter(last uint64) {
	for index := &x.index; index.count > 0 && index.last() > last; {
		index.count--
		x.end = index.starts.at(index.count)
	}
	for n := len(x.marks); n > 0 && x.marks[n-1].index > last; n-- {
		x.marks = x.marks[:n-1]
	}
}

// steps describes the recovery, without what Open does to every directory.
func (s *dirSurvey) steps() (steps []string) {
	r := s.planRecovery()
	step := func(needed bool, format string, args ...any) {
		if needed {
			steps = append(steps, fmt.Sprintf(format, args...))
		}
	}
	step(r.create, "create an empty %s", LogFile)
	step(s.loaded.torn, "restore %s from its second copy", StateFile)
	for _, path := range r.remove {
		step(true, "remove %s, which the log does not use", filepath.Base(path))
	}
	step(s.torn != nil, "remove an interrupted write from %s", LogFile)
	step(r.cutting, "finish the deletion of the entries after %d", s.last)
	step(r.open.sealed, "rename %s to %s", filepath.Base(r.open.path), LogFile)
	for _, x := range r.sealed {
		step(x.badIndex != nil, "rebuild %s", indexPath("", x.first))
	}
	step(r.newState, "derive %s from the log, with term %d", StateFile, r.maxTerm)
	step(s.expected != nil, "remove %s, because the log is complete", expectedFile)
	step(s.first() > r.open.index.first, "remove the deleted entries before %d from %s", s.first(), LogFile)
	return steps
}
