package jsonlstore

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// walkedPart is the result of reading one part.
type walkedPart struct {
	part
	scanResult
	// index covers all valid lines, even those of deleted entries and of an interrupted batch. It has their
	// offsets only for the future open part, and if badIndex is set.
	index    partIndex
	marks    []commitMark // the commit indexes in the future open part
	size     int64        // length of the file
	live     int64        // offset of the first entry that is not deleted; -1: none
	passed   bool         // there is damage before live
	badIndex error        // why its index file is unusable; nil: it is valid
}

// bytes returns the length without preallocated spaces.
func (x *walkedPart) bytes() int64 { return x.size - x.room }

// partWalk reads the lines of one part.
type partWalk struct {
	walkedPart
	w       *walker
	open    bool   // it is the open part, or becomes it
	bad     bool   // it has damage that may lose entries
	visited uint64 // index of the last valid line
}

// walkParts reads the parts of the log in order.
func (w *walker) walkParts() error {
	parts, err := w.choose(w.all)
	if err != nil || len(parts) == 0 {
		return err
	}
	if begins := cmp.Or(parts[0].first, w.base); w.first() > 0 && begins > w.first() {
		w.lostFront = begins - 1
		if err := w.reportMissing(w.first(), w.lostFront); err != nil {
			return err
		}
	}
	for i, p := range parts {
		var next uint64
		if i+1 < len(parts) {
			next = cmp.Or(parts[i+1].first, w.base)
		}
		x := w.newPart(p)
		if err := x.walk(next); err != nil {
			return err
		}
		if !x.open && x.badIndex == nil {
			x.index.starts = starts{}
		}
		w.parts = append(w.parts, x.walkedPart)
		w.settleUpTo(w.last)
	}
	return nil
}

func (w *walker) newPart(p part) *partWalk {
	return &partWalk{walkedPart: walkedPart{part: p, live: -1}, w: w, open: !p.sealed || p.path == w.reopen}
}

// scanPart builds the index of a sealed part from its lines. Errors in the part wrap logstore.ErrCorrupt.
func scanPart(fsys vfs.FS, p part, rules lineRules) (*partIndex, error) {
	x := (&walker{o: options{fs: fsys, rules: rules}}).newPart(p)
	err := x.scan()
	index := x.index
	return &index, err
}

// walk reads a part and its index file. The next part starts with the index next.
func (x *partWalk) walk(next uint64) error {
	w := x.w
	if x.bad = x.path == w.rival; x.bad {
		e := damageIn(x.path, 1, 0, x.first, "it starts with the same index as %s, but has other content", LogFile)
		if x.first > w.base {
			e.Reason = fmt.Sprintf("a sealed part that starts after %s, which starts with index %d", LogFile, w.base)
		}
		if err := w.report(e); err != nil {
			return err
		}
	}
	if w.depth == readHeads && !x.open {
		return x.skim(next)
	}
	if err := x.scan(); err != nil || x.open || x.bad {
		return err
	}
	return x.checkIndex()
}

// scan reads every line.
func (x *partWalk) scan() (err error) {
	w, src := x.w, x.w.open
	if x.sealed {
		src, err = w.openPart(x.path)
		defer w.closePart(x.path, src)
		if err == nil {
			_, err = w.clearUp(x.first) // its name is its first index
		}
		if err != nil {
			return err
		}
	}
	x.size, x.index = src.size, partIndex{starts: newStarts(0, src.size)}
	sc := scanner{r: src, size: src.size, file: x.path, rules: w.o.rules, damaged: x.damaged, visit: x.addLine}
	torn, err := sc.run()
	x.scanResult = sc.scanResult
	switch {
	case err != nil:
	case !x.sealed:
		err = x.clearUp(0)
	case torn != nil && !x.open: // it was synced before it was sealed
		err = x.damaged(damageIn(x.path, torn.Line, torn.Offset, max(x.last+1, x.first), "%s", torn.Reason))
	}
	if err != nil {
		return err
	}
	return x.finish(torn)
}

// finish extends the log by the part, which must have an entry unless it is the only one.
func (x *partWalk) finish(torn *tornWrite) error {
	w := x.w
	after, cutting := w.cut()
	if !cutting {
		after = logstore.MaxIndex
	}
	if x.index.first <= after {
		w.last = max(w.last, min(x.last, after)) // max, because parts may overlap
	}
	x.bad = x.bad || len(w.unclear) > 0 // still unclear: treat it as damage
	if w.ends = x.last; x.bad {
		w.ends = 0
	}
	switch empty := x.last == 0 && !x.bad; {
	case empty && x.sealed:
		x.bad = true
		return w.report(damageIn(x.path, 1, 0, x.first, "it has no entries"))
	case empty && (len(w.parts) > 0 || w.link != ""):
		e := damageIn(x.path, 1, 0, w.last+1, "it has no entry, but there must be one after a sealed part")
		if torn != nil {
			e.Line, e.Offset, e.Reason = torn.Line, torn.Offset, e.Reason+": "+torn.Reason
		}
		return w.report(e)
	case !x.sealed && !cutting:
		w.torn = torn
	}
	return nil
}

// damaged reports an invalid line, or defers that if it may belong to a deleted entry.
func (x *partWalk) damaged(e *logstore.CorruptionError) error {
	switch w := x.w; {
	case w.depth > readHeads && max(x.visited, x.first) < w.first():
		w.unclear = append(w.unclear[:min(len(w.unclear), maxListed-1)], e)
		return nil
	case w.depth == readHeads && x.sealed && x.visited == 0:
		e.Index = x.first
	}
	x.bad = true
	return x.w.report(e)
}

func (x *partWalk) clearUp(next uint64) error {
	if len(x.w.unclear) == 0 {
		return nil
	}
	x.passed = x.passed || x.w.unclear[len(x.w.unclear)-1].File == x.path
	lost, err := x.w.clearUp(next)
	x.bad = x.bad || lost
	return err
}

// addLine adds a valid line to the index and, unless its entry is deleted, to the log.
func (x *partWalk) addLine(line rawLine, p *parsedLine) error {
	w, index := x.w, &x.index
	if err := x.clearUp(p.index); err != nil {
		return err
	}
	if index.count == 0 {
		index.first = p.index
		if err := x.join(line); err != nil {
			return err
		}
	}
	x.visited = p.index
	index.count++
	index.starts.add(line.offset)
	index.bytes, index.maxTerm = line.end, max(index.maxTerm, p.term)
	if p.commit > 0 {
		if index.mark = (commitMark{index: p.index, commit: min(p.commit, p.index)}); x.open {
			x.marks = append(x.marks, index.mark)
		}
	}
	if after, cutting := w.cut(); w.depth == readHeads || p.index < w.first() || cutting && p.index > after {
		return nil
	}
	if x.live < 0 {
		// Exclude spaces before it, which would look like unwritten lines of its batch.
		x.live = line.offset + line.skipped + int64(len(line.text)-len(bytes.TrimLeft(line.text, " ")))
	}
	return w.addEntry(x.path, line, p)
}

// join checks that the first valid line matches the name of the part, and follows the previous part.
func (x *partWalk) join(line rawLine) error {
	w, named, bad := x.w, cmp.Or(x.first, x.index.first), x.bad || x.passed
	if named != x.index.first && !bad {
		if err := w.report(damageIn(x.path, line.number, line.offset, named, "%v",
			&logstore.ContiguityError{Expected: named, Given: x.index.first})); err != nil {
			return err
		}
	}
	switch {
	case w.ends == 0 || named == w.ends+1:
		return nil
	case named <= w.ends:
		return w.report(damageIn(x.path, line.number, line.offset, named, "the previous part ends with index %d", w.ends))
	case bad && !x.sealed: // the missing entries are those in the damaged lines
		return nil
	}
	return w.reportMissing(w.ends+1, named-1)
}
