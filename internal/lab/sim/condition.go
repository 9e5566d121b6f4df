package sim

import (
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/protocol"
)

// replayRate is how many LSNs a database with a backlog replays in a second.
const replayRate = 16 << 20

var _ failover.ConditionReporter = (*database)(nil)

// Condition reports a full disk, a backlog, and a primary that too few replicas pull from.
func (db *database) Condition() failover.Condition {
	db.mu.Lock()
	defer db.mu.Unlock()
	var c failover.Condition
	switch primary := db.promotion != nil; {
	case db.p.m.dataVolume.room() != nil:
		c.Fault, c.CannotCommit = "the disk is full", primary
	case primary && db.deserted():
		c.Fault, c.CannotCommit = "too few replicas are connected", true
	}
	return db.p.reported(c, db.promotion != nil)
}

// deserted reports whether too few replicas for a write quorum have pulled lately. The caller holds mu.
func (db *database) deserted() bool {
	return db.promotion.Quorum.Durable(func(id protocol.NodeID) protocol.LSN {
		if id == db.p.id || time.Since(later(db.promoted, db.pulled[id])) < db.p.c.patience(pullTimeout) {
			return 1
		}
		return 0
	}) == 0
}

func (db *replogDatabase) Condition() failover.Condition {
	return db.p.reported(db.DB.Condition(), db.Status().Role == protocol.RolePrimary)
}

// reported adds the backlog of a replica to the condition of a database.
func (p *process) reported(c failover.Condition, primary bool) failover.Condition {
	if !primary {
		c.ReplayLag += uint64(time.Duration(p.m.backlog.Load()).Seconds() * replayRate)
	}
	c.CannotCommit = c.CannotCommit && !p.c.broken.stallUnreported
	return c
}
