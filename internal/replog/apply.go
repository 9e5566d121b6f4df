package replog

import (
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// applyCommitted applies records in order as soon as they are committed, and wakes the
// writers that wait for them.
func (db *DB) applyCommitted() {
	for db.ctx.Err() == nil {
		changed := db.committed.wait()
		more, err := db.applyNext()
		switch {
		case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
			now, cause := time.Now(), err
			db.writeErr.Store(&cause)
			if db.stuck.CompareAndSwap(nil, &now) {
				db.log.Warn("cannot apply the log until the disk has space", "error", err)
			}
			db.pause(2 * pace.Tick)
			continue
		case err != nil:
			db.fail(fmt.Errorf("%w: %w", ErrFailed, err))
			return
		}
		db.stuck.Store(nil)
		if !more {
			select {
			case <-changed:
			case <-db.ctx.Done():
			}
		}
	}
}

// pause waits for some time, or until the DB is closed.
func (db *DB) pause(d time.Duration) {
	select {
	case <-time.After(d):
	case <-db.ctx.Done():
	}
}

// applyNext applies one batch, and reports whether more committed records follow it.
func (db *DB) applyNext() (more bool, err error) {
	db.applying.Lock()
	defer db.applying.Unlock()
	db.mu.Lock()
	commit, applied := db.commit, db.applied
	db.mu.Unlock()
	if applied >= commit {
		return false, nil
	}
	records, err := db.wal.read(applied+1, commit, maxBatchBytes)
	if err == nil {
		err = db.cfg.Machine.Apply(records)
	}
	if err != nil {
		return false, fmt.Errorf("apply the log from lsn %d on: %w", applied+1, err)
	}
	last := records[len(records)-1].lsn
	db.noteApplied(last)
	db.compaction.grow(records)
	return last < commit, nil
}

func (db *DB) noteApplied(lsn protocol.LSN) {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.applied = lsn
	db.fresh.keep(lsn)
	p := db.primacy
	if p == nil {
		return
	}
	if lsn >= p.begin && !p.isReady() {
		close(p.ready)
	}
	p.wakeApplied()
}

// wakeApplied ends the wait of the writes that are applied. The caller holds mu.
func (p *primacy) wakeApplied() {
	n := 0
	for n < len(p.waiting) && p.waiting[n].flushed <= p.db.applied {
		close(p.waiting[n].done)
		n++
	}
	p.waiting = slices.Delete(p.waiting, 0, n)
}
