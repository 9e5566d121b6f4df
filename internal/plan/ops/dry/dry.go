// Package dry marks the context of a dry run. Such a request takes the path of a real one, with all its checks, and
// stops before the first effect.
//
// A dry run ends on the node that has received it, which sends only questions to the others. So a node of an earlier
// release cannot mistake it for an order.
package dry

import (
	"context"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Outcome has what a real request would store, as far as its answer depends on that.
type Outcome struct {
	Primary  protocol.NodeID   // the target of a switchover
	Position protocol.Position // after which a forced failover loses writes
}

type key struct{}

// With returns a context for a dry run.
func With(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, new(Outcome)) }

// Run reports whether ctx belongs to a dry run.
func Run(ctx context.Context) bool { return Of(ctx) != nil }

// Of returns the outcome of a dry run, and nil for a real request. Only the goroutine of the request may use it.
func Of(ctx context.Context) *Outcome {
	o, _ := ctx.Value(key{}).(*Outcome)
	return o
}
