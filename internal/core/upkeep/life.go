// Package upkeep paces the background tasks of a node, and lets them publish values.
package upkeep

import (
	"context"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Pause waits for d, and returns false if ctx ends.
func Pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// Life is a context that ends when a node fails or begins to close.
type Life struct {
	context.Context
	Node protocol.NodeID // chooses the moments of the ticks; see pace.Next
	Log  hclog.Logger
}

// Every returns a task that calls round at an interval, until the node closes. A round that fails is only logged,
// because the next one tries again.
func (l Life) Every(interval time.Duration, what string, round func() error) func() {
	return func() {
		for l.Tick(interval) {
			l.Delayed(what, round())
		}
	}
}

// Delayed logs why a task has to wait, and reports whether it has to.
func (l Life) Delayed(what string, err error) bool {
	if err != nil && l.Err() == nil {
		l.Log.Debug(what+" has to wait", "error", err)
	}
	return err != nil
}

// Tick waits until a periodic task is due, and returns false if the node ends.
func (l Life) Tick(interval time.Duration) bool { return Pause(l.Context, pace.Next(l.Node, interval)) }
