package health

import (
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/protocol"
)

// advanceWatch notices replicas that catch up. PostgreSQL counts none of them until it has sent them all WAL, which
// takes any time on a thin link. No other primary would commit sooner. The zero value is for a new primacy.
type advanceWatch struct {
	reached map[protocol.NodeID]protocol.LSN // ever, so that a replica that gets the same WAL again does not advance
	at      map[protocol.NodeID]time.Time    // when that last grew
}

// observe takes the senders of a primary, and returns the time since which a write quorum has advanced or has had all
// WAL, or the zero time.
func (w *advanceWatch) observe(now time.Time, q protocol.WriteQuorum, all session.Senders) time.Time {
	if w.reached == nil {
		w.reached, w.at = map[protocol.NodeID]protocol.LSN{}, map[protocol.NodeID]time.Time{}
	}
	for _, s := range all {
		if before, known := w.reached[s.Member]; known && s.Flushed > before || s.Flushed >= all.Own() {
			w.at[s.Member] = now
		}
		if s.Flushed != 0 {
			w.reached[s.Member] = max(w.reached[s.Member], s.Flushed)
		}
	}
	times := make([]time.Time, len(q.Nodes))
	for i, id := range q.Nodes {
		times[i] = w.at[id]
	}
	if slices.SortFunc(times, time.Time.Compare); q.Copies < 1 || q.Copies > len(times) {
		return time.Time{}
	}
	return times[len(times)-q.Copies]
}
