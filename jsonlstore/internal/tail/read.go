package tail

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// readOn reads and yields everything after the last entry read.
func (f *Follower) readOn(file vfs.File) (moved bool, err error) {
	for more := true; more; {
		var r round
		if r, err = f.readRound(file); err != nil {
			return false, err
		}
		// Meanwhile a node may have replaced the last entries.
		if n := len(f.marks); n > 0 && f.marks[n-1].path == f.path && !stands(file, f.marks[n-1]) {
			return true, nil
		}
		for _, m := range r.marks {
			if !stands(file, m) {
				return true, nil
			}
		}
		more = r.more
		if err := f.take(r); err != nil {
			return false, err
		}
		if r.stuck {
			return f.isStuck(file, r.stuckAt)
		}
	}
	f.stuck = stuck{}
	return false, nil
}

// isStuck handles bytes that are not an entry. They may be a write in progress, so
// it waits for the next tick. Then it reads the whole log to distinguish damage
// from an interrupted write.
func (f *Follower) isStuck(file vfs.File, at int64) (again bool, err error) {
	now, err := f.pending(file)
	if err != nil {
		return false, err
	}
	if f.waits && !f.sealed && now != f.stuck {
		f.stuck = now
		f.stuck.scanned = false
		return false, nil
	}
	if f.stuck.scanned {
		return false, nil
	}
	scan, err := f.scan(nil)
	if err != nil {
		return false, err
	}
	f.know(scan)
	f.stuck = now
	f.stuck.scanned = f.damage[at] == nil
	return !f.stuck.scanned, nil
}

// round is a limited number of new entries.
type round struct {
	events []Event
	marks  []mark
	first  uint64
	last   uint64
	end    int64
	resync bool
	bytes  int
	more   bool // there is more to read

	stuck   bool  // the next line is not an entry
	stuckAt int64 // offset of that line
}

// take yields the entries of a round.
func (f *Follower) take(r round) error {
	f.first, f.last, f.end, f.resync = r.first, r.last, r.end, r.resync
	f.marks = append(f.marks, r.marks...)
	f.fresh = f.fresh && len(r.marks) == 0
	if over := len(f.marks) - Marks; over > Marks {
		f.marks = append(f.marks[:0:0], f.marks[over:]...)
	}
	for _, e := range r.events {
		if err := f.tell(e); err != nil {
			return err
		}
	}
	return nil
}

func (f *Follower) readRound(file vfs.File) (round, error) {
	r := round{first: f.first, last: f.last, end: f.end, resync: f.resync}
	lr := logfile.NewLineReader(offsetReader{file, f.end}, f.size-f.end, f.o.Rules.MaxLen())
	for len(r.events) < tailRound && r.bytes < tailRoundBytes {
		line, err := lr.Next()
		if errors.Is(err, io.EOF) {
			return r, nil
		}
		if err != nil {
			return r, fmt.Errorf("reading %s: %w", f.path, err)
		}
		line.Offset += f.end
		line.End += f.end
		if r.stuck = !f.addLine(&r, line); r.stuck {
			r.stuckAt = line.Offset
			return r, nil
		}
	}
	r.more = true
	return r, nil
}

// addLine adds a line to a round. It returns false if the line is not an entry.
func (f *Follower) addLine(r *round, line logfile.Line) bool {
	text := line.Text
	if !line.Terminated {
		text = logfile.TrimUnwritten(text)
	}
	if !line.TooLong && len(codec.TrimBlanks(text)) == 0 {
		return true
	}
	damage := f.damage[line.Offset]
	if damage != nil {
		r.events = append(r.events, Event{Kind: DamageEvent, Damage: damage})
		r.end, r.resync = line.End, true
	}
	p, err := f.o.Rules.Parse(text)
	if line.TooLong || err != nil || r.last > 0 && p.Index != r.last+1 && (!r.resync || p.Index <= r.last) {
		return damage != nil
	}
	l := new(raft.Log)
	if err := p.Fill(l); err != nil {
		e := &logstore.CorruptionError{File: f.path, Offset: line.Offset, Index: p.Index, Reason: err.Error(),
			Advice: logfile.Advice}
		r.events = append(r.events, Event{Kind: DamageEvent, Damage: e})
	} else if p.Index >= r.first { // skip deleted entries
		r.events = append(r.events, Event{Kind: EntryEvent, Entry: l})
	}
	if r.first == 0 {
		r.first = p.Index
	}
	r.last, r.resync = p.Index, false
	r.bytes += len(text)
	r.end = line.End
	if !line.Terminated { // exclude the spaces, which the next entry overwrites
		r.end = line.End - int64(len(line.Text)-len(logfile.TrimUnwritten(line.Text)))
	}
	r.marks = append(r.marks, markOf(f.path, p.Index, line, r.end))
	return true
}

// offsetReader reads a file starting at base.
type offsetReader struct {
	r    io.ReaderAt
	base int64
}

func (o offsetReader) ReadAt(p []byte, off int64) (int, error) { return o.r.ReadAt(p, off+o.base) }
