package health

import (
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// maxBacklog limits the marks of a backlog. Beyond it, the last one stands for all later WAL.
const maxBacklog = int(pace.Memory / pace.Poll)

// backlog has the ends of a primary's WAL that no quorum has confirmed, oldest first. Replicas can advance all the time
// and still keep each commit waiting, if much WAL lies before it.
type backlog []flushMark

type flushMark struct {
	end protocol.LSN
	at  time.Time
}

// observe takes how far the primary and a write quorum have flushed, and returns how long the oldest WAL has waited.
func (b *backlog) observe(now time.Time, own, confirmed protocol.LSN) time.Duration {
	if n := len(*b); n == maxBacklog {
		(*b)[n-1].end = own
	} else if n == 0 || own > (*b)[n-1].end {
		*b = append(*b, flushMark{own, now})
	}
	*b = slices.DeleteFunc(*b, func(m flushMark) bool { return m.end <= confirmed })
	if len(*b) == 0 {
		return 0
	}
	return now.Sub((*b)[0].at)
}
