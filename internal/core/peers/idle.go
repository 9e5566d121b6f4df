package peers

import (
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// idleAfter is how long nothing must have happened before a cluster counts as idle.
	idleAfter = 3 * time.Second
	// idleTrip is the longest round trip in an idle cluster. Longer ones matter for the timeout, so they need all samples.
	idleTrip = 20 * time.Millisecond
	// idleDialInterval replaces dialInterval in an idle cluster.
	idleDialInterval = 3 * dialInterval
)

// idleWatch finds out whether the cluster is idle: all nodes are near and ready, and nobody writes. The exchange then
// leaves out every second round. A write ends that at the next round, so the nodes learn as early as ever what the
// others have stored.
type idleWatch struct {
	applied  uint64
	position protocol.Position
	since    time.Time
}

// observe reports whether the cluster is idle at a round of the exchange.
func (w *idleWatch) observe(t *Tracker, others []protocol.NodeID) bool {
	s := t.Snapshot()
	applied, position := t.cfg.Progress()
	still, led := applied == w.applied && position == w.position, t.cfg.Calls.Heartbeat().Role == protocol.RolePrimary
	for _, id := range others {
		r := s.Of(id)
		if still = still && r.isIdle(s.now, applied, position.LSN); still {
			led = led || r.report.Heartbeat.Role == protocol.RolePrimary
		}
	}
	if !still || !led || w.since.IsZero() {
		*w = idleWatch{applied, position, s.now}
	}
	return s.now.Sub(w.since) >= idleAfter
}

// isIdle reports whether the node answers promptly, has no trouble, and has all that this node has.
func (r *Record) isIdle(now time.Time, applied uint64, lsn protocol.LSN) bool {
	last := r.report
	return last != nil && !r.Silent && now.Sub(r.Answered) < 2*Interval+Interval/2 && r.waited < Interval/4 &&
		time.Duration(r.distance) <= idleTrip && !r.link.dials.Failing() && len(last.Closed) == 0 && last.Obstacle == "" &&
		last.Applied == applied && (last.Database == nil || last.Database.Fault == "" && last.Heartbeat.WALLSN == lsn)
}
