package aiondb

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
)

const (
	// minCheckpointBytes is the least default of Config.CheckpointBytes, and maxCheckpointBytes the most of any.
	minCheckpointBytes = 8 << 20
	maxCheckpointBytes = 1 << 30

	// maintenanceInterval is the time between two looks at the mirror.
	maintenanceInterval = 100 * time.Millisecond
	// inspectInterval is the time between two checks for changes from outside.
	inspectInterval = time.Second
	// checkpointRetry is the first pause after a failure. It doubles up to maxCheckpointRetry.
	checkpointRetry    = time.Second
	maxCheckpointRetry = time.Minute

	// quietHold is how long new transactions wait for the open ones, and quietRetry the time until the next attempt.
	quietHold  = 250 * time.Millisecond
	quietRetry = 10 * time.Second
)

func (db *DB) checkpointBytes(s mirror.Summary) int64 {
	usual := max(minCheckpointBytes, s.SnapshotBytes+s.LogBytes[format.Catalog]) // every start reads that much
	return min(cmp.Or(db.cfg.CheckpointBytes, usual), maxCheckpointBytes)
}

// makeCheckpoints shortens the mirror's log whenever the primary has marked a quiet record in it. Every node does
// that for itself, so clients never wait for a snapshot, and none crosses the network.
func (db *DB) makeCheckpoints(ctx context.Context) {
	var pause time.Duration
	var next time.Time
	every(ctx, maintenanceInterval, func() {
		if s := db.mirror.Summary(); s.LogBytes[format.Rows] == s.UnquietBytes {
			db.checkpointFailure.Store("")
			return
		} else if time.Now().Before(next) {
			return
		}
		dir, began := filepath.Join(db.cfg.Dir, checkpointName), time.Now()
		err := db.mirror.Checkpoint(dir, func() error { return db.snapshot(ctx, dir) },
			func() error { return db.runAside(ctx, dir, "") })
		if err == nil {
			pause = 0
			db.startFailure.Store("") // a server has started
			db.checkpointFailure.Store("")
			db.logger.Info("made a checkpoint", "bytes", db.mirror.Summary().SnapshotBytes,
				"took", time.Since(began).Round(time.Millisecond))
		} else if ctx.Err() == nil {
			pause = min(max(2*pause, checkpointRetry), maxCheckpointRetry)
			next = time.Now().Add(pause)
			db.checkpointFailure.Store(err.Error())
			db.logger.Warn("cannot make a checkpoint", "error", err)
		}
	})
}

func (db *DB) snapshot(ctx context.Context, dir string) error {
	if err := checkSpace(dir, db.mirror.Summary()); err != nil {
		return err
	}
	return db.runAside(ctx, dir, "CHECKPOINT")
}

// runAside starts a second server, which has no clients, runs a statement unless it is empty, and ends that server.
func (db *DB) runAside(ctx context.Context, dir, statement string) error {
	login, env := newLogin(), db.env.without("AIONDB_SECURITY_AUTH_") // the audit log is the first server's
	env["AIONDB_LIMITS_STATEMENT_TIMEOUT_MS"] = strconv.FormatInt(time.Hour.Milliseconds(), 10)
	p, err := spawn(db.cfg.Bin, env, dir, login, hclog.NewNullLogger())
	if err != nil {
		return err
	}
	defer p.stop()
	// If memory runs out, Linux should kill this server and not that of the clients.
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", p.pid), []byte("1000"), 0o600)
	first, err := p.await(ctx)
	if err != nil {
		return err
	}
	c := &control{addr: p.addr, login: login, first: first}
	defer c.close()
	if statement != "" {
		_, err = c.query(ctx, statement)
	}
	return err
}

// overdue reports whether open transactions have kept the log without a quiet record for some times the usual size.
func (db *DB) overdue(times float64) bool {
	s := db.mirror.Summary()
	return float64(s.UnquietBytes) > times*float64(db.checkpointBytes(s))
}

// makeQuiet holds new transactions briefly if they overlap all the time.
func (t *tenure) makeQuiet() {
	const late = 1.25
	var next time.Time
	every(t.ctx, maintenanceInterval, func() {
		if !t.db.overdue(late) || time.Now().Before(next) {
			return
		}
		defer t.gate.Hold()()
		// A transaction that was rolled back to a savepoint may end without a record. Only the record of a
		// checkpoint proves then that it is over.
		if t.gate.AwaitIdle(t.ctx, quietHold) && t.rounds.await() == nil && t.db.overdue(late) {
			if _, err := t.server.control.query(t.ctx, "CHECKPOINT"); err == nil {
				_ = t.rounds.await() // an error ends the tenure
			}
		}
		if t.db.overdue(late) {
			next = time.Now().Add(quietRetry)
		}
	})
}
