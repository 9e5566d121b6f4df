package health

import (
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/protocol"
)

// advanceWatch notices replicas that catch up. PostgreSQL counts none of them until it has sent them all WAL, which
// takes any time on a thin link. No other primary would commit sooner. The zero value is for a new primacy.
type advanceWatch struct{ members map[protocol.NodeID]advance }

// advance is how far a node has ever got, so that one whose streams fail again and again does not advance.
type advance struct {
	flushed  protocol.LSN
	repeated protocol.LSN // written since then, by streams that begin with WAL that it had
	at       time.Time    // when one of the two last grew, or the node had all WAL
}

// observe takes the senders of a primary, and returns the time since which each node of a write quorum has advanced or
// has had all WAL, or the zero time.
func (w *advanceWatch) observe(now time.Time, q protocol.WriteQuorum, all session.Senders) time.Time {
	if w.members == nil {
		w.members = map[protocol.NodeID]advance{}
	}
	for _, s := range all {
		switch a := w.members[s.Member]; {
		case s.Flushed > a.flushed, s.Flushed >= all.Own():
			w.members[s.Member] = advance{flushed: s.Flushed, at: now}
		case s.Written < a.flushed && s.Written > a.repeated:
			w.members[s.Member] = advance{flushed: a.flushed, repeated: s.Written, at: now}
		}
	}
	times := make([]time.Time, len(q.Nodes))
	for i, id := range q.Nodes {
		times[i] = w.members[id].at
	}
	if slices.SortFunc(times, time.Time.Compare); q.Copies < 1 || q.Copies > len(times) {
		return time.Time{}
	}
	return times[len(times)-q.Copies]
}
