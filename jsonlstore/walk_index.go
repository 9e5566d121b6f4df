package jsonlstore

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"

	"github.com/aiondb/aiondb-ha/logstore"
)

var errMismatch = fmt.Errorf("%w: it does not match the part", errBadIndex)

// skim takes a sealed part from the head of its index file, or scans it if that head does not fit.
func (x *partWalk) skim(next uint64) error {
	h, err := loadHead(x.w.o.fs, x.w.dir, x.first)
	if err == nil {
		err = x.checkHead(h, next)
	}
	if unusable(err) {
		x.badIndex = err
		return x.scan()
	}
	if err != nil {
		return err
	}
	x.index.partHead, x.last = h, h.last()
	return cmp.Or(x.join(rawLine{number: 1}), x.finish(nil))
}

// checkHead checks that a head reaches the next part and has the length of its own. Spaces may follow, if a
// crash came before they were removed.
func (x *partWalk) checkHead(h partHead, next uint64) error {
	info, err := x.w.o.fs.Stat(x.path)
	switch x.size = info.SizeBytes; {
	case err != nil:
		return err
	case h.last()+1 != next || x.size < h.bytes:
		return errMismatch
	case x.size == h.bytes:
		return nil
	}
	src, err := x.w.openPart(x.path)
	defer x.w.closePart(x.path, src)
	if err != nil {
		return err
	}
	if blank, err := isBlank(src.file, h.bytes, src.size); err != nil || blank {
		return err
	}
	return errMismatch
}

// checkIndex compares the index file of a scanned part with its lines.
func (x *partWalk) checkIndex() error {
	w := x.w
	stored, err := loadIndex(w.o.fs, w.dir, x.first)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = fmt.Errorf("the index file is missing: %w", fs.ErrNotExist)
	case err != nil:
	case !x.matches(stored):
		err = errMismatch
	case x.passed: // Open fails if it has to scan this part
		err = x.checkHead(stored.partHead, x.last+1)
	}
	if !unusable(err) {
		return err
	}
	if _, err := w.o.fs.Stat(x.path); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s: %w", x.path, errMoved)
	}
	x.badIndex = err
	return w.note(&logstore.CorruptionError{File: indexPath(w.dir, x.first), Index: x.first, Reason: err.Error(),
		Advice: indexAdvice})
}

// matches reports whether an index describes the part. If lines of deleted entries are damaged, only the
// other entries must match.
func (x *partWalk) matches(stored *partIndex) bool {
	found, from, n := &x.index, x.first, 0
	if x.passed {
		from = max(from, x.w.first())
	}
	if from <= x.last {
		n = int(min(x.last-from+1, math.MaxInt32)) //nolint:gosec // G115: bounded
	}
	fits := stored.last() == x.last && stored.bytes == found.bytes && stored.maxTerm >= found.maxTerm &&
		n <= min(stored.count, found.count) &&
		(stored.mark.index < from || stored.mark == found.mark) // may belong to a deleted entry
	for k := 1; fits && k <= n; k++ {
		fits = stored.starts.at(stored.count-k) == found.starts.at(found.count-k)
	}
	return fits
}
