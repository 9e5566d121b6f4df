package postgres

import (
	"context"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/protocol"
)

// quorumPatience is how long this node keeps its data for the next election, although it has to
// replace it to follow the primary. Afterwards there is probably no quorum without this node.
// Tests change it.
var quorumPatience = 3 * time.Second

// target is the primary that a replica follows.
type target struct {
	failover.Demotion
	since time.Time // when Demote named it
	// current ends when Demote names another primary, or when Fence excludes this one.
	current context.Context
	end     context.CancelFunc
}

func (t target) peer() stream.Peer { return stream.Peer{Node: t.Primary, Address: t.Address} }

// epoch returns the epoch of the primary.
func (t target) epoch() protocol.Epoch { return t.Lineage[len(t.Lineage)-1].Epoch }

// named reports whether there is a primary that this node can follow.
func (t target) named() bool {
	return t.Primary != protocol.NoNode && t.Address != "" && len(t.Lineage) > 0 && t.current.Err() == nil
}

// mayReplace reports whether this node need no longer keep its data, whose last timeline is had, for the next
// election. A node that has missed a whole timeline does not wait: that timeline's primary has gone too, so this
// one is likely to need the node for its quorum.
func (t target) mayReplace(had protocol.Epoch) bool {
	missed := func(s protocol.Segment) bool { return had < s.Epoch && s.Epoch < t.epoch() }
	return t.Established || time.Since(t.since) > quorumPatience || slices.ContainsFunc(t.Lineage, missed)
}

// replace returns the target for d, and ends t unless that is the same.
func (t target) replace(life context.Context, d failover.Demotion) target {
	if t.end != nil {
		if t.Primary == d.Primary && t.Address == d.Address && slices.Equal(t.Lineage, d.Lineage) && t.current.Err() == nil {
			t.Established = t.Established || d.Established
			return t
		}
		t.end()
	}
	t = target{Demotion: d, since: time.Now()}
	t.current, t.end = context.WithCancel(life)
	return t
}
