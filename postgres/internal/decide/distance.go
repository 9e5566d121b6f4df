package decide

import (
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

const (
	// flowTrips is how many round trips a sound stream may show no progress. A direct one takes 9 for its login, and 4
	// more for its first message of 128 kB. On a link that loses 2 % of its packets, each such message takes 11.
	flowTrips = 16
	// farFrom is the round trip from which those take longer than the work of the two servers.
	farFrom = 10 * time.Millisecond
)

// Flow returns a wait for WAL or for its confirmation, which is floor between nodes without distance.
func Flow(floor time.Duration, d pace.Distance) time.Duration {
	return floor + flowTrips*time.Duration(d)
}

// Far reports whether round trips make up most of the time that a new stream takes.
func Far(d pace.Distance) bool { return time.Duration(d) >= farFrom }

// StandsStill reports whether WAL has failed to arrive on a direct stream for so long that the relay is the better way.
// A new stream gets round trips for TCP's slow start, but no time for the queues that it fills.
func StandsStill(p Progress) bool {
	return p.Behind >= Flow(StandstillAfter, p.Distance) || p.Repeats && p.Behind >= Flow(repeatFor, p.Path)
}

// Unfed reports whether a receiver may soon need another primary, because it has not heard from one as usual. The beats
// of a direct stream come at each poll, and a relay asks an idle primary once a second.
func Unfed(p Progress, now time.Time) bool {
	usual := pace.PollSlow
	if p.Direct {
		usual = pace.Poll
	}
	return p.Asking && now.Sub(p.Fed) > usual+p.Distance.Echo()
}
