package survey

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/logstore"
)

var errMismatch = fmt.Errorf("%w: it does not match the part", logfile.ErrBadIndex)

// skim takes a sealed part from the head of its index file, or scans it if that head does not fit.
func (x *partWalk) skim(next uint64) error {
	h, err := logfile.LoadHead(x.w.o.FS, x.w.Dir, x.First)
	if err == nil {
		err = x.checkHead(h, next)
	}
	if logfile.Unusable(err) {
		x.BadIndex = err
		return x.scan()
	}
	if err != nil {
		return err
	}
	x.Index.Head, x.Last = h, h.Last()
	return cmp.Or(x.join(logfile.Line{Number: 1}), x.finish(nil))
}

// checkHead checks that a head reaches the next part and has the length of its own. Spaces may follow, if a
// crash came before they were removed.
func (x *partWalk) checkHead(h logfile.Head, next uint64) error {
	info, err := x.w.o.FS.Stat(x.Path)
	switch x.Size = info.SizeBytes; {
	case err != nil:
		return err
	case h.Last()+1 != next || x.Size < h.Bytes:
		return errMismatch
	case x.Size == h.Bytes:
		return nil
	}
	src, err := x.w.openPart(x.Path)
	defer x.w.closePart(x.Path, src)
	if err != nil {
		return err
	}
	if blank, err := logfile.IsBlank(src.file, h.Bytes, src.size); blank || err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	return errMismatch
}

// checkIndex compares the index file of a scanned part with its lines.
func (x *partWalk) checkIndex() error {
	w := x.w
	stored, err := logfile.LoadIndex(w.o.FS, w.Dir, x.First)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = fmt.Errorf("the index file is missing: %w", fs.ErrNotExist)
	case err != nil:
	case !x.matches(stored):
		err = errMismatch
	case x.Passed: // Open fails if it has to scan this part
		err = x.checkHead(stored.Head, x.Last+1)
	}
	if !logfile.Unusable(err) {
		return err
	}
	if _, err := w.o.FS.Stat(x.Path); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s: %w", x.Path, ErrMoved)
	}
	x.BadIndex = err
	return w.note(&logstore.CorruptionError{File: logfile.IndexPath(w.Dir, x.First), Index: x.First, Reason: err.Error(),
		Advice: indexAdvice})
}

// matches reports whether an index describes the part. If lines of deleted entries are damaged, only the
// other entries must match.
func (x *partWalk) matches(stored *logfile.Index) bool {
	found, from, n := &x.Index, x.First, 0
	if x.Passed {
		from = max(from, x.w.First())
	}
	if from <= x.Last {
		n = int(min(x.Last-from+1, math.MaxInt32))
	}
	fits := stored.Last() == x.Last && stored.Bytes == found.Bytes && stored.MaxTerm >= found.MaxTerm &&
		n <= min(stored.Count, found.Count) &&
		(stored.Mark.Index < from || stored.Mark == found.Mark) // may belong to a deleted entry
	for k := 1; fits && k <= n; k++ {
		fits = stored.Starts.At(stored.Count-k) == found.Starts.At(found.Count-k)
	}
	return fits
}
