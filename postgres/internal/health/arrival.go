package health

import (
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/protocol"
)

// arrivalWatch dates the last progress of a replica's stream. On a lossy link, the primary's report of that progress
// comes late, and a new stream can log in and then stall. So a replica that is known to lack WAL counts only WAL that
// its own server has received.
type arrivalWatch struct {
	epoch    protocol.Epoch
	offered  protocol.LSN // the end of the WAL that the primary of that epoch has reported, on any stream
	received protocol.LSN
	grown    time.Time // when received last changed
}

// note takes how far the server has received WAL, or 0 if it has not answered. It reports whether WAL has arrived
// since the last call.
func (w *arrivalWatch) note(now time.Time, received protocol.LSN) (arrived bool) {
	arrived = w.received != 0 && received > w.received
	if received != w.received {
		w.received, w.grown = received, now
	}
	return arrived
}

// fed returns when a working stream last got through in both directions, or the zero time.
func (w *arrivalWatch) fed(now time.Time, p decide.Progress) time.Time {
	if p.Open && p.Epoch != w.epoch { // a new primary may have less WAL than the last one
		w.epoch, w.offered = p.Epoch, 0
	}
	w.offered = max(w.offered, p.Offered)
	fed := p.Fed
	if heard := now.Add(-p.Silent); heard.Before(fed) {
		fed = heard
	}
	if w.lacks() && w.grown.Before(fed) {
		fed = w.grown
	}
	return fed
}

// lacks reports whether the primary is known to have WAL that has not arrived.
func (w *arrivalWatch) lacks() bool { return w.received != 0 && w.received < w.offered }
