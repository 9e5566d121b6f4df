package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// maxLossMarks bounds the marks of Losses. With so many, a lag of a day is too long by a tenth at most.
const maxLossMarks = 256

// Losses measures how many seconds of commits a replica lacks. That is the time since the primary was last known to
// have no more than the replica has, so an error makes it too long. All times are of one clock. The zero value is
// ready to use.
type Losses struct {
	marks []copyMark // where the primary was, ascending in time and position
	nodes map[protocol.NodeID]copyOf
	// lacking has, for each replica that has reached no mark, the time of the first one that it was seen to lack.
	lacking map[protocol.NodeID]time.Time
}

// Primary takes a position that the primary had at some time, or later.
func (l *Losses) Primary(at time.Time, position protocol.Position) {
	if n := len(l.marks); n > 0 && !at.After(l.marks[n-1].at) {
		return
	}
	l.marks = slices.DeleteFunc(l.marks, func(m copyMark) bool { return m.position.Compare(position) >= 0 })
	if l.marks = append(l.marks, copyMark{at, position}); len(l.marks) <= maxLossMarks {
		return
	}
	// The mark goes whose neighbors are nearest to each other, in relation to its age.
	gap := func(i int) float64 {
		return float64(l.marks[i+1].at.Sub(l.marks[i-1].at)) / float64(at.Sub(l.marks[i].at))
	}
	least := 1
	for i := 2; i < len(l.marks)-1; i++ {
		if gap(i) < gap(least) {
			least = i
		}
	}
	l.marks = slices.Delete(l.marks, least, least+1)
}

// Replicas takes the last known positions of all replicas, also of those that are silent now.
func (l *Losses) Replicas(all Positions) {
	before, lacked := l.nodes, l.lacking
	l.nodes, l.lacking = map[protocol.NodeID]copyOf{}, map[protocol.NodeID]time.Time{}
	for id, position := range all {
		node := before[id]
		if position.Compare(node.position) < 0 { // it has lost data
			node.reached = time.Time{}
		}
		for _, m := range l.marks {
			if position.Compare(m.position) >= 0 && m.at.After(node.reached) {
				node.reached = m.at
			}
		}
		node.position = position
		if l.nodes[id] = node; node.reached.IsZero() && len(l.marks) > 0 {
			l.lacking[id] = cmp.Or(lacked[id], l.marks[len(l.marks)-1].at)
		}
	}
}

// AtLeast returns the time whose commits a replica is known to lack, if Of knows no upper bound, and otherwise 0.
// Of knows none for a replica that was behind when the observation began, and has not caught up to there.
func (l *Losses) AtLeast(id protocol.NodeID, now time.Time) time.Duration {
	if since, lacks := l.lacking[id]; lacks {
		return now.Sub(since)
	}
	return 0
}

// Of returns the time whose commits a replica may lack, up to now, and false if that is unknown. The time is 0 if the
// replica has all that the primary had at most fresh ago.
func (l *Losses) Of(id protocol.NodeID, now time.Time, fresh time.Duration) (time.Duration, bool) {
	reached := l.nodes[id].reached
	switch lag := now.Sub(reached); {
	case reached.IsZero():
		return 0, false
	case lag <= fresh && reached.Equal(l.marks[len(l.marks)-1].at):
		return 0, true
	default:
		return lag, true
	}
}
