package aiondb

import (
	"context"
	"errors"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/engine"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// firstHold is how long a drain holds new transactions at first. Each further attempt takes twice as long.
	firstHold = pace.PatienceBrief
	// holdPause lets the held transactions through between two attempts. An open transaction may be waiting for one
	// of them, if a thread of the application uses two connections.
	holdPause = pace.PollBusy
	// stopGrace is how long StopWrites waits for open transactions if there was no drain.
	stopGrace = 2 * pace.PatienceBrief
)

// PrepareHandover implements failover.Drainer. It waits for a new mirror if the present one has a fault, because only
// this node's server has the sound rows. An earlier failure of that renewal does not count: its cause may be gone.
func (db *DB) PrepareHandover(ctx context.Context, _ failover.Handover) error {
	db.way.obstacle.Store("")
	for db.way.fault.Load() != nil {
		if db.way.obstacle.Load() != "" || ctx.Err() != nil {
			return errors.New(db.way.warning())
		}
		time.Sleep(holdPause)
	}
	return nil
}

// Drain implements failover.Drainer. It holds new transactions at the gate.
func (db *DB) Drain(ctx context.Context) {
	t := db.tenure.Load()
	if t == nil {
		return
	}
	for limit := firstHold; ; limit *= 2 {
		if t.hold(); t.gate.AwaitIdle(ctx, limit) || ctx.Err() != nil {
			return
		}
		t.release()
		select {
		case <-time.After(holdPause):
		case <-ctx.Done():
		}
	}
}

var _ engine.Observable = (*DB)(nil)

// ClientActivity tells whether a handover would disturb clients. Only the node calls it.
func (db *DB) ClientActivity(_ context.Context, within time.Duration) (ops.Activity, error) {
	if t := db.tenure.Load(); t != nil {
		return t.gate.ClientActivity(within), nil
	}
	return ops.Activity{}, nil
}

// UseRoundTrips implements failover.DistanceAware.
func (db *DB) UseRoundTrips(trips failover.RoundTrips) { db.log.UseRoundTrips(trips) }

// KeepLogFor implements failover.LogKeeper.
func (db *DB) KeepLogFor(replicas func() map[protocol.NodeID]protocol.LSN) {
	db.log.KeepLogFor(replicas)
}

// StopWrites implements failover.WriteStopper. Transactions that are still open are rolled back.
func (db *DB) StopWrites(ctx context.Context) error {
	if t := db.tenure.Load(); t != nil && t.held.Load() == nil {
		t.hold()
		t.gate.AwaitIdle(ctx, stopGrace+2*time.Duration(db.log.Distance())) // a commit may wait for two rounds
	}
	return db.log.StopWrites(ctx)
}

// ResumeWrites implements failover.WriteStopper.
func (db *DB) ResumeWrites() {
	db.log.ResumeWrites()
	if t := db.tenure.Load(); t != nil {
		t.release()
	}
}

// hold delays new transactions until release is called.
func (t *tenure) hold() {
	release := t.gate.Hold()
	if earlier := t.held.Swap(&release); earlier != nil {
		(*earlier)()
	}
}

func (t *tenure) release() {
	if release := t.held.Swap(nil); release != nil {
		(*release)()
	}
}
