package replog

import (
	"context"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// AgeUnknown is the age of the data of a node that has not had contact with a primary
// since it started.
const AgeUnknown time.Duration = -1

// freshness describes how current the applied state is: it has every write that was
// acknowledged before the time at, on Config.Clock. A pending promise raises that time
// once the record lsn is applied.
type freshness struct {
	known   bool
	at      time.Duration
	pending bool
	lsn     protocol.LSN
	then    time.Duration // the new value of at
}

// promise records that the state will be current as of the time at when lsn has been
// applied. An older pending promise stays, because it takes effect earlier.
func (f *freshness) promise(lsn protocol.LSN, at time.Duration, applied protocol.LSN) {
	if !f.pending || lsn <= applied {
		f.pending, f.lsn, f.then = true, lsn, at
	}
	f.keep(applied)
}

// keep makes a pending promise take effect if its record has been applied.
func (f *freshness) keep(applied protocol.LSN) {
	if f.pending && f.lsn <= applied {
		f.pending = false
		if !f.known || f.then > f.at {
			f.known, f.at = true, f.then
		}
	}
}

func (p *primacy) isReady() bool {
	select {
	case <-p.ready:
		return true
	default:
		return false
	}
}

// Current calls look when everything acknowledged so far is applied. It returns nil if what
// look has read was current, and until when that is valid, on the guard's clock.
func (db *DB) Current(ctx context.Context, look func() error) (until time.Duration, err error) {
	p, err := db.primary()
	if err != nil {
		return 0, err
	}
	select {
	case <-p.ready:
	case <-p.ctx.Done():
	case <-ctx.Done():
		db.mu.Lock()
		defer db.mu.Unlock()
		return 0, fmt.Errorf("%w: %d of %d nodes confirmed epoch %d, %d are needed: %w", ErrNoQuorum,
			p.confirmations(p.begin), len(p.quorum.Nodes), p.epoch, p.quorum.Copies, context.Cause(ctx))
	}
	if err := look(); err != nil {
		return 0, err
	}
	if until, err = p.checkGuard(ctx); err != nil {
		return 0, err
	}
	if p.ctx.Err() != nil {
		db.mu.Lock()
		defer db.mu.Unlock()
		return 0, db.notPrimary(context.Cause(p.ctx))
	}
	return until, nil
}

// Age returns an upper limit of the age of this node's data: every write that was acknowledged before
// that is applied. It returns AgeUnknown if the node has had no contact with a primary since it started.
func (db *DB) Age() (time.Duration, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	if err := db.usable(); err != nil {
		return AgeUnknown, err
	}
	if p := db.primacy; p != nil && p.isReady() && p.guard.Check(p.epoch) == nil {
		return 0, nil
	}
	if !db.fresh.known {
		return AgeUnknown, nil
	}
	return db.cfg.Clock() - db.fresh.at, nil
}

// watch ends the primacy when its guard closes. Until then it regularly records that the
// state is current, so that its age is known later.
func (p *primacy) watch() {
	p.db.log.Info("primary", "epoch", p.epoch, "begin", p.begin)
	defer func() { p.db.log.Info("no longer primary", "epoch", p.epoch, "cause", context.Cause(p.ctx)) }()
	guarded := context.Background() // replaced once the guard is open
	for {
		if guarded.Done() == nil {
			if ctx, err := p.guard.Context(p.epoch); err == nil {
				guarded = ctx
			}
		}
		select {
		case <-p.ctx.Done():
			return
		case <-guarded.Done():
			p.db.mu.Lock()
			if p.db.primacy == p {
				p.db.endPrimacy(context.Cause(guarded))
			}
			p.db.mu.Unlock()
			return
		case <-time.After(pace.Next(p.db.cfg.NodeID, p.db.cfg.KeepAlive)):
			p.date()
		}
	}
}

// date records that the state is current, if the guard is open and leased.
func (p *primacy) date() {
	now := p.db.cfg.Clock()
	if p.guard.Check(p.epoch) != nil {
		return
	}
	p.db.mu.Lock()
	defer p.db.mu.Unlock()
	if p.db.primacy == p && p.isReady() {
		p.db.fresh.promise(p.db.commit, now, p.db.applied)
	}
}

// Committed returns about a mebibyte of committed records from an LSN on, and the highest LSN that is
// known to be committed. The error is ErrCompacted if the log no longer has the first of them.
func (db *DB) Committed(from protocol.LSN) ([]Record, protocol.LSN, error) {
	db.mu.Lock()
	commit, err := db.commit, db.usable()
	db.mu.Unlock()
	if err != nil {
		return nil, 0, err
	}
	records, err := db.wal.read(from, commit, maxBatchBytes)
	if err != nil && from < db.wal.firstLSN() {
		err = ErrCompacted
	}
	return records, commit, err
}

// Now returns the time on Config.Clock.
func (db *DB) Now() time.Duration { return db.cfg.Clock() }
