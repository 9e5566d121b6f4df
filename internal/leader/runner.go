// Package leader runs a function while its node is primary. For the node, it is a database without data, so ballots,
// leases, handovers and back-offs are those of any other database.
package leader

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/protocol"
)

// TokensPerEpoch is how often the job can be called in one epoch. A token is the epoch times this number, plus the
// number of earlier calls in that epoch. Resources store tokens, so no later version may lower it.
const TokensPerEpoch = 1000

var (
	errHandover = errors.New("this node hands over")
	errDemoted  = fmt.Errorf("%w: this node is demoted", failover.ErrNotPrimary)
	errReturned = errors.New("the job has returned")
	errExited   = errors.New("its goroutine has exited")
	errStuck    = errors.New("the job has not returned although its context has ended: restart this node if it hangs")
)

// Runner calls a job while its node is primary and has a lease. The calls never overlap. It is safe for concurrent use.
type Runner struct {
	job func(ctx context.Context, token uint64) error

	mu      sync.Mutex
	primacy *primacy      // the last one; nil: there was none
	call    *call         // nil: the job does not run
	held    chan struct{} // set while a handover keeps the job from being called, and closed after it
}

// primacy is the goroutine that calls the job in one epoch.
type primacy struct {
	end  context.CancelCauseFunc
	over chan struct{} // closed when that goroutine and the job have returned
}

// call is one call of the job.
type call struct {
	ctx      *leaseContext
	returned chan struct{}

	// Guarded by Runner.mu:
	ended     time.Time // of ctx
	due       time.Time // the end of the last drain, which the job may use even if the handover is called off
	goroutine string    // the ID of the one that runs the job
}

var (
	_ failover.Database          = (*Runner)(nil)
	_ failover.Drainer           = (*Runner)(nil)
	_ failover.ConditionReporter = (*Runner)(nil)
)

// New returns a Runner for job. ha.WhileLeading has the contract.
func New(job func(ctx context.Context, token uint64) error) *Runner { return &Runner{job: job} }

// Position implements failover.Database. All nodes are at the same position, so any of them can win a ballot.
func (r *Runner) Position(context.Context) (protocol.Position, error) {
	return protocol.Position{}, nil
}

// Fence implements failover.Database. The node has closed its guard before, and that has ended the job's context.
func (r *Runner) Fence(context.Context, protocol.Epoch) error { return nil }

// Promote implements failover.Database. The job is called as soon as there is a lease.
func (r *Runner) Promote(_ context.Context, p failover.Promotion) error {
	open, err := p.Guard.Context(p.Epoch)
	if err != nil {
		return err
	}
	r.ResumeWrites()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.primacy != nil && !isClosed(r.primacy.over) {
		return errStuck
	}
	ctx, end := context.WithCancelCause(open)
	over := make(chan struct{})
	r.primacy = &primacy{end: end, over: over}
	p.Acknowledging() // there is no record that a quorum has to flush
	go func() {
		defer close(over)
		promoted := time.Now()
		if err := r.lead(ctx, p); err != nil {
			// The driver delays the next promotion after a brief primacy, but only if it has seen that one begin.
			pause(ctx, pace.Tick-time.Since(promoted))
			p.Failed(err)
		}
	}()
	return nil
}

// Demote implements failover.Database. It waits until the job has returned, so no promotion succeeds before that.
func (r *Runner) Demote(ctx context.Context, _ failover.Demotion) error {
	r.mu.Lock()
	last := r.primacy
	r.mu.Unlock()
	if last == nil || isClosed(last.over) {
		return nil
	}
	last.end(errDemoted)
	r.ResumeWrites()
	select {
	case <-last.over:
		return nil
	case <-ctx.Done():
		return errStuck
	}
}

// lead calls the job until ctx ends, or until the job returns before its own context has ended.
func (r *Runner) lead(ctx context.Context, p failover.Promotion) error {
	for n := range uint64(TokensPerEpoch) {
		c := r.admit(ctx, p)
		if c == nil {
			return nil
		}
		switch interrupted, err := r.run(c, uint64(p.Epoch)*TokensPerEpoch+n); {
		case interrupted:
		case err != nil:
			return fmt.Errorf("the job has failed: %w", err)
		default:
			return nil
		}
	}
	return fmt.Errorf("the job was interrupted %d times, and needs the tokens of a new epoch", TokensPerEpoch)
}

// admit waits until there is a lease and no handover, and returns the next call. It returns nil if ctx ends first.
func (r *Runner) admit(ctx context.Context, p failover.Promotion) *call {
	for p.Guard.Wait(ctx, p.Epoch) == nil && ctx.Err() == nil {
		r.mu.Lock()
		held := r.held
		if held == nil {
			c := &call{returned: make(chan struct{})}
			c.ctx = withLease(context.WithValue(ctx, callKey{}, c), p.Guard, p.Epoch)
			r.call = c
			r.mu.Unlock()
			return c
		}
		r.mu.Unlock()
		select {
		case <-held:
		case <-ctx.Done():
		}
	}
	return nil
}

// run calls the job, and returns when the job has. interrupted means that its context had ended by then.
func (r *Runner) run(c *call, token uint64) (interrupted bool, err error) {
	err = errExited
	go func() {
		defer func() {
			interrupted = c.ctx.Err() != nil
			c.ctx.cancel(errReturned)
			close(c.returned)
		}()
		r.mu.Lock()
		c.goroutine = goroutineID()
		r.mu.Unlock()
		err = r.job(c.ctx, token)
	}()
	c.ctx.watch()
	r.mu.Lock()
	c.ended = time.Now()
	r.mu.Unlock()
	<-c.returned
	r.mu.Lock()
	defer r.mu.Unlock()
	r.call = nil
	return interrupted, err
}

// PrepareHandover implements failover.Drainer. There is nothing to prepare.
func (r *Runner) PrepareHandover(context.Context, failover.Handover) error { return nil }

// ClientActivity implements engine.Observable. A job never ends by itself, so no handover waits for that.
func (r *Runner) ClientActivity(context.Context, time.Duration) (ops.Activity, error) {
	return ops.Activity{}, nil
}

// Drain implements failover.Drainer. It ends the job's context, and waits for the job while the node keeps its lease.
func (r *Runner) Drain(ctx context.Context) {
	if c := r.hold(); c != nil {
		r.mu.Lock()
		c.due, _ = ctx.Deadline()
		r.mu.Unlock()
		select {
		case <-c.returned:
		case <-ctx.Done():
		}
	}
}

// StopWrites implements failover.WriteStopper. A job that has outlasted the drain does not prevent the handover,
// because its context has ended, and no node would run the job then.
func (r *Runner) StopWrites(context.Context) error {
	r.hold()
	return nil
}

// hold ends the context of the job, and prevents the next call. It returns the call that runs, if any.
func (r *Runner) hold() *call {
	r.mu.Lock()
	if r.held == nil {
		r.held = make(chan struct{})
	}
	c := r.call
	r.mu.Unlock()
	if c != nil {
		c.ctx.cancel(errHandover)
	}
	return c
}

// ResumeWrites implements failover.WriteStopper. The job is called again if this node is still primary.
func (r *Runner) ResumeWrites() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.held != nil {
		close(r.held)
		r.held = nil
	}
}

// Condition implements failover.ConditionReporter. A job that ignores its context keeps the next call from starting,
// so a primary resigns, and other nodes are preferred to a replica.
func (r *Runner) Condition() failover.Condition {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.call; c == nil || c.ended.IsZero() || time.Since(c.ended) < pace.PatienceBrief || r.held != nil ||
		time.Now().Before(c.due) {
		return failover.Condition{}
	}
	return failover.Condition{Fault: errStuck.Error(), CannotCommit: true}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
