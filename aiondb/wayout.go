package aiondb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
)

// The longest hold of new transactions before a snapshot.
const (
	usualHold  = 2 * firstHold
	urgentHold = 8 * firstHold
)

var errOpenTransactions = errors.New("the server writes no snapshot while a transaction is open: end the long ones")

// wayOut is what a primary knows about the faults of its mirror.
type wayOut struct {
	doubt    atomic.Bool             // a server has failed on this node
	alerted  atomic.Bool             // one has on a standby
	fault    atomic.Pointer[verdict] // that a renewal should cure; nil if there is none
	live     atomic.Pointer[verdict] // the faults that no renewal cures, because the running server has them
	obstacle note                    // why the last renewal has failed; "": the next one is due
}

func (w *wayOut) forget() {
	w.fault.Store(nil)
	w.live.Store(nil)
	w.obstacle.Store("")
}

// warning returns what a failover would do to the database, or "".
func (w *wayOut) warning() string {
	v, cure := w.fault.Load(), ". The primary is making a new mirror from its running server"
	if obstacle := w.obstacle.Load(); obstacle != "" {
		cure = ". Keep the primary running. It tries again to make a new mirror, which has failed: " + obstacle
	}
	switch live := w.live.Load(); {
	case v == nil && live == nil:
		return ""
	case v == nil:
		return live.describe(live.failing)
	case v.failure != nil:
		return "no node can take over, because no server starts from the mirror" + cure + ". The failed start: " +
			v.failure.Error()
	}
	return v.describe(v.broken()) + cure
}

// rescue is the attempts of a tenure at a renewal.
type rescue struct {
	*tenure
	retry  backoff
	taken  bool   // the server has written a snapshot for the present fault
	failed uint64 // 1 + mirror.Summary.Rounds at a snapshot from which no server has started
	blamed string // the table that is the cause of that
	cause  string // the error of that server
}

// takeWayOut renews the mirror whenever a trial has found a fault in it. Otherwise it tends the role of the nodes.
func (t *tenure) takeWayOut() {
	db, r, logins := t.db, rescue{tenure: t}, loginKeeper{tenure: t}
	every(t.ctx, maintenanceInterval, func() {
		if db.way.fault.Load() == nil {
			r = rescue{tenure: t}
			logins.tend()
			return
		}
		pauses := db.way.obstacle.Load() != "" && (!r.retry.due() || r.failed == 1+db.mirror.Summary().Rounds)
		if pauses || !db.aside.TryLock() {
			return
		}
		defer db.aside.Unlock()
		fault := db.way.fault.Load()
		if fault == nil {
			return
		}
		if err := r.renew(fault); err != nil && t.ctx.Err() == nil {
			r.retry.failed()
			db.way.obstacle.Store(err.Error())
			db.logger.Error("cannot make a new mirror", "error", err)
		}
	})
}

// renew ships the server's own rows, if a server that starts from them has fewer faults. The caller holds aside.
func (r *rescue) renew(fault *verdict) error {
	db, limit := r.db, usualHold
	if err := checkSpace(filepath.Join(db.cfg.Dir, checkpointName), snapshotSpace(db.mirror.Summary())); err != nil {
		return err
	}
	urgent := fault.failure != nil && !r.taken // once: the rows may stay unreadable for long
	if urgent {
		limit = urgentHold
	}
	release, err := r.quiesce(limit, urgent)
	if err != nil {
		return err
	}
	began := time.Now()
	renewal, err := r.snapshot()
	rounds, paused := db.mirror.Summary().Rounds, time.Since(began)
	if release(); err != nil {
		return err
	}
	r.taken = true
	v, err := db.try(r.ctx, func(dir string) (*mirror.Schema, error) { return renewal.Stage(dir, nil) })
	if err == nil && v.failure != nil {
		r.failed = 1 + rounds
		err = r.blame(renewal, v)
	}
	cures := err == nil && fault.exceeds(v)
	if began = time.Now(); cures {
		renewal.Accept()
		err = r.rounds.await()
	}
	if outcome := renewal.Close(); err != nil || cures && outcome != nil {
		return cmp.Or(err, outcome)
	}
	db.way.forget()
	db.way.live.Store(v)
	if cures {
		db.changes.Add(1) // the transactions since the snapshot have had no trial
		db.logger.Warn("made a new mirror from the running server", "after", time.Since(fault.at).Round(time.Millisecond),
			"clients_waited", (paused + time.Since(began)).Round(time.Millisecond))
	}
	return nil
}

// quiesce holds new transactions until release is called, and returns when none is open. If that is urgent, it
// ends those that outlast the longest hold.
func (t *tenure) quiesce(longest time.Duration, urgent bool) (release func(), err error) {
	for limit := firstHold; t.ctx.Err() == nil; limit *= 2 {
		if release = t.gate.Hold(); t.gate.AwaitIdle(t.ctx, limit) {
			return release, nil
		}
		if limit >= longest && urgent {
			t.gate.EndTransactions()
			t.gate.AwaitIdle(t.ctx, firstHold)
			return release, nil
		}
		if release(); limit >= longest {
			return nil, errOpenTransactions
		}
		time.Sleep(holdPause)
	}
	return nil, context.Cause(t.ctx)
}

// snapshot makes the server write a snapshot, and returns the Renewal with it. No client should be at work.
func (t *tenure) snapshot() (*mirror.Renewal, error) {
	if err := t.rounds.await(); err != nil {
		return nil, err
	}
	t.snapshots.Store(true)
	defer t.snapshots.Store(false)
	renewal := t.server.tail.Renew()
	// The server logs a commit before it changes its tables, so one that the round has read may still be at work.
	err := t.server.control.awaitCommits(t.ctx)
	if err == nil && !t.gate.Idle() {
		err = mirror.ErrNotQuiet
	}
	if err == nil {
		_, err = t.server.control.repeat(t.ctx, "CHECKPOINT", 2)
	}
	if err == nil {
		err = t.rounds.await()
	}
	if err == nil {
		err = renewal.Take()
	}
	if err != nil {
		_ = renewal.Close() // which says that it was not shipped
		return nil, err
	}
	return renewal, nil
}

// blame returns the error about a snapshot from which no server starts. It finds the table by trials with half of them.
func (r *rescue) blame(renewal *mirror.Renewal, v *verdict) error {
	describe := func() error {
		return fmt.Errorf("no server starts from the present rows either: change %s, and the next attempt follows",
			cmp.Or(r.blamed, "what the server cannot read"))
	}
	if r.cause == v.failure.Error() {
		return describe()
	}
	r.cause, r.blamed = v.failure.Error(), ""
	r.db.way.obstacle.Store(describe().Error())
	dir := filepath.Join(r.db.cfg.Dir, checkpointName)
	fails := func(tables []uint64) bool {
		defer r.db.removeWorkingFiles(dir)
		_, err := renewal.Stage(dir, tables)
		return err == nil && r.db.runAside(r.ctx, dir, "") != nil
	}
	tables, _ := renewal.Tables() // the trial has read the snapshot
	if len(tables) == 0 || fails(tables[:0]) {
		return describe()
	}
	for len(tables) > 1 && r.ctx.Err() == nil {
		if half := len(tables) / 2; fails(tables[:half]) {
			tables = tables[:half]
		} else {
			tables = tables[half:]
		}
	}
	r.blamed = "the rows of " + v.schema.Name(tables[0])
	return describe()
}
