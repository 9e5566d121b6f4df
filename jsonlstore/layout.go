package jsonlstore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/aiondb/aiondb-ha/logstore"
)

// layout gives the files of a directory their roles. A path is "" if no file has the role.
type layout struct {
	base  uint64                    // index of the first entry in the open part; 0: none, or after damage
	front *logstore.CorruptionError // damage before the first entry of the open part

	link   string // second name of the open part, as a sealed part
	rival  string // sealed part that starts at or after the start of the open part, with other content
	reopen string // sealed part that an unfinished deletion makes the open part
}

// begin reads the state, lists the parts and opens the open one. It tries again if a node changes them
// meanwhile.
func (w *walker) begin() error {
	for range walkAttempts {
		if err := w.list(&w.dirSurvey); err != nil {
			return err
		}
		if w.stateDamage != nil && w.depth == readHeads {
			return w.stateDamage
		}
		err := w.findBase()
		if w.hold != nil || err != nil && !errors.Is(err, errMoved) {
			return err
		}
		var again dirSurvey
		if err := w.list(&again); err != nil {
			return err
		}
		if err == nil && slices.Equal(w.all, again.all) && sameLog(w.loaded.st, again.loaded.st) {
			return nil
		}
		w.closeOpen()
	}
	return fmt.Errorf("%s: %w", w.dir, errMoved)
}

func sameLog(a, b *stableState) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.first == b.first && (a.cut == nil) == (b.cut == nil) && (a.cut == nil || *a.cut == *b.cut)
}

// list reads the names in the directory, and the files that describe the log, into s.
func (w *walker) list(s *dirSurvey) (err error) {
	if s.listing, err = listParts(w.o.fs, w.dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s.stateDamage = nil
	s.loaded, err = loadState(w.o.fs, filepath.Join(w.dir, StateFile))
	if err != nil && !errors.As(err, &s.stateDamage) {
		return err
	}
	s.expected, err = readBounded(w.o.fs, filepath.Join(w.dir, expectedFile))
	return err
}

// openPart opens a part that was listed. Call closePart even after an error.
func (w *walker) openPart(path string) (f frozenFile, err error) {
	if w.holds(path) {
		f.file, err = w.hold(path)
	} else if f.file, err = w.o.fs.Open(path); errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: %w", errMoved, err)
	}
	if err == nil {
		f.size, err = f.file.Size()
		f.from = f.size
	}
	return f, err
}

func (w *walker) holds(path string) bool {
	return w.hold != nil && (path == w.reopen || path == w.logPath())
}

func (w *walker) closePart(path string, f frozenFile) {
	if f.file != nil && !w.holds(path) {
		_ = f.file.Close() // read only
	}
}

func (w *walker) closeOpen() {
	w.closePart(w.logPath(), w.open)
	w.open = frozenFile{}
}

// findBase opens the open part, if there is one, and reads its first entry.
func (w *walker) findBase() (err error) {
	w.layout = layout{}
	if n := len(w.all); n == 0 || w.all[n-1].sealed {
		return nil
	}
	if w.open, err = w.openPart(w.logPath()); err == nil && w.hold == nil {
		err = w.open.freeze()
	}
	if err != nil {
		return err
	}
	sc := scanner{
		r: w.open, size: w.open.size, file: w.logPath(), rules: w.o.rules,
		damaged: func(e *logstore.CorruptionError) error { w.front = e; return errStopped },
		visit:   func(_ rawLine, p *parsedLine) error { w.base = p.index; return errStopped },
	}
	if _, err := sc.run(); !errors.Is(err, errStopped) {
		return err
	}
	return nil
}

// choose returns the parts that belong to the log.
func (w *walker) choose(parts []part) ([]part, error) {
	n := len(parts)
	open := n > 0 && !parts[n-1].sealed
	sealed := parts
	if open {
		sealed = parts[:n-1]
	}
	if k := len(sealed); open && k > 0 && (w.front != nil || sealed[k-1].first == w.base) {
		// While a part is being sealed, the open part has a second name.
		same, err := w.secondName(sealed[k-1])
		switch {
		case err != nil:
			return nil, err
		case same:
			w.link = sealed[k-1].path
			sealed = sealed[:k-1]
		case w.base != 0:
			w.rival = sealed[k-1].path
		}
	}
	after, cutting := w.cut()
	if k := len(sealed); k > 0 && !cutting && w.base != 0 && sealed[k-1].first > w.base {
		w.rival = sealed[k-1].path
	}
	if cutting {
		if after == 0 {
			return nil, nil
		}
		sealed = slices.DeleteFunc(slices.Clone(sealed), func(p part) bool { return p.first > after })
		open = open && (w.base != 0 && w.base <= after || len(sealed) == 0)
	}
	// Skip parts that contain only deleted entries. If two parts start with the
	// same index, it is unknown which one is the log.
	for len(sealed) > 0 && sealed[0].path != w.rival {
		next := w.base
		if len(sealed) > 1 {
			next = sealed[1].first
		}
		if next == 0 || next > w.first() {
			break
		}
		sealed = sealed[1:]
	}
	if open {
		return append(slices.Clip(sealed), parts[n-1]), nil
	}
	if k := len(sealed); cutting && k > 0 {
		w.reopen = sealed[k-1].path
	}
	return sealed, nil
}

// secondName reports whether the open part starts with the content of p.
func (w *walker) secondName(p part) (bool, error) {
	sealed, err := w.openPart(p.path)
	defer w.closePart(p.path, sealed)
	if err == nil {
		err = sealed.freeze()
	}
	if err != nil || sealed.from == 0 || sealed.from > w.open.from {
		return sealed.size == 0 && p.first == w.base, err
	}
	step := min(readChunk, sealed.from)
	a, b := make([]byte, step), make([]byte, step)
	for at := int64(0); at < sealed.from; at += step {
		n := min(step, sealed.from-at)
		_, errA := sealed.ReadAt(a[:n], at)
		_, errB := w.open.ReadAt(b[:n], at)
		if err := errors.Join(errA, errB); errors.Is(err, io.EOF) {
			return false, fmt.Errorf("%s: %w", p.path, errMoved)
		} else if err != nil || !bytes.Equal(a[:n], b[:n]) {
			return false, err
		}
	}
	return true, nil
}
