package survey

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/logstore"
)

// layout gives the files of a directory their roles. A path is "" if no file has the role.
type layout struct {
	Base  uint64                    // index of the first entry in the open part; 0: none, or after damage
	front *logstore.CorruptionError // damage before the first entry of the open part

	Link   string // second name of the open part, as a sealed part
	rival  string // sealed part that starts at or after the start of the open part, with other content
	reopen string // sealed part that an unfinished deletion makes the open part
}

// begin reads the state, lists the parts and opens the open one. It tries again if a node changes them
// meanwhile.
func (w *walker) begin() error {
	for range Attempts {
		if err := w.list(&w.Result); err != nil {
			return err
		}
		if w.StateDamage != nil && w.Depth == Heads {
			return w.StateDamage
		}
		err := w.findBase()
		if w.Hold != nil || err != nil && !errors.Is(err, ErrMoved) {
			return err
		}
		var again Result
		if err := w.list(&again); err != nil {
			return err
		}
		if err == nil && slices.Equal(w.All, again.All) && sameLog(w.Loaded.St, again.Loaded.St) {
			return nil
		}
		w.closeOpen()
	}
	return fmt.Errorf("%s: %w", w.Dir, ErrMoved)
}

func sameLog(a, b *statefile.State) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.First == b.First && (a.Cut == nil) == (b.Cut == nil) && (a.Cut == nil || *a.Cut == *b.Cut)
}

// list reads the names in the directory, and the files that describe the log, into s.
func (w *walker) list(s *Result) (err error) {
	if s.Listing, err = logfile.List(w.o.FS, w.Dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s.StateDamage = nil
	s.Loaded, err = statefile.Load(w.o.FS, filepath.Join(w.Dir, statefile.Name))
	if err != nil && !errors.As(err, &s.StateDamage) {
		return err
	}
	s.Expected, err = statefile.ReadBounded(w.o.FS, filepath.Join(w.Dir, logfile.ExpectedName))
	return err
}

// openPart opens a part that was listed. Call closePart even after an error.
func (w *walker) openPart(path string) (f frozenFile, err error) {
	if w.holds(path) {
		f.file, err = w.Hold(path)
	} else if f.file, err = w.o.FS.Open(path); errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: %w", ErrMoved, err)
	}
	if err == nil {
		f.size, err = f.file.Size()
		f.from = f.size
	}
	return f, err
}

func (w *walker) holds(path string) bool {
	return w.Hold != nil && (path == w.reopen || path == w.LogPath())
}

func (w *walker) closePart(path string, f frozenFile) {
	if f.file != nil && !w.holds(path) {
		_ = f.file.Close() // read only
	}
}

func (w *walker) closeOpen() {
	w.closePart(w.LogPath(), w.open)
	w.open = frozenFile{}
}

// findBase opens the open part, if there is one, and reads its first entry.
func (w *walker) findBase() (err error) {
	w.layout = layout{}
	if n := len(w.All); n == 0 || w.All[n-1].Sealed {
		return nil
	}
	if w.open, err = w.openPart(w.LogPath()); err == nil && w.Hold == nil {
		err = w.open.freeze()
	}
	if err != nil {
		return err
	}
	sc := logfile.Scanner{
		R: w.open, Size: w.open.size, File: w.LogPath(), Rules: w.o.Rules,
		Damaged: func(e *logstore.CorruptionError) error { w.front = e; return ErrStopped },
		Visit:   func(_ logfile.Line, p *codec.Line) error { w.Base = p.Index; return ErrStopped },
	}
	if _, err := sc.Run(); !errors.Is(err, ErrStopped) {
		return err
	}
	return nil
}

// choose returns the parts that belong to the log.
func (w *walker) choose(parts []logfile.Part) ([]logfile.Part, error) {
	n := len(parts)
	open := n > 0 && !parts[n-1].Sealed
	sealed := parts
	if open {
		sealed = parts[:n-1]
	}
	if k := len(sealed); open && k > 0 && (w.front != nil || sealed[k-1].First == w.Base) {
		// While a part is being sealed, the open part has a second name.
		same, err := w.secondName(sealed[k-1])
		switch {
		case err != nil:
			return nil, err
		case same:
			w.Link = sealed[k-1].Path
			sealed = sealed[:k-1]
		case w.Base != 0:
			w.rival = sealed[k-1].Path
		}
	}
	after, cutting := w.Cut()
	if k := len(sealed); k > 0 && !cutting && w.Base != 0 && sealed[k-1].First > w.Base {
		w.rival = sealed[k-1].Path
	}
	if cutting {
		if after == 0 {
			return nil, nil
		}
		sealed = slices.DeleteFunc(slices.Clone(sealed), func(p logfile.Part) bool { return p.First > after })
		open = open && (w.Base != 0 && w.Base <= after || len(sealed) == 0)
	}
	// Skip parts that contain only deleted entries. If two parts start with the
	// same index, it is unknown which one is the log.
	for len(sealed) > 0 && sealed[0].Path != w.rival {
		next := w.Base
		if len(sealed) > 1 {
			next = sealed[1].First
		}
		if next == 0 || next > w.First() {
			break
		}
		sealed = sealed[1:]
	}
	if open {
		return append(slices.Clip(sealed), parts[n-1]), nil
	}
	if k := len(sealed); cutting && k > 0 {
		w.reopen = sealed[k-1].Path
	}
	return sealed, nil
}

// secondName reports whether the open part starts with the content of p.
func (w *walker) secondName(p logfile.Part) (bool, error) {
	sealed, err := w.openPart(p.Path)
	defer w.closePart(p.Path, sealed)
	if err == nil {
		err = sealed.freeze()
	}
	if err != nil || sealed.from == 0 || sealed.from > w.open.from {
		return sealed.size == 0 && p.First == w.Base, err
	}
	step := min(fileutil.ReadChunk, sealed.from)
	a, b := make([]byte, step), make([]byte, step)
	for at := int64(0); at < sealed.from; at += step {
		n := min(step, sealed.from-at)
		_, errA := sealed.ReadAt(a[:n], at)
		_, errB := w.open.ReadAt(b[:n], at)
		if err := errors.Join(errA, errB); errors.Is(err, io.EOF) {
			return false, fmt.Errorf("%s: %w", p.Path, ErrMoved)
		} else if err != nil || !bytes.Equal(a[:n], b[:n]) {
			return false, err
		}
	}
	return true, nil
}
