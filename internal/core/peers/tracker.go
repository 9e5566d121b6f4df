// Package peers is a node's one view of the other nodes. A Tracker keeps one Record for each, Tracker.Exchange is the
// loop that fills them, and the owners in package core read a Snapshot.
//
// Gossip is a second source of one fact, whether a node is alive, because it also works through a third node. Health
// joins both.
package peers

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Config connects a Tracker to its node. All fields but Dial are required.
type Config struct {
	Calls  *Caller
	Others func() []protocol.NodeID // all other nodes whose address is known
	Voters func() []protocol.NodeID
	// Dial opens a new connection to a node. nil: firewalls are not looked for.
	Dial func(context.Context, protocol.NodeID) error
	// Progress returns the last index of Raft's log that this node has applied, and the position of its database.
	Progress func() (uint64, protocol.Position)
	// Learn receives each introduction of a member, before its caller does.
	Learn func(Introduction)

	Directory *directory.Directory
	Health    *Health
	Logger    hclog.Logger
}

// Tracker keeps what this node knows of the others. It is safe for concurrent use, and readers never wait.
type Tracker struct {
	cfg   Config
	seats upkeep.Shared[map[protocol.NodeID]directory.Seat] // of the replicated state

	mu      sync.Mutex                                 // orders the updates
	records upkeep.Shared[map[protocol.NodeID]*Record] // an update replaces the map and the record
}

// NewTracker returns a Tracker that knows no node.
func NewTracker(cfg Config) *Tracker { return &Tracker{cfg: cfg} }

// Snapshot returns what is known now. Later answers do not change it.
func (t *Tracker) Snapshot() Snapshot {
	return Snapshot{records: t.records.Load(), now: time.Now(), local: t.cfg.Calls.Local}
}

// update publishes a changed copy of a node's record. change must not block.
func (t *Tracker) update(id protocol.NodeID, change func(*Record)) (before, after *Record) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.Snapshot()
	before, after = s.Of(id), new(*s.Of(id))
	change(after)
	after.distance = t.cfg.Calls.Distance(id)
	all := make(map[protocol.NodeID]*Record, len(s.records)+1)
	maps.Copy(all, s.records)
	all[id] = after
	t.records.Store(all)
	return before, after
}

// Distances returns the round trips between all nodes, as each has last reported them. A node that has fallen silent
// keeps its values, because it will probably return to the same place.
func (t *Tracker) Distances() plan.Distances {
	all := plan.Distances{t.cfg.Calls.Local: t.cfg.Calls.Meter.Paths()}
	for id, r := range t.Snapshot().reporters() {
		if !t.Removed(id) {
			all[id] = r.report.RoundTrips
		}
	}
	return all
}
