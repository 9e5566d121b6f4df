package failover

import (
	"context"
	"errors"
	"time"
)

// pause waits, and reports false if ctx ends first.
func pause(ctx context.Context, length time.Duration) bool {
	select {
	case <-time.After(length):
		return true
	case <-ctx.Done():
		return false
	}
}

// canceled returns the cause of ctx if it was canceled. Then a missing answer says nothing about the other nodes.
func canceled(ctx context.Context) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return context.Cause(ctx)
	}
	return nil
}

// pollUntil returns when done reports true, or when ctx ends.
func pollUntil(ctx context.Context, done func() bool) {
	for pause(ctx, handoverPoll) && !done() {
	}
}

// within returns a context that also ends with life.
func within(ctx, life context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	forget := context.AfterFunc(life, func() { cancel(context.Cause(life)) })
	return ctx, func() { forget(); cancel(nil) }
}

// cancelAfter returns a context that also ends, with a cause, when wait returns. stop ends it, and waits for wait.
func cancelAfter(ctx context.Context, cause error, wait func(context.Context)) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	waited := make(chan struct{})
	go func() {
		defer close(waited)
		wait(ctx)
		cancel(cause)
	}()
	return ctx, func() { cancel(nil); <-waited }
}

// poke wakes the goroutine that waits on a channel with a buffer of one. It does not block.
func poke(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}
