package replog

import (
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// nearWindow limits the batches of a stream that are not acknowledged yet. Records that are written meanwhile share
	// the next batch.
	nearWindow = 4
	// tripPerBatch is the part of a round trip that allows one more batch, up to farWindow. With a full window, a commit
	// would wait for a second round trip.
	tripPerBatch = 5 * time.Millisecond
	farWindow    = 64
)

var _ failover.DistanceAware = (*DB)(nil)

// UseRoundTrips implements failover.DistanceAware.
func (db *DB) UseRoundTrips(trips failover.RoundTrips) {
	db.trips.Store(new(pace.Trips(trips.Recent)))
}

// Distance returns that of the farthest of some nodes, and without arguments that of the farthest of all.
func (db *DB) Distance(nodes ...protocol.NodeID) pace.Distance {
	if trips := db.trips.Load(); trips != nil {
		return trips.To(nodes...)
	}
	return pace.Near
}

// peerTimeout returns Config.PeerTimeout with the round trips of a dial and an answer.
func (db *DB) peerTimeout(nodes ...protocol.NodeID) time.Duration {
	return db.cfg.PeerTimeout + db.Distance(nodes...).Answer() - pace.Near.Answer()
}

// window returns how many batches to a replica may wait for their acknowledgement.
func (db *DB) window(node protocol.NodeID) int {
	return min(nearWindow+int(time.Duration(db.Distance(node))/tripPerBatch), farWindow)
}
