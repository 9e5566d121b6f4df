package core

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// removedInterval is how long a removed node is not asked again after it has not answered. It is asked at all because
// an operator may have recovered the cluster from its directory.
const removedInterval = pace.PatienceLong

// seat is which state directory is a node, by the latest change of that node.
type seat struct {
	Identity string `json:"identity"` // "": the node was removed
	Revision uint64 `json:"revision"` // of the change
	// Lost is what a directory of the node pledges itself to, to return after a recovery. Zero: none may return.
	Lost custody.Pledge `json:"lost,omitzero"`
}

// introduction is the information that nodes exchange before one of them joins a cluster.
type introduction struct {
	Identity
	Nodes   []string `json:"nodes"`   // the configured ones
	Address string   `json:"address"` // of this node's HA port
	Witness bool     `json:"witness"` // it has no data
	// Listed has the members of this node's cluster. It is nil in older versions.
	Listed []protocol.NodeID `json:"listed,omitempty"`
	// Seats has every node that was added, replaced or removed. It includes what this node has
	// heard from others, so that all nodes of a cluster that was given up learn it from one.
	Seats  map[protocol.NodeID]seat  `json:"seats,omitempty"`
	Traces map[protocol.NodeID]trace `json:"traces,omitempty"`
	// Commands has the later commands that this node knows; see command.Later.
	Commands []string `json:"commands,omitempty"`
	Priority int      `json:"priority,omitempty"` // see Config.Priority
	// Moves means that this node carries out an fsm.Move.
	Moves bool `json:"moves,omitempty"`
	// Custody is nil in older versions.
	Custody *report `json:"custody,omitempty"`
	// Readiness is nil in older versions.
	Readiness *Readiness `json:"readiness,omitempty"`
}

// Roster exchanges introductions with the other nodes, and remembers what they have said.
type Roster struct {
	*env
	ledger *ledger
	// reported receives the readiness in each introduction, with the time of the question.
	reported  func(protocol.NodeID, *Readiness, time.Time)
	strangers strangers
	seats     shared[map[protocol.NodeID]seat] // of the replicated state

	mu       sync.Mutex
	heard    map[protocol.NodeID]seat         // the latest of each node that others know
	heardIn  protocol.Epoch                   // the recovery that this directory had come from then
	met      map[protocol.NodeID]introduction // the last one of each other node
	contacts map[protocol.NodeID]contact
}

// seats returns the changes of members after which no earlier directory has a vote.
func seats(s *fsm.State) map[protocol.NodeID]seat {
	all := map[protocol.NodeID]seat{}
	for _, c := range s.MemberChanges() {
		if !c.Removed {
			continue
		}
		is := seat{Identity: c.Identity, Revision: c.Revision}
		if c.Lost != 0 {
			last, _ := readFact[custody.Recovery](s, recoveryKey)
			is.Lost = custody.Pledge{Epoch: c.Lost, Index: last.Index}
		}
		all[c.NodeID] = is
	}
	return all
}

func (r *Roster) introduction() introduction {
	own := introduction{Nodes: r.cfg.Nodes, Address: r.cfg.Address, Seats: seats(r.state()),
		Traces: r.traces(), Commands: append(command.Later(), upgradeGate), Priority: r.cfg.Priority, Moves: true}
	own.Custody, own.Listed = r.ledger.report(r.dir.own()), r.listed()
	_, own.Witness = r.cfg.Database.(failover.Witness)
	r.mu.Lock()
	defer r.mu.Unlock()
	own.Identity = r.ownAndHeard()
	latest(own.Seats, r.heard)
	return own
}

// ownAndHeard returns the identity of the directory, and forgets what it has heard on another side of a recovery. The
// caller holds mu.
func (r *Roster) ownAndHeard() Identity {
	own := r.dir.own()
	if own.Recovery.Epoch != r.heardIn {
		r.heardIn = own.Recovery.Epoch
		clear(r.heard)
	}
	return own
}

// latest adds the seats of more to all, unless all has later ones.
func latest(all, more map[protocol.NodeID]seat) {
	for id, s := range more {
		if s.Revision > all[id].Revision {
			all[id] = s
		}
	}
}

// hear notes which directories other nodes know as members. It returns the identity of this one, and the latest
// change of this node.
func (r *Roster) hear(others map[protocol.NodeID]introduction) (own Identity, now seat) {
	r.mu.Lock()
	defer r.mu.Unlock()
	own = r.ownAndHeard()
	if own.Dismissed != nil {
		latest(r.heard, map[protocol.NodeID]seat{r.cfg.Local: *own.Dismissed})
	}
	for _, other := range others {
		if own.side().Supersedes(other.side()) || !own.Pledged.Admits(other.side()) {
			continue
		}
		latest(r.heard, other.Seats)
		switch offered := other.Seats[r.cfg.Local]; {
		case !other.side().Supersedes(own.side()):
		case offered.Lost.Epoch > own.Recovery.Epoch, own.Pledged.Epoch != 0 && offered.Identity == own.ID:
			r.heard[r.cfg.Local] = offered
		default: // whatever its revisions are, and even if it has never known this node
			r.heard[r.cfg.Local] = seat{Revision: max(r.heard[r.cfg.Local].Revision, own.Since+1)}
		}
	}
	return own, r.heard[r.cfg.Local]
}

// removed reports whether a node was removed from the cluster, or runs as a node of another one.
func (r *Roster) removed(id protocol.NodeID) bool {
	s, changed := r.seats.load()[id]
	return changed && s.Identity == "" && !r.returned(id, s) || r.stranger(id)
}

// returned reports whether a node without a seat has a later state than the one that says so. It may lead, and this
// node then gets that state only from it: after a start the state is that of the last snapshot, and under a pledge that
// of the old cluster.
func (r *Roster) returned(id protocol.NodeID, s seat) bool {
	p := r.dir.pledge()
	if p.Epoch != 0 {
		return p.Admits(r.last(id).side())
	}
	return s.Lost.Epoch != 0 && !r.dir.own().side().Supersedes(r.last(id).side())
}

// introduceTo asks one node for its identity.
func (r *Roster) introduceTo(ctx context.Context, id protocol.NodeID) (introduction, error) {
	asked := time.Now()
	other, err := askIdentity(ctx, r.cfg.Peers, id)
	if err = r.admit(id, other, err); err == nil {
		r.reported(id, other.Readiness, asked)
	}
	return other, err
}

// introduce asks all other nodes for their identity, and returns the answers that come within timeout.
func (r *Roster) introduce(ctx context.Context, timeout time.Duration) map[protocol.NodeID]introduction {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	answers, _ := askAll(r.cfg.Local, r.worthAsking(), func(id protocol.NodeID) (introduction, error) {
		return r.meet(ctx, id)
	})
	return answers
}

// worthAsking returns the other nodes, without the removed ones that have not answered lately.
func (r *Roster) worthAsking() []protocol.NodeID {
	others, known := slices.Clone(r.cfg.Others()), seats(r.state())
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(others, func(id protocol.NodeID) bool {
		s, changed := known[id]
		return changed && s.Identity == "" && s.Lost.Epoch == 0 && time.Since(r.contacts[id].failed) < removedInterval
	})
}

// last returns the last introduction of another node, zero if there was none.
func (r *Roster) last(id protocol.NodeID) introduction {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.met[id]
}

// lacksCommand returns a member of the cluster that may not know a later command, NoNode if
// there is none. The last answer of each node decides, also while it is down.
func (r *Roster) lacksCommand(name string) protocol.NodeID {
	for _, id := range r.listed() {
		if id != r.cfg.Local && !slices.Contains(r.last(id).Commands, name) {
			return id
		}
	}
	return protocol.NoNode
}

// Priority returns the priority of a node, 0 if this one has not heard of it yet.
func (r *Roster) Priority(id protocol.NodeID) int {
	if id == r.cfg.Local {
		return r.cfg.Priority
	}
	return r.last(id).Priority
}

// LostVoters returns the voters that run with a state directory that the cluster does not know, by
// the last answer of each. Gossip finds them alive, but they grant no votes and store no entries
// until an operator replaces them.
func (r *Roster) LostVoters() (lost []protocol.NodeID) {
	accepted := seats(r.state())
	for _, id := range r.raft.Voters() {
		switch other := r.last(id); {
		case r.stranger(id):
			lost = append(lost, id)
		case other.ID == "" || other.used(): // an older version has no ID
		case other.ID == accepted[id].Identity || other.ID == r.dir.own().Founders[id]: // it is about to join
		default:
			lost = append(lost, id)
		}
	}
	return lost
}

// Downgraded warns of members that run a version without the revisions that a restore has begun. Such a
// version takes the reserved key for a plain one, so it cannot notice that itself.
func (r *Roster) Downgraded() (warnings []findings.Finding) {
	s := r.state()
	index, _ := s.Applied()
	begun := s.Revision() != index
	for _, id := range r.listed() {
		if other := r.last(id); begun && other.Joined && !slices.Contains(other.Commands, command.RevisionOffsetKey) {
			text := fmt.Sprintf("node %s runs a version that is too old for the cluster's state, and "+
				"reports wrong revisions: upgrade it, empty its directory, and run `aiondb-ha node replace %s`", id, id)
			warnings = append(warnings, findings.New(findings.VersionTooOld, id, text))
		}
	}
	return warnings
}

// census returns the voters that are no witnesses, and the copies of the others among them that answer now.
func (r *Roster) census(ctx context.Context) (nodes []protocol.NodeID, copies map[protocol.NodeID]custody.Copy) {
	answers := r.introduce(ctx, r.distance().Extend(r.times.Load().Ballot))
	copies = map[protocol.NodeID]custody.Copy{}
	var older []protocol.NodeID
	for _, id := range protocol.NewWriteQuorum(r.raft.Voters(), r.rules().Witnesses).Nodes {
		switch other, answered := answers[id]; {
		case r.last(id).Witness: // it may not have registered yet
			continue
		case !answered:
		case other.Custody == nil:
			older = append(older, id)
		case other.Custody.Copy != nil:
			copies[id] = *other.Custody.Copy
		}
		nodes = append(nodes, id)
	}
	for id, position := range r.positions(r.life, r.glance(older...), older...) {
		copies[id] = custody.Copy{Position: position}
	}
	return nodes, copies
}
