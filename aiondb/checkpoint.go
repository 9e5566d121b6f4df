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
	"github.com/aiondb/aiondb-ha/internal/pace"
)

const (
	// minCheckpointBytes is the least default of Config.CheckpointBytes, and maxCheckpointBytes the most of any.
	minCheckpointBytes = 8 << 20
	maxCheckpointBytes = 1 << 30

	// maintenanceInterval is the time between two looks at the mirror.
	maintenanceInterval = 2 * pace.Tick
)

// backoff spaces the attempts at something that fails.
type backoff struct {
	pause time.Duration
	next  time.Time
}

func (b *backoff) due() bool { return time.Now().After(b.next) }

func (b *backoff) failed() {
	b.pause = pace.RetrySlow.After(b.pause)
	b.next = time.Now().Add(b.pause)
}

func (db *DB) checkpointBytes(s mirror.Summary) int64 {
	usual := max(minCheckpointBytes, s.SnapshotBytes+s.LogBytes[format.Catalog]) // every start reads that much
	return min(cmp.Or(db.cfg.CheckpointBytes, usual), maxCheckpointBytes)
}

// makeCheckpoints shortens the mirror's log whenever the primary has marked a quiet record in it. Every node does
// that for itself, so clients never wait for a snapshot, and none crosses the network.
func (db *DB) makeCheckpoints(ctx context.Context) {
	var retry backoff
	every(ctx, maintenanceInterval, func() {
		if s := db.mirror.Summary(); s.LogBytes[format.Rows] == s.UnquietBytes {
			db.checkpointFailure.Store("")
			return
		} else if !retry.due() || !db.aside.TryLock() {
			return
		}
		defer db.aside.Unlock()
		dir, began := filepath.Join(db.cfg.Dir, checkpointName), time.Now()
		err := db.mirror.Checkpoint(dir, func() error { return db.snapshot(ctx, dir) },
			func(schema *mirror.Schema) error { return db.trySnapshot(ctx, dir, schema) })
		if err == nil {
			retry = backoff{}
			db.checkpointFailure.Store("")
			db.logger.Info("made a checkpoint", "bytes", db.mirror.Summary().SnapshotBytes,
				"took", time.Since(began).Round(time.Millisecond))
		} else if ctx.Err() == nil {
			retry.failed()
			if db.checkpointFailure.Load() == "" {
				db.suspect()
			}
			db.checkpointFailure.Store(err.Error())
			db.logger.Warn("cannot make a checkpoint", "error", err)
		}
	})
}

func (db *DB) snapshot(ctx context.Context, dir string) error {
	s := db.mirror.Summary()
	s.LogBytes[format.Rows] -= s.UnquietBytes
	if err := checkSpace(dir, snapshotSpace(s)); err != nil {
		return err
	}
	return db.runAside(ctx, dir, "CHECKPOINT")
}

// trySnapshot starts a server from a new snapshot. Its catalog may be ahead of its rows, so a table that fails only
// calls for a trial of the whole mirror.
func (db *DB) trySnapshot(ctx context.Context, dir string, schema *mirror.Schema) error {
	return db.withAside(ctx, dir, func(c *control) error {
		if failing, _ := c.useAll(ctx, schema); len(failing) > 0 {
			db.changes.Add(1)
		}
		return nil
	})
}

// suspect calls for a trial of the mirror.
func (db *DB) suspect() {
	db.unproven.Store(true)
	db.way.doubt.Store(db.tenure.Load() != nil)
}

// runAside starts a second server, which has no clients, runs a statement unless it is empty, and ends that server.
func (db *DB) runAside(ctx context.Context, dir, statement string) error {
	return db.withAside(ctx, dir, func(c *control) (err error) {
		if statement != "" {
			_, err = c.query(ctx, statement)
		}
		return err
	})
}

// withAside is runAside with a function in place of the statement.
func (db *DB) withAside(ctx context.Context, dir string, use func(*control) error) error {
	login, env := newLogin(), db.env.without("AIONDB_SECURITY_AUTH_") // the audit log is the first server's
	env["AIONDB_LIMITS_STATEMENT_TIMEOUT_MS"] = strconv.FormatInt(time.Hour.Milliseconds(), 10)
	p, err := spawn(db.cfg.Bin, env, dir, dir, login, hclog.NewNullLogger())
	if err != nil {
		return err
	}
	defer p.stop()
	// If memory runs out, Linux should kill this server and not that of the clients.
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", p.pid), []byte("1000"), 0o600)
	c := &control{addr: p.addr, login: login}
	defer c.close()
	if err := p.await(ctx, c); err != nil {
		return err
	}
	return use(c)
}
