package aiondb

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/internal/pace"
)

// trialPause is how many times as long as its last trial a primary waits with one that no failure calls for.
const trialPause = 10

// errUntried is wrapped by the failure of a trial that says nothing about the data.
var errUntried = errors.New("the cause is this machine, and not the data")

// verdict is what a trial server has found.
type verdict struct {
	at      time.Time
	schema  *mirror.Schema
	failure error             // why the server has not started
	failing map[uint64]string // by table: the error of a query
	unsound map[uint64]string // by table: what its audit has found
}

// broken returns what is wrong, by table.
func (v *verdict) broken() map[uint64]string {
	all := map[uint64]string{}
	maps.Copy(all, v.failing)
	maps.Copy(all, v.unsound)
	return all
}

// exceeds reports whether v has a fault that an earlier verdict, which may be nil, has not.
func (v *verdict) exceeds(other *verdict) bool {
	var known map[uint64]string
	if other != nil {
		known = other.broken()
	}
	for table, fault := range v.broken() {
		if known[table] != fault {
			return true
		}
	}
	return v.failure != nil
}

// describe names the first of some broken tables.
func (v *verdict) describe(tables map[uint64]string) string {
	if len(tables) == 0 {
		return ""
	}
	first := slices.Min(slices.Collect(maps.Keys(tables)))
	text := v.schema.Name(first) + " would be broken after a failover: " + tables[first]
	if len(tables) > 1 {
		text += fmt.Sprintf(" (and %d more)", len(tables)-1)
	}
	return text
}

// try starts a server from what stage puts into a directory, and uses every table and index. The caller holds aside.
func (db *DB) try(ctx context.Context, stage func(dir string) (*mirror.Schema, error)) (v *verdict, err error) {
	dir, started := filepath.Join(db.cfg.Dir, checkpointName), false
	defer db.removeWorkingFiles(dir)
	v = &verdict{}
	if v.schema, err = stage(dir); err != nil {
		return nil, err
	}
	err = db.withAside(ctx, dir, func(c *control) (err error) {
		started = true
		if v.failing, err = c.useAll(ctx, v.schema); err != nil || lacksSpace(dir, snapshotSpace(db.mirror.Summary())) {
			return err
		}
		if _, err = c.query(ctx, "CHECKPOINT"); err == nil {
			v.unsound, err = v.schema.Audit(dir)
		}
		return err
	})
	switch v.at = time.Now(); {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case err != nil && started:
		db.logger.Warn("a trial server has started, but its tables were not all checked", "error", err)
	case errors.Is(err, errKilled):
		return nil, fmt.Errorf("%w (%w)", err, errUntried)
	default:
		v.failure = err
	}
	return v, nil
}

// tryOwn is the trial of a primary. Unless another node has failed too, it makes sure that the program works.
func (db *DB) tryOwn(ctx context.Context, alerted bool) (*verdict, error) {
	v, err := db.try(ctx, db.mirror.StageTrial)
	if err != nil || v.failure == nil || alerted {
		return v, err
	}
	dir := filepath.Join(db.cfg.Dir, checkpointName)
	defer db.removeWorkingFiles(dir)
	if os.Mkdir(dir, 0o700) != nil || db.runAside(ctx, dir, "") != nil {
		return nil, fmt.Errorf("%w (%w)", v.failure, errUntried)
	}
	return v, nil
}

// useAll reads a row of each table, and looks one up in each index. It returns the server's internal errors by table.
func (c *control) useAll(ctx context.Context, schema *mirror.Schema) (map[uint64]string, error) {
	failing := map[uint64]string{}
	for _, table := range schema.Tables() {
		from := " FROM " + identifier(table.Name.Schema) + "." + identifier(table.Name.Name)
		use := func(sql string) ([][]string, error) {
			rows, err := c.repeat(ctx, sql+" LIMIT 1", 1)
			if state := stateOf(err); state == "" || loginTimedOut(err) {
				return rows, err
			} else if strings.HasPrefix(state, "XX") {
				failing[table.ID] = err.Error()
			}
			return nil, nil // for instance, the type has no equality
		}
		_, err := use("SELECT *" + from)
		for i := 0; i < len(table.Keys) && err == nil; i++ {
			var rows [][]string
			key := identifier(table.Keys[i])
			if rows, err = use("SELECT " + key + from + " WHERE " + key + " IS NOT NULL"); len(rows) > 0 {
				_, err = use("SELECT *" + from + " WHERE " + key + " = " + literal(rows[0][0]))
			}
		}
		if err != nil {
			return failing, err
		}
	}
	return failing, nil
}

// trials decides when a node tries its mirror.
type trials struct {
	db      *DB
	retry   backoff // of a standby
	quiet   uint64  // mirror.Summary.Quiet at its last trial
	changes uint64  // DB.changes at the last trial of a primary
	rested  time.Time
}

// makeTrialStarts finds out whether a working server starts from the mirror, whenever that is in doubt.
func (db *DB) makeTrialStarts(ctx context.Context) {
	tr := trials{db: db}
	every(ctx, maintenanceInterval, func() {
		if t := db.tenure.Load(); db.isStandby() {
			tr.onStandby(ctx)
		} else if t != nil && t.serving.Load() {
			tr.onPrimary(ctx)
		}
	})
}

// onStandby tries the mirror after a failure. Only the primary can cure a mirror, so it hears of each doubt.
func (tr *trials) onStandby(ctx context.Context) {
	db, s := tr.db, tr.db.mirror.Summary()
	db.way.forget()
	if s.Quiet != tr.quiet { // a renewal may have come
		tr.retry, tr.quiet = backoff{}, s.Quiet
	}
	inDoubt := db.startFailure.Load() != "" || db.unproven.Load() && !s.Empty()
	if !inDoubt || !tr.retry.due() || !db.aside.TryLock() {
		return
	}
	defer db.aside.Unlock()
	v, err := db.try(ctx, db.mirror.StageTrial)
	if ctx.Err() != nil {
		return
	}
	if err == nil && v.exceeds(nil) {
		db.alert(ctx)
		err = v.failure
	}
	if err == nil {
		tr.retry = backoff{}
		db.startFailure.Store("")
	} else {
		tr.retry.failed()
		db.startFailure.Store(err.Error())
		db.logger.Error("no server starts from the mirror", "error", err)
	}
	db.unproven.Store(false)
}

// alert makes the primary try its own mirror.
func (db *DB) alert(ctx context.Context) {
	if err := db.log.Alert(ctx); err != nil {
		db.logger.Debug("cannot tell the primary that a server has failed", "error", err)
	}
}

// onPrimary tries the mirror after a failure on any node, and after changes that no standby server would stumble over.
func (tr *trials) onPrimary(ctx context.Context) {
	db, changes := tr.db, tr.db.changes.Load()
	if v := db.way.fault.Load(); v != nil && time.Since(v.at) < pace.RetrySlow.Most {
		return // the way out comes first
	}
	due := db.way.doubt.Load() || db.way.alerted.Load() || changes != tr.changes && time.Now().After(tr.rested)
	if !due || !db.aside.TryLock() {
		return
	}
	defer db.aside.Unlock()
	db.way.doubt.Store(false)
	began := time.Now()
	v, err := db.tryOwn(ctx, db.way.alerted.Swap(false))
	tr.changes, tr.rested = changes, time.Now().Add(max(pace.RetrySlow.First, trialPause*time.Since(began)))
	switch {
	case ctx.Err() != nil:
	case err != nil:
		db.logger.Warn("cannot try whether a server starts from the mirror", "error", err)
	case v.exceeds(db.way.live.Load()):
		db.way.fault.Store(v)
		db.logger.Error(db.way.warning())
	default:
		db.way.forget()
		db.way.live.Store(v)
	}
}
