package survey

import (
	"cmp"
	"fmt"
	"path/filepath"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
)

// Recovery is the safe part of a plan: it removes only what was deleted or never acknowledged, and
// rebuilds only what is derived. Open applies it.
type Recovery struct {
	Sealed []Part // the sealed parts that stay
	// Open is the part that becomes the open one. Its index, marks and end exclude what is truncated.
	Open     Part
	Create   bool     // there is no log yet
	KeepRoom bool     // nothing but preallocated spaces follows the last entry
	Remove   []string // paths of the parts and index files that do not belong to the log

	State    *statefile.State // the state afterwards
	NewState bool             // it is derived, because there is no state file
	Cutting  bool             // an unfinished deletion is completed
	MaxTerm  uint64           // upper bound of the terms in the log
}

// PlanRecovery plans the recovery of a directory that has no damage outside its index files.
func (s *Result) PlanRecovery() Recovery {
	r := Recovery{Open: Part{Part: logfile.Part{Path: s.LogPath()}}, Create: len(s.All) == 0}
	if n := len(s.Parts); n > 0 {
		r.Sealed, r.Open = s.Parts[:n-1], s.Parts[n-1]
	}
	_, r.Cutting = s.Cut()
	r.Open.cutAfter(s.Last)
	r.KeepRoom = !r.Cutting && s.Torn == nil && !r.Open.Unended && r.Open.End == r.Open.Bytes()

	stays := make(map[uint64]bool, len(r.Sealed))
	r.MaxTerm = r.Open.Index.MaxTerm
	for _, x := range r.Sealed {
		stays[x.First], r.MaxTerm = true, max(r.MaxTerm, x.Index.MaxTerm)
	}
	for _, first := range s.Indexes {
		if !stays[first] {
			r.Remove = append(r.Remove, logfile.IndexPath(s.Dir, first))
		}
	}
	for _, p := range s.All {
		if p.Sealed && !stays[p.First] && p != r.Open.Part {
			r.Remove = append(r.Remove, p.Path)
		}
	}

	r.NewState = s.Loaded.St == nil
	state := *cmp.Or(s.Loaded.St, statefile.Derive(r.MaxTerm))
	state.Commit, state.Cut = min(state.Commit, s.Last), nil
	r.State = &state
	return r
}

// cutAfter drops the entries after last, which belong to an interrupted batch or deletion.
func (x *Part) cutAfter(last uint64) {
	for index := &x.Index; index.Count > 0 && index.Last() > last; {
		index.Count--
		x.End = index.Starts.At(index.Count)
	}
	for n := len(x.Marks); n > 0 && x.Marks[n-1].Index > last; n-- {
		x.Marks = x.Marks[:n-1]
	}
}

// Steps describes the recovery, without what Open does to every directory.
func (s *Result) Steps() (steps []string) {
	r := s.PlanRecovery()
	step := func(needed bool, format string, args ...any) {
		if needed {
			steps = append(steps, fmt.Sprintf(format, args...))
		}
	}
	step(r.Create, "create an empty %s", logfile.OpenName)
	step(s.Loaded.Torn, "restore %s from its second copy", statefile.Name)
	for _, path := range r.Remove {
		step(true, "remove %s, which the log does not use", filepath.Base(path))
	}
	step(s.Torn != nil, "remove an interrupted write from %s", logfile.OpenName)
	step(r.Cutting, "finish the deletion of the entries after %d", s.Last)
	step(r.Open.Sealed, "rename %s to %s", filepath.Base(r.Open.Path), logfile.OpenName)
	for _, x := range r.Sealed {
		step(x.BadIndex != nil, "rebuild %s", logfile.IndexPath("", x.First))
	}
	step(r.NewState, "derive %s from the log, with term %d", statefile.Name, r.MaxTerm)
	step(s.Expected != nil, "remove %s, because the log is complete", logfile.ExpectedName)
	step(s.First() > r.Open.Index.First, "remove the deleted entries before %d from %s", s.First(), logfile.OpenName)
	return steps
}
