package tail

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/survey"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// place finds the start position.
func (f *Follower) place() error {
	scan, err := f.scan(nil)
	if err != nil {
		return err
	}
	f.placed, f.first = true, scan.first
	f.goOnBehind(scan, scan.marks[:len(scan.marks)-min(f.show, len(scan.marks))])
	// Yield the damage before the start position, which is not read again.
	for _, d := range scan.damage {
		if d.Index > 0 && d.Index <= f.last || d.File == f.path && d.Offset < f.end {
			if err := f.tell(Event{Kind: DamageEvent, Damage: d}); err != nil {
				return err
			}
		}
	}
	return nil
}

// goOnBehind continues after the last mark, or at the front of the log if there is none.
func (f *Follower) goOnBehind(scan *tailScan, marks []mark) {
	f.marks, f.last, f.end, f.resync = slices.Clone(marks), 0, 0, false
	if n := len(marks); n > 0 {
		f.last, f.end, f.path = marks[n-1].index, marks[n-1].end, marks[n-1].path
	}
	f.know(scan)
}

// know records the damage that scan found.
func (f *Follower) know(scan *tailScan) {
	f.damage = make(map[int64]*logstore.CorruptionError)
	for _, d := range scan.damage {
		switch {
		case d.File == f.path && d.Offset >= f.end:
			f.damage[d.Offset] = d
		case d.Line == 0 && d.Index == f.last+1 && f.damage[f.end] == nil: // missing entries
			f.damage[f.end] = d
		}
	}
	f.stuck = stuck{}
}

// tailScan is the result of reading the whole log.
type tailScan struct {
	first  uint64
	marks  []mark // marks of the last entries
	damage []*logstore.CorruptionError

	// Among the known entries:
	matched []mark // those that still exist, possibly in another place
	before  []mark // the entry before the first known one, if any
}

// scan reads the whole log. known are the marks of entries that were read before.
func (f *Follower) scan(known []mark) (scan *tailScan, err error) {
	sums := make(map[uint64]uint32, len(known))
	for _, m := range known {
		sums[m.index] = m.sum
	}
	keep := f.show + Marks
	visit := func(path string, line logfile.Line, index uint64, _ *raft.Log) error {
		scan.first = cmp.Or(scan.first, index)
		m := markOf(path, index, line, line.End)
		if sum, ok := sums[m.index]; ok && sum == m.sum {
			scan.matched = append(scan.matched, m)
		}
		if len(known) > 0 && m.index < known[0].index {
			scan.before = append(scan.before[:0], m)
		}
		if len(scan.marks) == 2*keep {
			scan.marks = append(scan.marks[:0], scan.marks[keep:]...)
		}
		scan.marks = append(scan.marks, m)
		return nil
	}
	w, err := survey.Settled(func() (*survey.Result, error) {
		scan = &tailScan{}
		return survey.Read(f.o, f.dir, survey.Request{Depth: survey.Lines, Visit: visit})
	})
	if err != nil {
		return nil, err
	}
	scan.damage = w.Loss.List
	ofTornBatch := func(m mark) bool { return m.index > w.Last }
	scan.marks = slices.DeleteFunc(scan.marks, ofTornBatch)
	scan.matched = slices.DeleteFunc(scan.matched, ofTornBatch)
	scan.before = slices.DeleteFunc(scan.before, ofTornBatch)
	if w.Last == 0 {
		scan.first = 0
	}
	return scan, nil
}

// goBack finds the position to continue from if the last entry read is no longer in
// its place.
func (f *Follower) goBack(file vfs.File) error {
	was := f.last
	for n := len(f.marks) - 1; n > 0; n-- {
		if m := f.marks[n-1]; stands(file, m) { // entries after it were deleted
			f.path, f.sealed, f.fresh = filepath.Join(f.dir, logfile.OpenName), false, false
			f.marks, f.last, f.end, f.resync = f.marks[:n], m.index, m.end, false
			f.damage, f.stuck = nil, stuck{}
			return f.tell(Event{Kind: CutEvent, First: m.index + 1, Last: was})
		}
	}
	// Entries at the front were deleted, or more at the end than f remembers.
	scan, err := f.scan(f.marks)
	if err != nil {
		return err
	}
	first := f.first
	f.first = scan.first
	if len(scan.matched) > 0 {
		f.goOnBehind(scan, scan.matched)
	} else {
		// None of the remembered entries exists. Assume that those before are
		// unchanged.
		f.goOnBehind(scan, scan.before)
	}
	if first > 0 && f.first > first {
		if err := f.tell(Event{Kind: FrontCutEvent, First: f.first}); err != nil {
			return err
		}
	}
	switch {
	case f.last > 0 && f.last < was:
		return f.tell(Event{Kind: CutEvent, First: f.last + 1, Last: was})
	case f.last == 0 && f.first <= was: // even if the log is empty
		return f.tell(Event{Kind: CutEvent, First: max(first, f.first), Last: was})
	}
	return nil
}

// catchUp reads the sealed parts after the last entry read, then continues in the
// open part.
func (f *Follower) catchUp(open vfs.File) error {
	openPath := filepath.Join(f.dir, logfile.OpenName)
	n := len(f.marks)
	if n > 0 && stands(open, f.marks[n-1]) {
		if f.path != openPath || f.fresh {
			f.path, f.sealed, f.fresh, f.end, f.damage, f.stuck = openPath, false, false, f.marks[n-1].end, nil, stuck{}
		}
		return nil
	}
	files, err := logfile.List(f.o.FS, f.dir)
	if err != nil {
		return err
	}
	sealed := slices.DeleteFunc(files.All, func(p logfile.Part) bool { return !p.Sealed })
	i := 0
	if n > 0 {
		for i < len(sealed) && sealed[i].First <= f.last {
			i++
		}
		i-- // the part that should contain the last entry read
	} else if f.last > 0 || f.end > 0 {
		return nil
	}
	if i < 0 || i >= len(sealed) {
		f.path, f.sealed, f.fresh = openPath, false, false
		return nil
	}
	from := int64(0)
	if n > 0 {
		from = f.marks[n-1].end
	}
	for read := false; i < len(sealed); i++ {
		p := sealed[i]
		if p.First > f.last+1 && f.last > 0 && !f.resync {
			if err := f.tellMissing(); err != nil {
				return err
			}
		}
		there, err := f.readSealed(p, from, n > 0 && !read)
		if err != nil {
			return err
		}
		if !there {
			f.fresh = false
			return nil // entries were deleted; goBack finds out which
		}
		read, from = true, 0
	}
	if f.path != openPath {
		f.path, f.sealed, f.fresh, f.end, f.damage, f.stuck = openPath, false, true, 0, nil, stuck{}
	}
	return nil
}

// tellMissing yields the damage if a part is missing, unless a node is removing
// parts.
func (f *Follower) tellMissing() error {
	scan, err := f.scan(nil)
	if err != nil {
		return err
	}
	for _, d := range scan.damage {
		if d.Line == 0 && d.Index == f.last+1 {
			f.resync = true
			return f.tell(Event{Kind: DamageEvent, Damage: d})
		}
	}
	return fmt.Errorf("%s: %w", f.dir, survey.ErrMoved)
}

// readSealed reads a sealed part from the offset from. If marked is true, it first
// checks that the last entry read is in the part, and returns false if not.
func (f *Follower) readSealed(p logfile.Part, from int64, marked bool) (there bool, err error) {
	file, err := f.o.FS.Open(p.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("opening %s: %w", p.Path, err)
	}
	defer file.Close() // read only
	if marked && !stands(file, f.marks[len(f.marks)-1]) {
		return false, nil
	}
	size, err := file.Size()
	if err != nil {
		return false, fmt.Errorf("reading %s: %w", p.Path, err)
	}
	if size < from {
		return false, nil // cut since the check above
	}
	if marked && f.fresh && size-from <= logfile.RoomBytes {
		if blank, err := logfile.IsBlank(file, from, size); err == nil && blank {
			return true, nil // unchanged since the last check
		}
	}
	if marked {
		f.marks[len(f.marks)-1].path = p.Path // under its new name
	}
	f.path, f.sealed, f.fresh, f.end, f.size, f.damage, f.stuck = p.Path, true, false, from, size, nil, stuck{}
	for range tailAttempts {
		again, err := f.readOn(file)
		if err != nil || !again {
			return true, err
		}
	}
	return true, nil
}
