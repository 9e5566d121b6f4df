package fencing

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

var (
	// ErrNotPrimary means that this node is not the primary of an epoch and will
	// never be again.
	ErrNotPrimary = errors.New("not primary")
	// ErrLeaseExpired means that this node is the primary of an epoch, but its
	// lease has expired. It may be renewed; see Guard.Wait.
	ErrLeaseExpired = errors.New("lease expired")
)

// NoDeadline is the deadline of a primary without a lease.
const NoDeadline = time.Duration(math.MaxInt64)

// closedDeadline is the deadline of a closed epoch. It is below every reading of
// the clock.
const closedDeadline = math.MinInt64

// Guard decides whether this node may act as primary of an epoch at this moment. It is
// safe for concurrent use, and Check takes no lock.
//
//	        Open(E)              Close, CloseBelow(E+1)
//	closed ────────► open in E ─────────────────────────► closed for good in E
//	                 │      ▲
//	 deadline passed ▼      │ Extend
//	                expired in E
//
// At most one epoch is open at a time (I1), and later ones are higher. An epoch
// that was closed never opens again (I5), even if it had not been open before.
type Guard struct {
	clocks *Clocks
	open   atomic.Pointer[opening] // nil while closed

	mu     sync.Mutex     // for Open and the methods that close; never held during I/O
	closed protocol.Epoch // every epoch up to this one is closed for good
	cause  error          // the reason for closed

	mirroring sync.Mutex // held while calling mirrors
	mirrors   []Mirror
}

// opening is the state of one epoch. A separate one for each epoch ensures that a
// Check of an old epoch never sees the deadline of a newer one.
type opening struct {
	epoch    protocol.Epoch
	deadline atomic.Int64 // on the guard's clock, ns; closedDeadline if closed
	waiting  atomic.Int32 // number of callers in Wait
	ctx      context.Context
	cancel   context.CancelCauseFunc
	renewed  chan struct{} // closed and replaced by Extend if there are callers in Wait; guarded by Guard.mu
}

// NewGuard returns a closed guard. clock returns the time since any fixed moment
// and must include the time for which the machine was suspended (CLOCK_BOOTTIME on
// Linux), so that the lease is expired after a long suspension (I4). Package
// bootclock has such a clock.
func NewGuard(clock func() time.Duration) *Guard { return NewQuickGuard(clock, nil) }

// NewQuickGuard returns a closed guard that uses quick as long as that gives the
// right answer, and clock otherwise; see QuickClock.
func NewQuickGuard(clock func() time.Duration, quick QuickClock) *Guard {
	return &Guard{clocks: NewClocks(clock, quick)}
}

// Mirror publishes the state of a guard to code that cannot call it, for example in
// another process; see package leasefile.
type Mirror interface {
	// Publish announces that the node may act as primary of epoch until deadline on
	// the guard's clock; for epoch 0, of no epoch. The deadline may be NoDeadline,
	// and is 0 before the lease starts. Calls do not overlap. Publish should not
	// block, because the callers of the guard wait for it.
	Publish(epoch protocol.Epoch, deadline time.Duration)
}

// ShowTo publishes the state of the guard to m, now and after every change. A
// method that closes the guard returns after m shows it. Call ShowTo before the
// guard is used.
func (g *Guard) ShowTo(m Mirror) {
	g.mirrors = append(g.mirrors, m)
	g.publish()
}

// publish publishes the current state. Callers change the state first, so what m
// shows afterwards is at least as new as their change.
func (g *Guard) publish() {
	if len(g.mirrors) == 0 {
		return
	}
	g.mirroring.Lock()
	defer g.mirroring.Unlock()
	var epoch protocol.Epoch
	var deadline time.Duration
	if o := g.open.Load(); o != nil {
		if until := o.deadline.Load(); until != closedDeadline {
			epoch, deadline = o.epoch, time.Duration(max(until, 0))
		}
	}
	for _, m := range g.mirrors {
		m.Publish(epoch, deadline)
	}
}

// Check returns nil if this node is the primary of epoch at this moment, and
// otherwise exactly ErrNotPrimary or ErrLeaseExpired. Call it right before an
// answer leaves: before every acknowledgement, and before returning a read that
// must be current.
func (g *Guard) Check(epoch protocol.Epoch) error {
	o := g.open.Load()
	if o == nil || o.epoch != epoch {
		return ErrNotPrimary
	}
	switch deadline := o.deadline.Load(); {
	case deadline == math.MaxInt64:
		return nil
	case deadline == closedDeadline:
		return ErrNotPrimary
	case !g.clocks.Before(time.Duration(deadline)):
		return ErrLeaseExpired
	}
	return nil
}

// CheckUntil is Check, and also returns until when on the guard's clock its nil is
// valid, or NoDeadline without a lease. See ValidFor.
func (g *Guard) CheckUntil(epoch protocol.Epoch) (time.Duration, error) {
	o := g.open.Load()
	if o == nil || o.epoch != epoch {
		return 0, ErrNotPrimary
	}
	switch deadline := o.deadline.Load(); {
	case deadline == closedDeadline:
		return 0, ErrNotPrimary
	case deadline != int64(NoDeadline) && int64(g.clocks.Now()) >= deadline:
		return 0, ErrLeaseExpired
	default:
		return time.Duration(deadline), nil
	}
}

// Now reads the guard's clock.
func (g *Guard) Now() time.Duration { return g.clocks.Now() }

// Open opens epoch without a lease: Check returns ErrLeaseExpired until the first
// Extend. It closes a lower epoch that is open. It fails, wrapping ErrNotPrimary,
// if epoch was closed before or a higher one is open.
func (g *Guard) Open(epoch protocol.Epoch) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if epoch <= g.closed {
		return g.closedError(epoch)
	}
	if o := g.open.Load(); o != nil {
		if o.epoch == epoch {
			return nil
		}
		if o.epoch > epoch {
			return fmt.Errorf("%w: cannot open epoch %d, because epoch %d is open", ErrNotPrimary, epoch, o.epoch)
		}
		g.closeThrough(o.epoch, fmt.Errorf("epoch %d has started", epoch)) // I1
	}
	o := &opening{epoch: epoch, renewed: make(chan struct{})}
	o.deadline.Store(closedDeadline + 1)
	o.ctx, o.cancel = context.WithCancelCause(context.Background())
	g.open.Store(o)
	g.publish()
	return nil
}

// Extend makes the lease of epoch valid until deadline on the guard's clock. It
// never shortens a lease, with one exception: any deadline replaces NoDeadline,
// because a node that was alone now has other voters. It does nothing if epoch is
// not open.
func (g *Guard) Extend(epoch protocol.Epoch, deadline time.Duration) {
	o := g.open.Load()
	if o == nil || o.epoch != epoch {
		return
	}
	g.clocks.Renewed()
	for {
		old := o.deadline.Load()
		if old == closedDeadline || old == int64(deadline) || old > int64(deadline) && old != int64(NoDeadline) {
			return
		}
		if o.deadline.CompareAndSwap(old, int64(deadline)) {
			break
		}
	}
	g.publish()
	if o.waiting.Load() > 0 {
		g.mu.Lock()
		close(o.renewed)
		o.renewed = make(chan struct{})
		g.mu.Unlock()
	}
}

// Close closes the open epoch for good: every Check that starts after Close has
// returned fails. cause becomes the cause of Context; nil means "closed". Without
// an open epoch Close does nothing.
func (g *Guard) Close(cause error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if o := g.open.Load(); o != nil {
		g.closeThrough(o.epoch, cause)
	}
}

// CloseBelow closes every epoch below epoch for good, open or not (I5). It never
// blocks.
func (g *Guard) CloseBelow(epoch protocol.Epoch, cause error) {
	if epoch == 0 {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closeThrough(epoch-1, cause)
}

// closeThrough closes all epochs up to epoch. The caller holds mu. The atomic
// stores come first, so that Check fails before anything else happens.
func (g *Guard) closeThrough(epoch protocol.Epoch, cause error) {
	o := g.open.Load()
	if o != nil && o.epoch <= epoch {
		g.open.Store(nil)
		o.deadline.Store(closedDeadline)
	} else {
		o = nil
	}
	if epoch > g.closed {
		g.closed, g.cause = epoch, cause
	}
	if o != nil {
		g.publish()
		o.cancel(closedError(o.epoch, cause))
	}
}

// Epoch returns the open epoch, even if its lease has expired, and whether there is
// one.
func (g *Guard) Epoch() (protocol.Epoch, bool) {
	if o := g.open.Load(); o != nil {
		return o.epoch, true
	}
	return 0, false
}

// Context returns a context that is canceled when epoch closes. Its cause wraps
// ErrNotPrimary and the reason. It is not canceled when the lease expires; only
// Check notices that. If epoch is not open, the error wraps ErrNotPrimary.
func (g *Guard) Context(epoch protocol.Epoch) (context.Context, error) {
	if o := g.open.Load(); o != nil && o.epoch == epoch {
		return o.ctx, nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return nil, g.closedError(epoch)
}

// Wait returns nil as soon as Check(epoch) does. A lease that has expired for a few
// heartbeats is usually renewed, so a write should wait instead of failing. Wait
// returns an error that wraps ErrNotPrimary if the epoch is or gets closed, and one
// that wraps ErrLeaseExpired and the cause of ctx if ctx ends first. Use a ctx with
// a deadline.
func (g *Guard) Wait(ctx context.Context, epoch protocol.Epoch) error {
	o := g.open.Load()
	if o == nil || o.epoch != epoch {
		g.mu.Lock()
		defer g.mu.Unlock()
		return g.closedError(epoch)
	}
	o.waiting.Add(1) // before the first Check, so that a later Extend wakes us
	defer o.waiting.Add(-1)
	for {
		g.mu.Lock()
		renewed := o.renewed
		g.mu.Unlock()
		if g.Check(epoch) == nil {
			return nil
		}
		select {
		case <-renewed:
		case <-o.ctx.Done():
			return context.Cause(o.ctx)
		case <-ctx.Done():
			return fmt.Errorf("%w in epoch %d and was not renewed in time: %w", ErrLeaseExpired, epoch, context.Cause(ctx))
		}
	}
}

func (g *Guard) closedError(epoch protocol.Epoch) error {
	if epoch <= g.closed {
		return closedError(epoch, g.cause)
	}
	return fmt.Errorf("%w: epoch %d is not open on this node", ErrNotPrimary, epoch)
}

func closedError(epoch protocol.Epoch, cause error) error {
	if cause == nil {
		return fmt.Errorf("%w: epoch %d is closed", ErrNotPrimary, epoch)
	}
	return fmt.Errorf("%w: epoch %d is closed: %w", ErrNotPrimary, epoch, cause)
}
