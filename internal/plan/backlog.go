package plan

import (
	"slices"
	"time"
)

const (
	// backlogResolution is the shortest time between two marks of a Backlog, and maxBacklogMarks bounds their number.
	backlogResolution = 100 * time.Millisecond
	maxBacklogMarks   = 128
)

// Backlog measures how far the consumer of a log is behind, in time. A distance in the log says little: it is
// large on a busy node that keeps up.
type Backlog struct{ marks []backlogMark }

// backlogMark records where the log ended at some time.
type backlogMark struct {
	at  time.Time
	end uint64
}

// Observe takes the end of the log and how far it is consumed. It returns for how long the oldest entry that
// is not consumed has waited at least.
func (b *Backlog) Observe(now time.Time, end, consumed uint64) time.Duration {
	b.marks = slices.DeleteFunc(b.marks, func(m backlogMark) bool { return m.end <= consumed || m.end > end })
	if consumed >= end {
		return 0
	}
	n := len(b.marks)
	if n == 0 || n < maxBacklogMarks && end > b.marks[n-1].end && now.Sub(b.marks[n-1].at) >= backlogResolution {
		b.marks = append(b.marks, backlogMark{now, end})
	}
	return now.Sub(b.marks[0].at)
}
