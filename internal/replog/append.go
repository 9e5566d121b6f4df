package replog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Ack is the place of an acknowledged write in the log.
type Ack struct {
	Epoch protocol.Epoch `json:"epoch"`
	LSN   protocol.LSN   `json:"lsn"`
}

// Append writes a change, which the caller must not modify afterwards. It returns when a quorum has
// flushed it, the Machine has applied it, and the guard still allows acknowledgements. It also returns how
// long the acknowledgement is valid, as a time on the guard's clock.
//
// An error that wraps ErrUnknownOutcome means that the change may be in the log. With every other error
// nothing was written.
func (db *DB) Append(ctx context.Context, change []byte) (Ack, time.Duration, error) {
	if n := len(change); n == 0 || n > MaxChangeBytes {
		return Ack{}, 0, fmt.Errorf("a change of %d bytes, want 1 to %d", n, MaxChangeBytes)
	}
	p, err := db.enter(ctx)
	if err != nil {
		return Ack{}, 0, err
	}
	defer p.leave()
	w := &write{rec: Record{change: change}, done: make(chan struct{})}
	select {
	case p.queue <- w:
		return p.await(ctx, w)
	case <-p.ctx.Done():
	case <-ctx.Done():
	}
	return Ack{}, 0, p.giveUp(ctx, w)
}

// enter waits until a write may begin: this node is primary, its lease is valid, and
// writes are not held back. The caller must call leave when it has its answer.
func (db *DB) enter(ctx context.Context) (*primacy, error) {
	for {
		p, err := db.primary()
		if err != nil {
			return nil, err
		}
		// Without a lease the write would have to wait later, when its outcome is unknown.
		if _, err := p.checkGuard(ctx); err != nil {
			return nil, err
		}
		db.mu.Lock()
		held := p.held
		if held == nil && p.alive() {
			p.unflushed++
			p.unended++
			db.mu.Unlock()
			return p, nil
		}
		db.mu.Unlock()
		select {
		case <-held: // nil if the primacy is over
		case <-p.ctx.Done():
		case <-ctx.Done():
			return nil, fmt.Errorf("writes are held back for a switchover, nothing was written: %w", context.Cause(ctx))
		}
	}
}

// primary returns the primacy, or a *NotPrimaryError.
func (db *DB) primary() (*primacy, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	if err := db.usable(); err != nil {
		return nil, err
	}
	if db.primacy == nil || !db.primacy.alive() {
		return nil, db.notPrimary(nil)
	}
	return db.primacy, nil
}

// notPrimary returns an error that names the primary. The caller holds mu.
func (db *DB) notPrimary(cause error) error {
	return &NotPrimaryError{Primary: db.demotion.Primary, Address: db.demotion.Address, Cause: cause}
}

// checkGuard asks the guard whether this node may acknowledge, and returns until when. If
// the lease has expired, it waits for a new one until ctx ends. The error is a
// *NotPrimaryError or wraps ErrNoQuorum.
func (p *primacy) checkGuard(ctx context.Context) (until time.Duration, err error) {
	for {
		if until, err = p.guard.CheckUntil(p.epoch); errors.Is(err, fencing.ErrLeaseExpired) {
			if err = p.guard.Wait(ctx, p.epoch); err == nil {
				continue
			}
		}
		break
	}
	switch {
	case err == nil:
		return until, nil
	case errors.Is(err, fencing.ErrLeaseExpired):
		return 0, fmt.Errorf("%w: nothing was done: %w", ErrNoQuorum, err)
	}
	p.db.mu.Lock()
	defer p.db.mu.Unlock()
	return 0, p.db.notPrimary(err)
}

func (p *primacy) leave() {
	p.db.mu.Lock()
	p.unended--
	p.db.mu.Unlock()
	p.idle.broadcast()
}

// await waits until a queued write is applied, and then asks the guard.
func (p *primacy) await(ctx context.Context, w *write) (Ack, time.Duration, error) {
	select {
	case <-w.done:
	case <-p.ctx.Done():
		return Ack{}, 0, p.giveUp(ctx, w)
	case <-ctx.Done():
		return Ack{}, 0, p.giveUp(ctx, w)
	}
	if w.err != nil {
		if w.state.Load() == writeAbandoned {
			return Ack{}, 0, w.err
		}
		return Ack{}, 0, p.unknown(w, false, w.err)
	}
	until, err := p.checkGuard(ctx)
	if err != nil {
		return Ack{}, 0, p.unknown(w, errors.Is(err, ErrNoQuorum), err)
	}
	if p.ctx.Err() != nil {
		return Ack{}, 0, p.unknown(w, false, context.Cause(p.ctx))
	}
	return Ack{Epoch: w.rec.epoch, LSN: w.rec.lsn}, until, nil
}

// giveUp ends the wait for w because the primacy or ctx has ended. The error includes
// whether something was written.
func (p *primacy) giveUp(ctx context.Context, w *write) error {
	over := p.ctx.Err() != nil
	if !w.state.CompareAndSwap(writeQueued, writeAbandoned) {
		if over {
			return p.unknown(w, false, context.Cause(p.ctx))
		}
		return p.unknown(w, true, context.Cause(ctx))
	}
	p.db.mu.Lock()
	defer p.db.mu.Unlock()
	p.unflushed--
	p.idle.broadcast()
	if over {
		if err := p.db.usable(); err != nil {
			return err
		}
		return p.db.notPrimary(context.Cause(p.ctx))
	}
	return fmt.Errorf("%w: earlier writes are not confirmed yet, nothing was written: %w", ErrNoQuorum, context.Cause(ctx))
}

func (p *primacy) unknown(w *write, noQuorum bool, cause error) error {
	p.db.mu.Lock()
	defer p.db.mu.Unlock()
	e := &UnknownOutcomeError{Epoch: p.epoch, LSN: w.flushed, Quorum: p.quorum, Cause: cause}
	if w.flushed > 0 {
		e.Confirmed = p.confirmations(w.flushed)
	}
	e.NoQuorum = noQuorum && e.Confirmed < e.Quorum.Copies
	return e
}
