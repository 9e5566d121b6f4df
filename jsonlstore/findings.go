package jsonlstore

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strconv"

	"github.com/aiondb/aiondb-ha/logstore"
)

// maxListed is the maximum number of places in a damageList.
const maxListed = 1000

// damageList counts damaged places and keeps the first of them.
type damageList struct {
	list  []*logstore.CorruptionError
	count int
}

func (d *damageList) add(e *logstore.CorruptionError) {
	if d.count++; len(d.list) < maxListed {
		d.list = append(d.list, e)
	}
}

// findings contains the damage in a directory, in the order of the log.
type findings struct {
	damage  damageList // all of it; that of the state file is last
	loss    damageList // damage that loses entries
	deleted damageList // damaged lines of deleted entries that Open would read

	stateDamage *logstore.CorruptionError
	stuck       error  // damage that loses no entry, but that Repair cannot fix
	lostFront   uint64 // the log lacks the entries up to this one at its start; 0: none
}

// note records damage, also in the lists of its kinds.
func (w *walker) note(e *logstore.CorruptionError, kinds ...*damageList) error {
	if w.depth == readHeads {
		return e
	}
	for _, list := range append(kinds, &w.damage) {
		list.add(e)
	}
	if w.found == nil {
		return nil
	}
	return w.found(e)
}

// report records damage that interrupts the sequence of the entries.
func (w *walker) report(e *logstore.CorruptionError) error {
	w.broken = true
	return w.note(e, &w.loss)
}

func damageIn(path string, line int, offset int64, index uint64, format string, args ...any) *logstore.CorruptionError {
	return &logstore.CorruptionError{File: path, Line: line, Offset: offset, Index: index,
		Reason: fmt.Sprintf(format, args...), Advice: logAdvice}
}

func (w *walker) reportMissing(from, to uint64) error {
	return w.report(damageIn(partPath(w.dir, from), 0, 0, from,
		"entries %d to %d are missing, and no file starts with %d", from, to, from))
}

// endsEarly returns the damage of a log that has lost its last entries.
func (w *walker) endsEarly(format string, args ...any) *logstore.CorruptionError {
	e := damageIn(w.logPath(), 1, 0, w.last+1, format, args...)
	if n := len(w.parts); n > 0 {
		e.Line, e.Offset = w.parts[n-1].lines+1, w.parts[n-1].end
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
	unclear, first := w.unclear, w.first()
	w.unclear = nil
	if next != 0 && next <= first {
		for _, e := range unclear {
			switch {
			case e.File == w.reopen:
				e.Advice = stuckAdvice
				w.stuck = e
			case filepath.Base(e.File) == LogFile:
				e.Advice = deletedAdvice
			default:
				continue // never read again
			}
			if err := w.note(e, &w.deleted); err != nil {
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
	after, cutting := w.cut()
	switch n := len(w.all); {
	case n > 0 && w.all[n-1].sealed:
		return w.report(damageIn(w.logPath(), 0, 0, w.last+1,
			"it is missing, but older parts of the log exist, such as %s", filepath.Base(w.all[n-1].path)))
	case w.front != nil && w.reopen != "": // it is unknown whether the deletion keeps this part or replaces it
		return w.report(w.front)
	case w.broken:
	case cutting && w.last < after:
		return w.reportMissing(w.last+1, after)
	case w.first() > w.last:
		return w.report(w.endsEarly("the log ends with index %d, but according to %s it starts with %d",
			w.last, StateFile, w.first()))
	}
	return nil
}

// reaches reports whether a log that ends with last satisfies expectedFile. want is the index in that
// file, or 0 if it is unreadable.
func (s *dirSurvey) reaches(last uint64) (want uint64, ok bool) {
	want, err := strconv.ParseUint(string(bytes.TrimSpace(s.expected)), 10, 64)
	if err != nil {
		return 0, s.expected == nil
	}
	return want, want <= last
}

func (w *walker) checkExpected() error {
	if _, ok := w.reaches(w.last); ok {
		return nil
	}
	e := w.endsEarly("another program changed it while it was in use: it ends with entry %d, and had "+
		"entries up to %.20q", w.last, bytes.TrimSpace(w.expected))
	e.Advice = "put the complete file back, or replace this node; to go on without these entries, remove " +
		filepath.Join(w.dir, expectedFile)
	return w.report(e)
}

// checkState compares the commit index with the log. The store lowers it before it deletes entries, but
// a state file of the AionDB crate may be older or newer than the log.
func (w *walker) checkState() error {
	w.found = nil
	if st := w.loaded.st; st != nil && !st.foreign && st.commit > w.last {
		return w.note(w.endsEarly("the log ends with index %d, but according to %s, index %d was committed",
			w.last, StateFile, st.commit))
	}
	if w.stateDamage != nil {
		return w.note(w.stateDamage)
	}
	return nil
}
