package archiving

import (
	"math"
	"slices"

	"github.com/aiondb/aiondb-ha/protocol"
)

// MaxFilled is the largest step between two timelines whose skipped epochs get history files in the archive. A restore
// finds the latest timeline only through an unbroken row of those. The larger step of a recovery gets none, because the
// lost site may have used those epochs.
const MaxFilled = 256

// Log is the WAL of a lineage, which is not empty.
type Log struct {
	Lineage     protocol.Lineage
	End         protocol.LSN
	SegmentSize uint64
}

// Epoch returns the last timeline.
func (l Log) Epoch() protocol.Epoch { return l.Lineage[len(l.Lineage)-1].Epoch }

// Files returns the complete files that a restore reads, from a timeline on. The segment with a fork belongs to the
// later timeline, whose file begins with a copy of the earlier one's part.
func (l Log) Files(since protocol.Epoch) Set { return l.files(since, math.MaxUint64) }

// Of returns the part of Files that the primary of one timeline adds.
func (l Log) Of(timeline protocol.Epoch) Set { return l.files(timeline, timeline) }

func (l Log) files(first, last protocol.Epoch) Set {
	var spans []Span
	var parent protocol.Segment
	for _, s := range l.Lineage {
		if s.Epoch >= max(first, 1) && s.Epoch <= last {
			histories := parent.Epoch + 1
			if parent.Epoch == 0 || s.Epoch-parent.Epoch > MaxFilled {
				histories = max(s.Epoch, 2) // timeline 1 has no history
			}
			spans = append(spans, Span{0, uint64(histories), uint64(s.Epoch) + 1},
				Span{s.Epoch, l.number(parent.End), l.number(min(s.End, l.End))})
		}
		parent = s
	}
	return Set{}.With(spans...)
}

func (l Log) number(at protocol.LSN) uint64 { return uint64(at) / l.SegmentSize }

// Start returns where the first segment of a set begins. Without one, it returns the end of the complete segments.
func (l Log) Start(s Set) protocol.LSN {
	if s = s.Segments(); len(s) > 0 {
		return protocol.LSN(s[0].From * l.SegmentSize)
	}
	return protocol.LSN(l.number(l.End) * l.SegmentSize)
}

// Reach returns how far a restore gets without some files. It passes no fork whose history files are incomplete.
func (l Log) Reach(lacking Set) protocol.LSN {
	for i, s := range l.Lineage[1:] {
		if len(lacking.Within(l.Of(s.Epoch).Histories())) > 0 {
			l.End = min(l.End, l.Lineage[i].End)
		}
	}
	return min(l.Start(lacking), l.Start(nil))
}

// Grew reports whether a record has got a file of this log. Each new timeline also adds the names before its fork.
func (l Log) Grew(before, after Set) bool { return len(after.Without(before).Within(l.Files(0))) > 0 }

// Skips reports whether an epoch has no records in this log.
func (l Log) Skips(epoch protocol.Epoch) bool {
	return !slices.ContainsFunc(l.Lineage, func(s protocol.Segment) bool { return s.Epoch == epoch })
}

// Ancestors returns the contents for the history file of a skipped epoch. If that had a promotion, the archive may have
// its real file, and some archives replace files. So it gets its real history. Any other gets the next timeline's.
func (l Log) Ancestors(epoch protocol.Epoch, promotions protocol.History) protocol.Lineage {
	own, err := promotions.Lineage(epoch)
	if err != nil {
		own = protocol.Lineage{{Epoch: epoch}}
	}
	// The promotions do not have the timelines from before the cluster.
	before := slices.DeleteFunc(slices.Clone(l.Lineage), func(s protocol.Segment) bool { return s.Epoch >= own[0].Epoch })
	return append(before, own[:len(own)-1]...)
}

// Marks is what a server shows of its own archiving.
type Marks struct {
	Present Set // the files in pg_wal
	Done    Set // those that are marked as archived
	Taken   Set // those that the node has marked, to send them itself
}

// Accepted returns what the archive has accepted from the primary of a timeline, by that server's marks. They say
// nothing about other timelines, because a replica marks each file that it receives.
func (m Marks) Accepted(l Log, timeline protocol.Epoch) Set {
	return m.Done.Within(l.Of(timeline)).Without(m.Taken)
}

// Recycled returns the segments that a running primary has removed, which it does only after it has archived them.
// off is the last segment that it has begun while it did not archive.
func (m Marks) Recycled(l Log, off File) Set {
	gone := Span{l.Epoch(), 0, l.number(l.Start(m.Present.Within(l.Of(l.Epoch()))))}
	if off.Timeline == gone.Timeline {
		gone.From = off.Number
	}
	return Set{}.With(gone).Without(m.Taken)
}
