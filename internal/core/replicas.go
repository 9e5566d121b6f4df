package core

import (
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/custody"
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
	*env
	roster *Roster
	ledger *ledger
	all    shared[[]Replica]

	// Owned by watch:
	losses    plan.Losses
	positions plan.Positions
	began     time.Time
}

// All returns the members that have data and no vote, by ID. The caller must not modify the result.
func (r *Replicas) All() []Replica { return r.all.load() }

// voteless returns the members that have data and no vote now.
func (r *Replicas) voteless() []protocol.NodeID {
	if r.raft.Raft() == nil {
		return nil
	}
	voters := r.raft.Voters()
	return slices.DeleteFunc(r.listed(), func(id protocol.NodeID) bool {
		return slices.Contains(voters, id) || slices.Contains(r.rules().Witnesses, id)
	})
}

// watch observes the primary and the replicas for plan.Losses.
func (r *Replicas) watch() error {
	if r.began.IsZero() || r.dir.waits() != "" {
		r.began = time.Now()
	}
	nodes := r.voteless()
	if len(nodes) == 0 {
		r.losses, r.positions = plan.Losses{}, nil
		r.all.store(nil)
		return nil
	}
	r.observe(nodes)
	all, now := make([]Replica, len(nodes)), time.Now()
	for i, id := range nodes {
		all[i] = Replica{Node: id, Cut: r.cut(id), Behind: r.losses.AtLeast(id, now), position: r.positions[id]}
		if id == r.cfg.Local {
			all[i].Cut = !slices.ContainsFunc(r.raft.Voters(), func(voter protocol.NodeID) bool { return !r.cut(voter) })
		}
		if loss, known := r.losses.Of(id, now, r.distance().Answer()); known {
			all[i].Loss, all[i].Behind = &loss, loss
		}
	}
	r.all.store(all)
	return nil
}

// observe passes the positions of the primary and of some replicas on. A node that is silent, or whose database
// restarts, keeps its last one.
func (r *Replicas) observe(nodes []protocol.NodeID) {
	facts, own, unread := r.ledger.facts(allEpochs)
	switch last := lastFork(r.state()); {
	case last.NodeID != r.cfg.Local:
		answered, other := r.roster.lastContact(last.NodeID).answered, r.roster.last(last.NodeID) // in this order
		if c := copyIn(other); c != nil && c.Position.Timeline == last.Epoch && other.Readiness != nil &&
			other.Readiness.Heartbeat.Role == protocol.RolePrimary && !answered.IsZero() {
			r.losses.Primary(answered.Add(-time.Duration(r.distance(last.NodeID))), c.Position)
		}
	case unread == nil && own.Position.Timeline == last.Epoch && r.leased(last.Epoch):
		r.losses.Primary(time.Now(), own.Position)
	}
	known := plan.Positions{}
	for _, id := range nodes {
		c := copyIn(r.roster.last(id))
		if id == r.cfg.Local && unread == nil {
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

// copyIn returns the copy of the data that a node has reported, nil if there is none.
func copyIn(other introduction) *custody.Copy {
	if other.Custody == nil {
		return nil
	}
	return other.Custody.Copy
}

// cut reports whether another node has been silent for longer than a restart of its node takes.
func (r *Replicas) cut(id protocol.NodeID) bool {
	patience := r.distance(id).Extend(pace.Patience)
	return min(time.Since(r.roster.lastContact(id).answered), time.Since(r.began)) > patience
}

// needs implements the argument of failover.LogKeeper.KeepLogFor. It does not wait for watch to notice that a voter has
// given up its vote, because the database would drop the log for that node meanwhile.
func (r *Replicas) needs() map[protocol.NodeID]protocol.LSN {
	s, needs := r.state(), map[protocol.NodeID]protocol.LSN{}
	for _, id := range r.voteless() {
		if id != r.cfg.Local {
			needs[id] = 0
		}
	}
	for _, c := range s.MemberChanges() { // a node that a recovery has given up needs the log until it is listed again
		if c.Replica && c.NodeID != r.cfg.Local && r.raft.Raft() != nil && !slices.Contains(r.listed(), c.NodeID) {
			needs[c.NodeID] = 0
		}
	}
	if len(needs) == 0 {
		return nil
	}
	lineage, _ := s.History().Lineage(lastFork(s).Epoch) // without one, all of the log is needed
	for _, replica := range r.All() {
		for _, segment := range lineage {
			if _, is := needs[replica.Node]; is && segment.Epoch == replica.position.Timeline {
				needs[replica.Node] = min(replica.position.LSN, segment.End) // it gives up what it has beyond the fork
			}
		}
	}
	return needs
}
