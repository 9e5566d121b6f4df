package survey

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strconv"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/logstore"
)

// MaxListed is the maximum number of places in a damageList.
const MaxListed = 1000

// damageList counts damaged places and keeps the first of them.
type damageList struct {
	List  []*logstore.CorruptionError
	Count int
}

func (d *damageList) add(e *logstore.CorruptionError) {
	if d.Count++; len(d.List) < MaxListed {
		d.List = append(d.List, e)
	}
}

// findings contains the damage in a directory, in the order of the log.
type findings struct {
	Damage  damageList // all of it; that of the state file is last
	Loss    damageList // damage that loses entries
	Deleted damageList // damaged lines of deleted entries that Open would read

	StateDamage *logstore.CorruptionError
	Stuck       error  // damage that loses no entry, but that Repair cannot fix
	LostFront   uint64 // the log lacks the entries up to this one at its start; 0: none
}

// note records damage, also in the lists of its kinds.
func (w *walker) note(e *logstore.CorruptionError, kinds ...*damageList) error {
	if w.Depth == Heads {
		return e
	}
	for _, list := range append(kinds, &w.Damage) {
		list.add(e)
	}
	if w.Found == nil {
		return nil
	}
	return w.Found(e)
}

// report records damage that interrupts the sequence of the entries.
func (w *walker) report(e *logstore.CorruptionError) error {
	w.broken = true
	return w.note(e, &w.Loss)
}

func damageIn(path string, line int, offset int64, index uint64, format string, args ...any) *logstore.CorruptionError {
	return &logstore.CorruptionError{File: path, Line: line, Offset: offset, Index: index,
		Reason: fmt.Sprintf(format, args...), Advice: logfile.Advice}
}

func (w *walker) reportMissing(from, to uint64) error {
	return w.report(damageIn(logfile.PartPath(w.Dir, from), 0, 0, from,
		"entries %d to %d are missing, and no file starts with %d", from, to, from))
}

// endsEarly returns the damage of a log that has lost its last entries.
func (w *walker) endsEarly(format string, args ...any) *logstore.CorruptionError {
	e := damageIn(w.LogPath(), 1, 0, w.Last+1, format, args...)
	if n := len(w.Parts); n > 0 {
		e.Line, e.Offset = w.Parts[n-1].Lines+1, w.Parts[n-1].End
	}
	return e
}

// indexAdvice is the advice for an unusable index file.
const indexAdvice = "no entry is lost: `aiondb-ha log repair DIR --yes` rebuilds the file"

// deletedAdvice is the advice for damage in lines of deleted entries.
const deletedAdvice = "no entry is lost, because the log starts after it: " +
	"`aiondb-ha log repair DIR --yes` removes these lines"

// stuckAdvice is the advice for such damage in a sealed part that an unfinished
// deletion makes the open part.
const stuckAdvice = "no entry is lost, but a deletion cannot be finished: " +
	"while all other nodes run, start the node with an empty directory"

// clearUp decides whether the damage in w.unclear lost entries, and reports it.
// next is the index of the next valid entry; 0: none.
func (w *walker) clearUp(next uint64) (lost bool, err error) {
	unclear, first := w.unclear, w.First()
	w.unclear = nil
	if next != 0 && next <= first {
		for _, e := range unclear {
			switch {
			case e.File == w.reopen:
				e.Advice = stuckAdvice
				w.Stuck = e
			case filepath.Base(e.File) == logfile.OpenName:
				e.Advice = deletedAdvice
			default:
				continue // never read again
			}
			if err := w.note(e, &w.Deleted); err != nil {
				return false, err
			}
		}
		return false, nil
	}
	for i, e := range unclear {
		if e.Index > 0 && e.Index < first {
			if !lost && i == len(unclear)-1 { // the index is from a damaged line, so do not trust it
				e.Index = first
			} else {
				continue
			}
		}
		lost = true
		if err := w.report(e); err != nil {
			return true, err
		}
	}
	return lost, nil
}

// checkEnd checks that the log ends in an open part, and within the bounds in the state file.
func (w *walker) checkEnd() error {
	if _, err := w.clearUp(0); err != nil {
		return err
	}
	after, cutting := w.Cut()
	switch n := len(w.All); {
	case n > 0 && w.All[n-1].Sealed:
		return w.report(damageIn(w.LogPath(), 0, 0, w.Last+1,
			"it is missing, but older parts of the log exist, such as %s", filepath.Base(w.All[n-1].Path)))
	case w.front != nil && w.reopen != "": // it is unknown whether the deletion keeps this part or replaces it
		return w.report(w.front)
	case w.broken:
	case cutting && w.Last < after:
		return w.reportMissing(w.Last+1, after)
	case w.First() > w.Last:
		return w.report(w.endsEarly("the log ends with index %d, but according to %s it starts with %d",
			w.Last, statefile.Name, w.First()))
	}
	return nil
}

// Reaches reports whether a log that ends with last satisfies logfile.ExpectedName. want is the index in that
// file, or 0 if it is unreadable.
func (s *Result) Reaches(last uint64) (want uint64, ok bool) {
	want, err := strconv.ParseUint(string(bytes.TrimSpace(s.Expected)), 10, 64)
	if err != nil {
		return 0, s.Expected == nil
	}
	return want, want <= last
}

func (w *walker) checkExpected() error {
	if _, ok := w.Reaches(w.Last); ok {
		return nil
	}
	e := w.endsEarly("another program changed it while it was in use: it ends with entry %d, and had "+
		"entries up to %.20q", w.Last, bytes.TrimSpace(w.Expected))
	e.Advice = "put the complete file back, or replace this node; to go on without these entries, remove " +
		filepath.Join(w.Dir, logfile.ExpectedName)
	return w.report(e)
}

// checkState compares the commit index with the log. The store lowers it before it deletes entries, but
// a state file of the AionDB crate may be older or newer than the log.
func (w *walker) checkState() error {
	w.Found = nil
	if st := w.Loaded.St; st != nil && !st.Foreign && st.Commit > w.Last {
		return w.note(w.endsEarly("the log ends with index %d, but according to %s, index %d was committed",
			w.Last, statefile.Name, st.Commit))
	}
	if w.StateDamage != nil {
		return w.note(w.StateDamage)
	}
	return nil
}
