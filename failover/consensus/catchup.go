package consensus

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/protocol"
)

// catchUps are the nodes to which this leader has sent a snapshot, and which need the entries that follow it.
//
// hashicorp/raft takes its next snapshot regardless of them, and deletes those entries. A node whose link needs longer
// for a snapshot than Raft waits between two would get one snapshot after the other, and never an entry.
type catchUps struct {
	mu    sync.Mutex
	nodes map[raft.ServerID]catchUp
}

// catchUp is the progress of one node.
type catchUp struct {
	term      uint64
	installed time.Time // zero: the snapshot is on its way
	reached   uint64    // its last entry at the previous look
}

// begin notes that a snapshot is on its way. The caller passes the outcome to end.
func (c *catchUps) begin(id raft.ServerID, snapshot *raft.InstallSnapshotRequest) (end func(installed bool)) {
	own := catchUp{term: snapshot.Term, reached: snapshot.LastLogIndex}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.nodes == nil {
		c.nodes = map[raft.ServerID]catchUp{}
	}
	c.nodes[id] = own
	return func(installed bool) {
		c.mu.Lock()
		defer c.mu.Unlock()
		switch {
		case c.nodes[id] != own: // a later term has begun another one
		case installed:
			own.installed = time.Now()
			c.nodes[id] = own
		default:
			delete(c.nodes, id)
		}
	}
}

// has reports whether a node gets a snapshot of the leader of term, or the entries that follow it.
func (c *catchUps) has(id raft.ServerID, term uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[id].term == term
}

// awaitsCatchUp reports whether a new snapshot would delete entries that a node is about to get. It forgets the nodes
// that have caught up, and those that have got no entry since the previous call.
func (r *replication) awaitsCatchUp() bool {
	c := &r.catchUps
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, node := range c.nodes {
		reached, now := r.lease.reached(protocol.Epoch(node.term), ParseServerID(id)), r.current()
		switch {
		case r.mayLead(node.term) != nil:
			delete(c.nodes, id)
		case node.installed.IsZero():
		case reached+now.ReloadableConfig().TrailingLogs > now.LastIndex() && reached > node.reached,
			reached <= node.reached && time.Since(node.installed) >= r.distance(id).Work():
			delete(c.nodes, id)
		default:
			node.reached = max(node.reached, reached)
			c.nodes[id] = node
		}
	}
	return len(c.nodes) > 0
}

// Snapshot implements raft.FSM. It lets Raft skip a turn while a node catches up. Compact is not put off, so the size
// of the log stays bounded.
func (f watchedFSM) Snapshot() (raft.FSMSnapshot, error) {
	if !f.c.compacting.Load() && f.c.transport.replication.awaitsCatchUp() {
		return nil, raft.ErrNothingNewToSnapshot // the only error that Raft does not log
	}
	return f.FSM.Snapshot()
}
