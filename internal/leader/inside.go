package leader

import (
	"context"
	"errors"
	"runtime"
	"strings"
)

// callKey finds a call in its context.
type callKey struct{}

// HandOver runs a handover, which ends the job and waits for it. A job that asks for one would cancel its own request,
// or wait for itself. So for the job, HandOver returns nil as soon as the handover has ended the job's context, and the
// handover goes on alone. r may be nil.
func (r *Runner) HandOver(ctx context.Context, handOver func(context.Context) error) error {
	c, inside := r.caller()
	if c == nil || !inside && ctx.Value(callKey{}) != c || ctx.Err() != nil {
		return handOver(ctx)
	}
	detached, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	result := make(chan error, 1)
	go func() {
		defer cancel(nil)
		if deadline, has := ctx.Deadline(); has {
			var stop context.CancelFunc
			detached, stop = context.WithDeadline(detached, deadline)
			defer stop()
		}
		result <- handOver(detached)
	}()
	var jobEnded <-chan struct{}
	if inside {
		jobEnded = c.ctx.Done()
	}
	var cause error
	select {
	case err := <-result:
		return err
	case <-jobEnded:
		cause = context.Cause(c.ctx)
	case <-ctx.Done():
		cause = context.Cause(ctx)
	}
	if errors.Is(cause, errHandover) {
		return nil
	}
	if !errors.Is(ctx.Err(), context.DeadlineExceeded) { // the handover has the same deadline
		cancel(cause)
	}
	return <-result
}

// Stop runs a shutdown, which ends the job and waits for it. If the job itself calls Stop, that returns nil as soon as
// the job's context has ended. A later call of shutDown must wait for the first, and return its result. r may be nil.
func (r *Runner) Stop(shutDown func() error) error {
	c, inside := r.caller()
	if !inside {
		return shutDown()
	}
	go func() { _ = shutDown() }()
	<-c.ctx.Done()
	return nil
}

// caller returns the call that runs, if any, and whether it runs in the present goroutine.
func (r *Runner) caller() (c *call, inside bool) {
	if r == nil {
		return nil, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.call, r.call != nil && r.call.goroutine == goroutineID()
}

// goroutineID returns the start of the caller's stack trace, such as "goroutine 7". Close has no context, so nothing
// else can tell that the job has called it.
func goroutineID() string {
	var trace [64]byte
	words := strings.SplitN(string(trace[:runtime.Stack(trace[:], false)]), " ", 3)
	return strings.Join(words[:len(words)-1], " ")
}
