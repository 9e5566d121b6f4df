package core

import (
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/ledger"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Replica is what a node knows about a member that has data and no vote.
type Replica struct {
	Node protocol.NodeID
	// Cut means that the node has not answered lately. If it is this node, the voters have not.
	Cut bool
	// Loss is the time whose commits the node may lack, up to now. It is nil if that is unknown.
	Loss *time.Duration
	// Behind is Loss if that is known, and otherwise a time whose commits the node certainly lacks.
	Behind time.Duration

	position protocol.Position // the last one that is known
}

// Replicas watches the members without a vote. Every node does, from the introductions that all exchange anyway. So
// the knowledge survives a failover, and the loss of either site. It is safe for concurrent use.
type Replicas struct {
	local   protocol.NodeID
	raft    *consensus.Consensus
	guard   *fencing.Guard
	dir     *directory.Directory
	cluster *metadata.Cluster
	calls   *peers.Caller
	peers   *peers.Tracker
	ledger  *ledger.Ledger

	all upkeep.Shared[[]Replica]

	// Owned by watch:
	losses    plan.Losses
	positions plan.Positions
	began     time.Time
}

// All returns the members that have data and no vote, by ID. The caller must not modify the result.
func (r *Replicas) All() []Replica { return r.all.Load() }

// voteless returns the members that have data and no vote now.
func (r *Replicas) voteless() []protocol.NodeID {
	if r.raft.Raft() == nil {
		return nil
	}
	voters := r.raft.Voters()
	return slices.DeleteFunc(r.cluster.Listed(), func(id protocol.NodeID) bool {
		return slices.Contains(voters, id) || slices.Contains(r.cluster.Rules().Witnesses, id)
	})
}

// watch observes the primary and the replicas for plan.Losses.
func (r *Replicas) watch() error {
	if r.began.IsZero() || r.dir.Waits() != "" {
		r.began = time.Now()
	}
	nodes := r.voteless()
	if len(nodes) == 0 {
		r.losses, r.positions = plan.Losses{}, nil
		r.all.Store(nil)
		return nil
	}
	r.observe(nodes)
	all, now := make([]Replica, len(nodes)), time.Now()
	for i, id := range nodes {
		all[i] = Replica{Node: id, Cut: r.cut(id), Behind: r.losses.AtLeast(id, now), position: r.positions[id]}
		if id == r.local {
			all[i].Cut = !slices.ContainsFunc(r.raft.Voters(), func(voter protocol.NodeID) bool { return !r.cut(voter) })
		}
		if loss, known := r.losses.Of(id, now, r.calls.Distance().Answer()); known {
			all[i].Loss, all[i].Behind = &loss, loss
		}
	}
	r.all.Store(all)
	return nil
}

// observe passes the positions of the primary and of some replicas on. A node that is silent, or whose database
// restarts, keeps its last one.
func (r *Replicas) observe(nodes []protocol.NodeID) {
	facts, own, unread := r.ledger.Facts(metadata.AllEpochs)
	switch last := metadata.LastFork(r.cluster.State()); {
	case last.NodeID != r.local:
		known := r.peers.Snapshot().Of(last.NodeID)
		answered, other := known.Answered, known.Introduction
		if c := peers.CopyIn(other); c != nil && c.Position.Timeline == last.Epoch && other.Readiness != nil &&
			other.Readiness.Heartbeat.Role == protocol.RolePrimary && !answered.IsZero() {
			r.losses.Primary(answered.Add(-time.Duration(r.calls.Distance(last.NodeID))), c.Position)
		}
	case unread == nil && own.Position.Timeline == last.Epoch && leased(r.guard, last.Epoch):
		r.losses.Primary(time.Now(), own.Position)
	}
	known := plan.Positions{}
	for _, id := range nodes {
		c := peers.CopyIn(r.peers.Snapshot().Of(id).Introduction)
		if id == r.local && unread == nil {
			c = &own
		}
		switch {
		case c == nil:
			known[id] = r.positions[id]
		case facts.Excluded(id, *c) == nil:
			known[id] = c.Position
		}
	}
	r.positions = known
	r.losses.Replicas(known)
}

// cut reports whether another node has been silent for longer than a restart of its node takes.
func (r *Replicas) cut(id protocol.NodeID) bool {
	patience := r.calls.Distance(id).Extend(pace.Patience)
	return min(time.Since(r.peers.Snapshot().Of(id).Answered), time.Since(r.began)) > patience
}

// needs implements the argument of failover.LogKeeper.KeepLogFor. It does not wait for watch to notice that a voter has
// given up its vote, because the database would drop the log for that node meanwhile.
func (r *Replicas) needs() map[protocol.NodeID]protocol.LSN {
	s, needs := r.cluster.State(), map[protocol.NodeID]protocol.LSN{}
	for _, id := range r.voteless() {
		if id != r.local {
			needs[id] = 0
		}
	}
	for _, c := range s.MemberChanges() { // a node that a recovery has given up needs the log until it is listed again
		if c.Replica && c.NodeID != r.local && r.raft.Raft() != nil && !slices.Contains(r.cluster.Listed(), c.NodeID) {
			needs[c.NodeID] = 0
		}
	}
	if len(needs) == 0 {
		return nil
	}
	lineage, _ := s.History().Lineage(metadata.LastFork(s).Epoch) // without one, all of the log is needed
	for _, replica := range r.All() {
		for _, segment := range lineage {
			if _, is := needs[replica.Node]; is && segment.Epoch == replica.position.Timeline {
				needs[replica.Node] = min(replica.position.LSN, segment.End) // it gives up what it has beyond the fork
			}
		}
	}
	return needs
}
