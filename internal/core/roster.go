package core

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/ledger"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Roster introduces this node to the others, and judges by their introductions which directories are members.
type Roster struct {
	local    protocol.NodeID
	cfg      *Config
	log      hclog.Logger
	life     upkeep.Life
	database failover.Database
	raft     *consensus.Consensus
	dir      *directory.Directory
	cluster  *metadata.Cluster
	calls    *peers.Caller
	peers    *peers.Tracker
	health   *peers.Health
	ledger   *ledger.Ledger
	times    *atomic.Pointer[times]

	located map[protocol.NodeID]string // owned by locateMembers
	quorum  quorumWatch                // owned by watchQuorum

	mu      sync.Mutex
	heard   map[protocol.NodeID]directory.Seat // the latest of each node that others know
	heardIn protocol.Epoch                     // the recovery that this directory had come from then
}

func (r *Roster) introduction() peers.Introduction {
	own := peers.Introduction{Nodes: r.cfg.Nodes, Address: r.cfg.Address, Seats: metadata.Seats(r.cluster.State()),
		Traces: r.traces(), Commands: append(command.Later(), metadata.UpgradeGate), Priority: r.cfg.Priority, Moves: true}
	own.Custody, own.Listed = r.ledger.Report(r.dir.Own()), r.cluster.Listed()
	_, own.Witness = r.database.(failover.Witness)
	r.mu.Lock()
	defer r.mu.Unlock()
	own.Identity = r.ownAndHeard()
	latest(own.Seats, r.heard)
	return own
}

// ownAndHeard returns the identity of the directory, and forgets what it has heard on another side of a recovery. The
// caller holds mu.
func (r *Roster) ownAndHeard() Identity {
	own := r.dir.Own()
	if own.Recovery.Epoch != r.heardIn {
		r.heardIn = own.Recovery.Epoch
		clear(r.heard)
	}
	return own
}

// latest adds the seats of more to all, unless all has later ones.
func latest(all, more map[protocol.NodeID]directory.Seat) {
	for id, s := range more {
		if s.Revision > all[id].Revision {
			all[id] = s
		}
	}
}

// hear notes which directories other nodes know as members. It returns the identity of this one, and the latest
// change of this node.
func (r *Roster) hear(others map[protocol.NodeID]peers.Introduction) (own Identity, now directory.Seat) {
	r.mu.Lock()
	defer r.mu.Unlock()
	own = r.ownAndHeard()
	if own.Dismissed != nil {
		latest(r.heard, map[protocol.NodeID]directory.Seat{r.local: *own.Dismissed})
	}
	for _, other := range others {
		if own.Side().Supersedes(other.Side()) || !own.Pledged.Admits(other.Side()) {
			continue
		}
		latest(r.heard, other.Seats)
		switch offered := other.Seats[r.local]; {
		case !other.Side().Supersedes(own.Side()):
		case offered.Lost.Epoch > own.Recovery.Epoch, own.Pledged.Epoch != 0 && offered.Identity == own.ID:
			r.heard[r.local] = offered
		case other.Since > 0 && len(other.Seats) == 0: // it has just joined, and does not know yet who may return
		case offered.Revision == 0 && own.Pledged.Epoch != 0 && own.Pledged.Epoch == other.Recovery.Epoch:
			// That recovery gave this node a seat. The seat is missing only during a change, which may need this node's vote.
		default: // whatever its revisions are, and even if it has never known this node
			r.heard[r.local] = directory.Seat{Revision: max(r.heard[r.local].Revision, own.Since+1)}
		}
	}
	return own, r.heard[r.local]
}

// dismisses reports whether other nodes know that this directory was removed or replaced, and cannot return.
func (r *Roster) dismisses(others map[protocol.NodeID]peers.Introduction) bool {
	own, now := r.hear(others)
	return now.Lost.Epoch == 0 && own.Unseated(now)
}

// Priority returns the priority of a node, 0 if this one has not heard of it yet.
func (r *Roster) Priority(id protocol.NodeID) int {
	if id == r.local {
		return r.cfg.Priority
	}
	return r.peers.Snapshot().Of(id).Introduction.Priority
}

// LostVoters returns the voters that run with a state directory that the cluster does not know, by
// the last answer of each. Gossip finds them alive, but they grant no votes and store no entries
// until an operator replaces them.
func (r *Roster) LostVoters() (lost []protocol.NodeID) {
	accepted, others := metadata.Seats(r.cluster.State()), r.peers.Snapshot()
	for _, id := range r.raft.Voters() {
		switch other := others.Of(id).Introduction; {
		case others.Of(id).OtherCluster != "":
			lost = append(lost, id)
		case other.ID == "" || other.Used(): // an older version has no ID
		case other.ID == accepted[id].Identity || other.ID == r.dir.Own().Founders[id]: // it is about to join
		default:
			lost = append(lost, id)
		}
	}
	return lost
}

// stateless returns the copies of the LostVoters. That of a database that does not answer is empty.
func (r *Roster) stateless() map[protocol.NodeID]custody.Copy {
	copies, others := map[protocol.NodeID]custody.Copy{}, r.peers.Snapshot()
	for _, id := range r.LostVoters() {
		copies[id] = custody.Copy{}
		if held := others.Of(id).Introduction.Custody; held != nil && held.Copy != nil {
			copies[id] = *held.Copy
		}
	}
	return copies
}

// Downgraded warns of members that run a version without the revisions that a restore has begun. Such a
// version takes the reserved key for a plain one, so it cannot notice that itself.
func (r *Roster) Downgraded() (warnings []findings.Finding) {
	s, others := r.cluster.State(), r.peers.Snapshot()
	index, _ := s.Applied()
	begun := s.Revision() != index
	for _, id := range r.cluster.Listed() {
		other := others.Of(id).Introduction
		if begun && other.Joined && !slices.Contains(other.Commands, command.RevisionOffsetKey) {
			text := fmt.Sprintf("node %s runs a version that is too old for the cluster's state, and "+
				"reports wrong revisions: upgrade it, empty its directory, and run `aiondb-ha node replace %s`", id, id)
			warnings = append(warnings, findings.New(findings.VersionTooOld, id, text))
		}
	}
	return warnings
}

// census returns the voters that are no witnesses, and the copies of the others among them that answer now.
func (r *Roster) census(ctx context.Context) (nodes []protocol.NodeID, copies map[protocol.NodeID]custody.Copy) {
	answers := r.peers.AskAll(ctx, r.calls.Distance().Extend(r.times.Load().Ballot))
	copies = map[protocol.NodeID]custody.Copy{}
	var older []protocol.NodeID
	for _, id := range protocol.NewWriteQuorum(r.raft.Voters(), r.cluster.Rules().Witnesses).Nodes {
		switch other, answered := answers[id]; {
		case r.peers.Snapshot().Of(id).Introduction.Witness: // it may not have registered yet
			continue
		case !answered:
		case other.Custody == nil:
			older = append(older, id)
		case other.Custody.Copy != nil:
			copies[id] = *other.Custody.Copy
		}
		nodes = append(nodes, id)
	}
	for id, position := range r.calls.Positions(r.life, r.calls.Glance(older...), older...) {
		copies[id] = custody.Copy{Position: position}
	}
	return nodes, copies
}
