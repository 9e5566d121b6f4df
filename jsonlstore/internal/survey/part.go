package survey

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/config"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// Part is the result of reading one part.
type Part struct {
	logfile.Part
	logfile.ScanResult
	// Index covers all valid lines, even those of deleted entries and of an interrupted batch. It has their
	// offsets only for the future open part, and if BadIndex is set.
	Index    logfile.Index
	Marks    []logfile.CommitMark // the commit indexes in the future open part
	Size     int64                // length of the file
	Live     int64                // offset of the first entry that is not deleted; -1: none
	Passed   bool                 // there is damage before live
	BadIndex error                // why its index file is unusable; nil: it is valid
}

// Bytes returns the length without preallocated spaces.
func (x *Part) Bytes() int64 { return x.Size - x.Room }

// partWalk reads the lines of one part.
type partWalk struct {
	Part
	w       *walker
	open    bool   // it is the open part, or becomes it
	bad     bool   // it has damage that may lose entries
	visited uint64 // index of the last valid line
}

// walkParts reads the parts of the log in order.
func (w *walker) walkParts() error {
	parts, err := w.choose(w.All)
	if err != nil || len(parts) == 0 {
		return err
	}
	if begins := cmp.Or(parts[0].First, w.Base); w.First() > 0 && begins > w.First() {
		w.LostFront = begins - 1
		if err := w.reportMissing(w.First(), w.LostFront); err != nil {
			return err
		}
	}
	for i, p := range parts {
		var next uint64
		if i+1 < len(parts) {
			next = cmp.Or(parts[i+1].First, w.Base)
		}
		x := w.newPart(p)
		if err := x.walk(next); err != nil {
			return err
		}
		if !x.open && x.BadIndex == nil {
			x.Index.Starts = logfile.Starts{}
		}
		w.Parts = append(w.Parts, x.Part)
		w.settleUpTo(w.Last)
	}
	return nil
}

func (w *walker) newPart(p logfile.Part) *partWalk {
	return &partWalk{Part: Part{Part: p, Live: -1}, w: w, open: !p.Sealed || p.Path == w.reopen}
}

// ScanPart builds the index of a sealed part from its lines. Errors in the part wrap logstore.ErrCorrupt.
func ScanPart(fsys vfs.FS, p logfile.Part, rules codec.Rules) (*logfile.Index, error) {
	x := (&walker{o: config.Options{FS: fsys, Rules: rules}}).newPart(p)
	err := x.scan()
	index := x.Index
	return &index, err
}

// walk reads a part and its index file. The next part starts with the index next.
func (x *partWalk) walk(next uint64) error {
	w := x.w
	if x.bad = x.Path == w.rival; x.bad {
		e := damageIn(x.Path, 1, 0, x.First, "it starts with the same index as %s, but has other content", logfile.OpenName)
		if x.First > w.Base {
			e.Reason = fmt.Sprintf("a sealed part that starts after %s, which starts with index %d", logfile.OpenName, w.Base)
		}
		if err := w.report(e); err != nil {
			return err
		}
	}
	if w.Depth == Heads && !x.open {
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
	if x.Sealed {
		src, err = w.openPart(x.Path)
		defer w.closePart(x.Path, src)
		if err == nil {
			_, err = w.clearUp(x.First) // its name is its first index
		}
		if err != nil {
			return err
		}
	}
	x.Size, x.Index = src.size, logfile.Index{Starts: logfile.NewStarts(0, src.size)}
	sc := logfile.Scanner{R: src, Size: src.size, File: x.Path, Rules: w.o.Rules, Damaged: x.damaged, Visit: x.addLine}
	torn, err := sc.Run()
	x.ScanResult = sc.ScanResult
	switch {
	case err != nil:
	case !x.Sealed:
		err = x.clearUp(0)
	case torn != nil && !x.open: // it was synced before it was sealed
		err = x.damaged(damageIn(x.Path, torn.Line, torn.Offset, max(x.Last+1, x.First), "%s", torn.Reason))
	}
	if err != nil {
		return err
	}
	return x.finish(torn)
}

// finish extends the log by the part, which must have an entry unless it is the only one.
func (x *partWalk) finish(torn *logfile.Torn) error {
	w := x.w
	after, cutting := w.Cut()
	if !cutting {
		after = logstore.MaxIndex
	}
	if x.Index.First <= after {
		w.Last = max(w.Last, min(x.Last, after)) // max, because parts may overlap
	}
	x.bad = x.bad || len(w.unclear) > 0 // still unclear: treat it as damage
	if w.ends = x.Last; x.bad {
		w.ends = 0
	}
	switch empty := x.Last == 0 && !x.bad; {
	case empty && x.Sealed:
		x.bad = true
		return w.report(damageIn(x.Path, 1, 0, x.First, "it has no entries"))
	case empty && (len(w.Parts) > 0 || w.Link != ""):
		e := damageIn(x.Path, 1, 0, w.Last+1, "it has no entry, but there must be one after a sealed part")
		if torn != nil {
			e.Line, e.Offset, e.Reason = torn.Line, torn.Offset, e.Reason+": "+torn.Reason
		}
		return w.report(e)
	case !x.Sealed && !cutting:
		w.Torn = torn
	}
	return nil
}

// damaged reports an invalid line, or defers that if it may belong to a deleted entry.
func (x *partWalk) damaged(e *logstore.CorruptionError) error {
	switch w := x.w; {
	case w.Depth > Heads && max(x.visited, x.First) < w.First():
		w.unclear = append(w.unclear[:min(len(w.unclear), MaxListed-1)], e)
		return nil
	case w.Depth == Heads && x.Sealed && x.visited == 0:
		e.Index = x.First
	}
	x.bad = true
	return x.w.report(e)
}

func (x *partWalk) clearUp(next uint64) error {
	if len(x.w.unclear) == 0 {
		return nil
	}
	x.Passed = x.Passed || x.w.unclear[len(x.w.unclear)-1].File == x.Path
	lost, err := x.w.clearUp(next)
	x.bad = x.bad || lost
	return err
}

// addLine adds a valid line to the index and, unless its entry is deleted, to the log.
func (x *partWalk) addLine(line logfile.Line, p *codec.Line) error {
	w, index := x.w, &x.Index
	if err := x.clearUp(p.Index); err != nil {
		return err
	}
	if index.Count == 0 {
		index.First = p.Index
		if err := x.join(line); err != nil {
			return err
		}
	}
	x.visited = p.Index
	index.Count++
	index.Starts.Add(line.Offset)
	index.Bytes, index.MaxTerm = line.End, max(index.MaxTerm, p.Term)
	if p.Commit > 0 {
		if index.Mark = (logfile.CommitMark{Index: p.Index, Commit: min(p.Commit, p.Index)}); x.open {
			x.Marks = append(x.Marks, index.Mark)
		}
	}
	if after, cutting := w.Cut(); w.Depth == Heads || p.Index < w.First() || cutting && p.Index > after {
		return nil
	}
	if x.Live < 0 {
		// Exclude spaces before it, which would look like unwritten lines of its batch.
		x.Live = line.Offset + line.Skipped + int64(len(line.Text)-len(bytes.TrimLeft(line.Text, " ")))
	}
	return w.addEntry(x.Path, line, p)
}

// join checks that the first valid line matches the name of the part, and follows the previous part.
func (x *partWalk) join(line logfile.Line) error {
	w, named, bad := x.w, cmp.Or(x.First, x.Index.First), x.bad || x.Passed
	if named != x.Index.First && !bad {
		if err := w.report(damageIn(x.Path, line.Number, line.Offset, named, "%v",
			&logstore.ContiguityError{Expected: named, Given: x.Index.First})); err != nil {
			return err
		}
	}
	switch {
	case w.ends == 0 || named == w.ends+1:
		return nil
	case named <= w.ends:
		return w.report(damageIn(x.Path, line.Number, line.Offset, named, "the previous part ends with index %d", w.ends))
	case bad && !x.Sealed: // the missing entries are those in the damaged lines
		return nil
	}
	return w.reportMissing(w.ends+1, named-1)
}
