package archiving

import (
	"cmp"
	"iter"
	"slices"

	"github.com/aiondb/aiondb-ha/protocol"
)

// File names a WAL segment by its timeline and number. A history file has timeline 0, and its epoch as the number.
type File struct {
	Timeline protocol.Epoch `json:"timeline"`
	Number   uint64         `json:"number"`
}

// History returns the history file of an epoch.
func History(epoch protocol.Epoch) File { return File{Number: uint64(epoch)} }

func (f File) IsHistory() bool { return f.Timeline == 0 }

// Span has the files of a timeline whose numbers are at least From, and below To.
type Span struct {
	Timeline protocol.Epoch `json:"t"`
	From     uint64         `json:"from"`
	To       uint64         `json:"to"`
}

// Set is an immutable set of files. Its spans ascend, and are neither empty nor adjacent.
type Set []Span

// SetOf returns the set of some files.
func SetOf(files ...File) Set {
	spans := make([]Span, len(files))
	for i, f := range files {
		spans[i] = Span{f.Timeline, f.Number, f.Number + 1}
	}
	return Set{}.With(spans...)
}

// With returns the union with spans, which may be in any order.
func (s Set) With(spans ...Span) (union Set) {
	all := slices.Concat(s, spans)
	slices.SortFunc(all, func(a, b Span) int {
		return cmp.Or(cmp.Compare(a.Timeline, b.Timeline), cmp.Compare(a.From, b.From))
	})
	for _, next := range all {
		switch last := len(union) - 1; {
		case next.From >= next.To:
		case last >= 0 && union[last].Timeline == next.Timeline && union[last].To >= next.From:
			union[last].To = max(union[last].To, next.To)
		default:
			union = append(union, next)
		}
	}
	return union
}

// Without returns the files that are not in other.
func (s Set) Without(other Set) (rest Set) {
	for _, span := range s {
		for _, cut := range other {
			if cut.Timeline != span.Timeline || cut.To <= span.From || cut.From >= span.To {
				continue
			}
			if cut.From > span.From {
				rest = append(rest, Span{span.Timeline, span.From, cut.From})
			}
			span.From = cut.To
		}
		if span.From < span.To {
			rest = append(rest, span)
		}
	}
	return rest
}

// Within returns the files that are also in other.
func (s Set) Within(other Set) Set { return s.Without(s.Without(other)) }

// Segments returns the set without its history files.
func (s Set) Segments() Set {
	return slices.DeleteFunc(slices.Clone(s), func(span Span) bool { return span.Timeline == 0 })
}

// Histories returns the set without its segments.
func (s Set) Histories() Set { return s.Without(s.Segments()) }

func (s Set) Has(f File) bool {
	return slices.ContainsFunc(s, func(span Span) bool {
		return span.Timeline == f.Timeline && span.From <= f.Number && f.Number < span.To
	})
}

// Count returns the number of files.
func (s Set) Count() (n uint64) {
	for _, span := range s {
		n += span.To - span.From
	}
	return n
}

// First returns the lowest file of a set that is not empty.
func (s Set) First() File { return File{s[0].Timeline, s[0].From} }

// All returns the files, ascending.
func (s Set) All() iter.Seq[File] {
	return func(yield func(File) bool) {
		for _, span := range s {
			for n := span.From; n < span.To; n++ {
				if !yield(File{span.Timeline, n}) {
					return
				}
			}
		}
	}
}
