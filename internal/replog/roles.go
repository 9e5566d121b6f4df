package replog

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Position returns the epoch and the LSN of the last flushed record, or the zero position
// for an empty log. It fails if the DB is closed or has failed.
func (db *DB) Position(context.Context) (protocol.Position, error) {
	db.mu.Lock()
	err := db.usable()
	db.mu.Unlock()
	if err != nil {
		return protocol.Position{}, err
	}
	return db.wal.position()
}

// Fence makes this node reject all epochs below epoch, until it is closed. It never
// lowers the fence. After it has returned nil, no more records of a lower epoch are
// written, and a primary of a lower epoch acknowledges nothing.
//
// It fails if ctx ends while a write waits for the disk. The fence is in force then, but
// that one batch may still be written.
func (db *DB) Fence(ctx context.Context, epoch protocol.Epoch) error {
	db.mu.Lock()
	if err := db.usable(); err != nil {
		db.mu.Unlock()
		return err
	}
	db.fence = max(db.fence, epoch)
	if now := db.primacy; now != nil && now.epoch < db.fence {
		db.endPrimacy(&StaleEpochError{Epoch: now.epoch, Floor: db.fence})
	}
	if f := db.follower; f != nil && f.epoch < db.fence {
		db.blocked = &StaleEpochError{Epoch: f.epoch, Floor: db.fence}
		db.stopFollowing()
	}
	db.mu.Unlock()
	// A writer holds this lock, and has checked the fence under it.
	if err := db.append.lock(ctx); err != nil {
		return fmt.Errorf("fence to epoch %d: a write still waits for the disk: %w", epoch, err)
	}
	db.append.unlock()
	return nil
}

// Promote makes this node the primary of p.Epoch. It writes the begin record of that epoch,
// and accepts writes from then on. They are acknowledged once a quorum follows and as long
// as p.Guard allows it.
//
// p.Lineage must end in p.Epoch, and what comes before must be exactly this node's log.
// Promote fails with a *StaleEpochError if a higher epoch was fenced. It also fails if the
// log has records of p.Epoch or above, or if the disk fails. Promoting the primary of the
// same epoch again changes nothing.
func (db *DB) Promote(ctx context.Context, p failover.Promotion) error {
	if p.Guard == nil || p.Quorum.Copies < 1 {
		return fmt.Errorf("promote to epoch %d: a guard and a write quorum are needed", p.Epoch)
	}
	db.mu.Lock()
	if now := db.primacy; now != nil && now.epoch == p.Epoch {
		db.mu.Unlock()
		return nil
	}
	err := db.mayPromote(p.Epoch)
	if err == nil {
		db.endPrimacy(fmt.Errorf("promoted to epoch %d", p.Epoch))
		db.stopFollowing()
		db.demotion = failover.Demotion{}
		db.blocked = nil
	}
	db.mu.Unlock()
	if err != nil {
		return fmt.Errorf("promote to epoch %d: %w", p.Epoch, err)
	}
	if err := db.append.lock(ctx); err != nil {
		return fmt.Errorf("promote to epoch %d: a write still waits for the disk: %w", p.Epoch, err)
	}
	defer db.append.unlock()
	if err := db.begin(p); err != nil {
		return fmt.Errorf("promote to epoch %d: %w", p.Epoch, err)
	}
	return nil
}

// mayPromote checks the conditions that can change at any time. The caller holds mu.
func (db *DB) mayPromote(epoch protocol.Epoch) error {
	if err := db.usable(); err != nil {
		return err
	}
	if epoch < db.fence {
		return &StaleEpochError{Epoch: epoch, Floor: db.fence}
	}
	return nil
}

// begin writes the begin record and starts the primacy. The caller holds the append lock.
func (db *DB) begin(p failover.Promotion) error {
	last, err := db.wal.position()
	if err != nil {
		return err
	}
	if err := checkLineage(p, last, db.wal.ownLineage()); err != nil {
		return err
	}
	db.mu.Lock()
	err = db.mayPromote(p.Epoch)
	db.mu.Unlock()
	if err != nil {
		return err
	}
	if last.LSN == 0 {
		if err := db.setIdentity(rand.Text()); err != nil {
			return err
		}
	}
	begin := Record{epoch: p.Epoch, lsn: last.LSN + 1}
	if err := db.writeLog([]Record{begin}); err != nil {
		return err
	}
	db.mu.Lock()
	defer db.mu.Unlock()
	// A Fence that was called during the write still waits for the append lock. So it has
	// not promised anything yet, and the record may stay.
	if err := db.mayPromote(p.Epoch); err != nil {
		return err
	}
	now := newPrimacy(db, p, begin.lsn)
	db.primacy = now
	db.advanceCommit(now)
	db.wg.Go(now.write)
	db.wg.Go(now.watch)
	return nil
}

// checkLineage checks that the new timeline continues exactly this log. Replicas cut their
// logs according to the lineage.
func checkLineage(p failover.Promotion, last protocol.Position, own protocol.Lineage) error {
	if last.Timeline >= p.Epoch {
		return fmt.Errorf("%w: the log already holds records of epoch %d", ErrStaleEpoch, last.Timeline)
	}
	n := len(p.Lineage)
	if err := p.Lineage.Valid(); err != nil {
		return err
	}
	if n == 0 || p.Lineage[n-1].Epoch != p.Epoch {
		return fmt.Errorf("the lineage %v does not end in the epoch", p.Lineage)
	}
	var fork protocol.LSN
	if n > 1 {
		fork = p.Lineage[n-2].End
	}
	if common := p.Lineage.CommonPrefix(own); fork != last.LSN || common != last.LSN {
		return fmt.Errorf("the lineage %v must continue this log at its end, %v, but forks at lsn %d and agrees up to %d",
			p.Lineage, last, fork, common)
	}
	return nil
}

// Demote makes this node a replica. It accepts no more writes, and those under way end
// with an unknown outcome. It follows d.Primary at d.Address if both and d.Lineage are
// given, in the epoch in which d.Lineage ends. It does not follow an epoch below the
// fence; Status reports that. A call with the same primary, address and lineage as before
// changes nothing.
func (db *DB) Demote(_ context.Context, d failover.Demotion) error {
	if err := d.Lineage.Valid(); err != nil {
		return fmt.Errorf("demote in epoch %d: %w", d.Epoch, err)
	}
	db.mu.Lock()
	defer db.mu.Unlock()
	if err := db.usable(); err != nil {
		return err
	}
	db.endPrimacy(fmt.Errorf("demoted in epoch %d", d.Epoch))
	same := d.Primary == db.demotion.Primary && d.Address == db.demotion.Address &&
		slices.Equal(d.Lineage, db.demotion.Lineage)
	d.Lineage = slices.Clone(d.Lineage)
	db.demotion = d
	if !same {
		db.follow(d)
	}
	return nil
}

// follow replaces the follower by one for d, if d names a primary. The caller holds mu.
func (db *DB) follow(d failover.Demotion) {
	db.stopFollowing()
	db.blocked = nil
	n := len(d.Lineage)
	switch {
	case d.Primary == protocol.NoNode || d.Primary == db.cfg.NodeID:
	case d.Address == "" || n == 0:
		db.blocked = fmt.Errorf("node %d is primary, but its address or lineage is not known yet", d.Primary)
	case d.Lineage[n-1].Epoch < db.fence:
		db.blocked = &StaleEpochError{Epoch: d.Lineage[n-1].Epoch, Floor: db.fence}
	default:
		db.follower = newFollower(db, d)
		db.wg.Go(db.follower.run)
	}
}

// stopFollowing ends the follower without waiting for it. The follower may complete one
// batch, but does not begin another. The caller holds mu.
func (db *DB) stopFollowing() {
	if db.follower != nil {
		db.follower.cancel(errNotFollowing)
		db.follower = nil
	}
}
