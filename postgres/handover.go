package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// stopWritesLimit is how long a shutdown for a switchover may take, replicas included.
const stopWritesLimit = 4 * time.Second

// StopWrites implements failover.WriteStopper. PostgreSQL cannot hold back writes, so it is
// shut down: it then ends all sessions, and sends all WAL to the replicas first.
func (db *DB) StopWrites(ctx context.Context) error {
	if err := db.lock(ctx); err != nil {
		return err
	}
	defer db.unlock()
	now := db.look()
	if now.primacy == nil || now.phase != serving {
		return errors.New("PostgreSQL does not run as a primary")
	}
	// This one only shortens the checkpoint of the shutdown, so a refusal does not matter.
	if _, err := db.chores.query(ctx, forever, "CHECKPOINT"); err != nil && ctx.Err() != nil {
		return fmt.Errorf("write a checkpoint before the shutdown: %w", err)
	}
	db.update(func() { db.phase, db.led = handingOver, 0 })
	if !db.server.stop(fastShutdown, stopWritesLimit) {
		db.log.Warn("PostgreSQL did not shut down in time for the switchover, and was stopped at once")
	}
	if now.primacy.current.Err() != nil {
		return errors.New("the primacy ended meanwhile")
	}
	return nil
}

// ResumeWrites implements failover.WriteStopper.
func (db *DB) ResumeWrites() {
	if db.lock(db.ctx) != nil {
		return
	}
	defer db.unlock()
	now := db.look()
	p := now.primacy
	if p == nil || now.phase != handingOver {
		return
	}
	err := db.during(p, func() error {
		db.update(func() { db.phase, db.led = serving, p.Epoch })
		return db.server.start(p.current, launch{quorum: p.Quorum, primary: true})
	})
	if err != nil && p.current.Err() == nil {
		p.fail(fmt.Errorf("start PostgreSQL again: %w", err))
	}
}

// settle leaves the data of the last primary of a cluster as after a clean shutdown, which pg_upgrade
// demands. Its server was stopped at once when the quorum went. The checkpoint continues the timeline
// that only this node writes, and no client can connect meanwhile.
func (db *DB) settle(led protocol.Epoch) {
	s := db.server
	s.stop(immediateShutdown, killAfter)
	if end, err := db.store.wal.end(); err != nil || end.Timeline != led {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	err := removeFile(s.dataPath(standbyFile))
	if err == nil {
		err = s.alone(ctx, s.path(dataDir), "")
	}
	if err != nil {
		db.log.Warn("cannot leave the data as after a clean shutdown; the next start recovers", "error", err)
	}
}
