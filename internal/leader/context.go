package leader

import (
	"context"
	"time"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// leaseContext is a context that ends with the lease of an epoch. Err and Done ask the guard, because a process that
// was frozen may run any goroutine before the one that waits for the lease (I4).
//
// It has no deadline, because each renewal would move it.
type leaseContext struct {
	context.Context
	cancel context.CancelCauseFunc
	guard  *fencing.Guard
	epoch  protocol.Epoch
}

func withLease(parent context.Context, guard *fencing.Guard, epoch protocol.Epoch) *leaseContext {
	ctx, cancel := context.WithCancelCause(parent)
	return &leaseContext{Context: ctx, cancel: cancel, guard: guard, epoch: epoch}
}

// Err implements context.Context.
func (c *leaseContext) Err() error {
	c.check()
	return c.Context.Err()
}

// Done implements context.Context. It returns the channel of the inner context, so package context links derived
// contexts to that one, and ends them in the same call.
func (c *leaseContext) Done() <-chan struct{} {
	c.check()
	return c.Context.Done()
}

func (c *leaseContext) check() {
	if err := c.guard.Check(c.epoch); err != nil {
		c.cancel(err)
	}
}

// watch ends the context when the lease expires, for those that wait. It returns when the context has ended.
func (c *leaseContext) watch() {
	for c.Err() == nil {
		until, err := c.guard.CheckUntil(c.epoch)
		if err != nil {
			continue
		}
		// Timers stop while the machine is suspended, and a single voter has no deadline until another one joins.
		pause(c.Context, min(until-c.guard.Now(), pace.Poll))
	}
}

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
