package peers

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Caller sends questions to other nodes, with timeouts that suit their distance. It remembers no answer, so it is for
// decisions that need a fresh one, such as a change of the voters.
type Caller struct {
	failover.Peers
	Local     protocol.NodeID
	Meter     *pace.Meter
	Heartbeat func() protocol.Heartbeat // of this node
}

// Distance returns that of the farthest of some nodes, and without arguments that of the farthest of all.
func (c *Caller) Distance(nodes ...protocol.NodeID) pace.Distance {
	return pace.Trips(c.Meter.Trip).To(nodes...)
}

// DistanceOf returns that of the nearest nodes that make a write quorum with this one.
func (c *Caller) DistanceOf(q protocol.WriteQuorum) pace.Distance {
	all := []pace.Distance{pace.Near}
	for _, id := range q.Nodes {
		if id != c.Local {
			all = append(all, c.Distance(id))
		}
	}
	slices.Sort(all)
	return all[min(max(q.Copies, 1), len(all))-1]
}

// Glance returns the wait for nodes that answer from memory and may have to be dialed, while a caller waits.
func (c *Caller) Glance(nodes ...protocol.NodeID) time.Duration {
	return c.Distance(nodes...).Extend(pace.Near.Echo())
}

// Bounded returns ctx with a deadline.
func (c *Caller) Bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, has := ctx.Deadline(); has {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, c.Distance().Work())
}

// Silent returns the other nodes that do not answer a message.
func (c *Caller) Silent(ctx context.Context, nodes []protocol.NodeID, m protocol.Message) []protocol.NodeID {
	ctx, cancel := context.WithTimeout(ctx, c.Glance(nodes...))
	defer cancel()
	_, failures := AskEach(c.Local, nodes, func(id protocol.NodeID) (any, error) { return c.Call(ctx, id, m) })
	return slices.Collect(maps.Keys(failures))
}

// Positions returns where the databases of other nodes are. Those that do not answer in time are left out.
func (c *Caller) Positions(ctx context.Context, timeout time.Duration, nodes ...protocol.NodeID) plan.Positions {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	all, _ := AskEach(c.Local, nodes, func(id protocol.NodeID) (protocol.Position, error) { return c.Position(ctx, id) })
	return all
}

// Position returns where the database of another node is.
func (c *Caller) Position(ctx context.Context, id protocol.NodeID) (protocol.Position, error) {
	reply, err := c.Call(ctx, id, c.Heartbeat())
	ack, is := reply.(protocol.HeartbeatAck)
	if err == nil && !is {
		err = errors.ErrUnsupported
	}
	return protocol.Position{Timeline: ack.Epoch, LSN: ack.WALLSN}, err
}
