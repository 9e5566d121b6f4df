package core

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Identity distinguishes a state directory from all others that the same node has had. A
// directory that was lost took the node's promises and log with it, so another one is not
// that voter.
type Identity struct {
	ID string `json:"identity"` // random
	// Founders are the directories that begin the cluster together with this one, by node.
	// Nil: this directory did not begin a cluster.
	Founders map[protocol.NodeID]string `json:"founders,omitempty"`
	// Joined means that this directory takes part in a cluster.
	Joined bool `json:"joined"`
	// Timing is the timing that this node starts with. Nil: that of its settings.
	Timing *AdoptedTiming `json:"timing,omitempty"`
	// Since is the revision of the change that made this directory a member, 0 for founders.
	Since uint64 `json:"since,omitempty"`
	// Dismissed is the change that gave this directory up. It is stored, because the nodes that know of it may be
	// down at the next start. Nil: this node has heard of none.
	Dismissed *seat `json:"dismissed,omitempty"`
	// Cluster is the identity of the cluster; see ClusterID.
	Cluster string `json:"cluster,omitempty"`
	// Recovery is the last one that the cluster of this directory has come from.
	Recovery custody.Recovery `json:"recovery,omitzero"`
}

// NewIdentity returns the identity of a new state directory.
func NewIdentity() Identity { return Identity{ID: rand.Text()} }

// ErrNotJoined is returned while a node does not take part in a cluster.
var ErrNotJoined = errors.New("this node does not take part in the cluster yet")

const (
	joinInterval = 100 * time.Millisecond // between two rounds of introductions
	joinTimeout  = time.Second            // for the answer to one
	// replacedTimeout is the same for a node that has state. It delays the start only if
	// another node accepts connections and does not answer yet.
	replacedTimeout = 300 * time.Millisecond
)

// Errors at the start of a node whose state directory was given up.
var (
	ErrReplaced = errors.New("another state directory has taken the place of this one")
	ErrRemoved  = errors.New("this node was removed from the cluster")
)

// dismissalInterval is how often a node asks the others whether it is still a member, and how far they are.
const dismissalInterval = 500 * time.Millisecond

// membership is whether this node takes part in Raft and in ballots.
type membership struct {
	saving chan struct{} // semaphore: one write of the identity at a time

	mu       sync.Mutex
	identity Identity
	waiting  string                           // why it does not; "": it does
	heard    map[protocol.NodeID]seat         // the latest of each node that others know
	met      map[protocol.NodeID]introduction // the last one of each other node
}

// seat is which state directory is a node, by the latest change of that node.
type seat struct {
	Identity string `json:"identity"` // "": the node was removed
	Revision uint64 `json:"revision"` // of the change
}

// introduction is the information that nodes exchange before one of them joins a cluster.
type introduction struct {
	Identity
	Nodes   []string `json:"nodes"`   // the configured ones
	Address string   `json:"address"` // of this node's HA port
	Witness bool     `json:"witness"` // it has no data
	// Seats has every node that was added, replaced or removed. It includes what this node has
	// heard from others, so that all nodes of a cluster that was given up learn it from one.
	Seats  map[protocol.NodeID]seat  `json:"seats,omitempty"`
	Traces map[protocol.NodeID]trace `json:"traces,omitempty"`
	// Commands has the later commands that this node knows; see command.Later.
	Commands []string `json:"commands,omitempty"`
	Priority int      `json:"priority,omitempty"` // see Config.Priority
	// Custody is nil in older versions.
	Custody *report `json:"custody,omitempty"`
}

func (n *Node) introduction() introduction {
	own := introduction{Nodes: n.cfg.Nodes, Address: n.cfg.Address, Seats: map[protocol.NodeID]seat{},
		Traces: n.traces(), Commands: command.Later(), Priority: n.cfg.Priority}
	own.Custody = n.Custodian.report(n.member.own())
	_, own.Witness = n.cfg.Database.(failover.Witness)
	n.FSM.Read(func(s *fsm.State) {
		for _, c := range s.MemberChanges() {
			if c.Removed {
				own.Seats[c.NodeID] = seat{c.Identity, c.Revision}
			}
		}
	})
	n.member.mu.Lock()
	defer n.member.mu.Unlock()
	latest(own.Seats, n.member.heard)
	own.Identity = n.member.identity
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

// Waiting returns why this node does not take part in the cluster, or "" if it does.
func (n *Node) Waiting() string {
	n.member.mu.Lock()
	defer n.member.mu.Unlock()
	return n.member.waiting
}

// save stores the identity, durably before anything relies on it.
func (n *Node) save(identity Identity) error {
	return n.amend(func(i *Identity) { *i = identity })
}

// amend is save for a change of the current identity.
func (n *Node) amend(change func(*Identity)) error {
	n.member.saving <- struct{}{}
	defer func() { <-n.member.saving }()
	identity := n.member.own()
	change(&identity)
	if err := n.cfg.SaveIdentity(identity); err != nil {
		return fmt.Errorf("store the identity of this node: %w", err)
	}
	n.Custodian.identified(identity)
	n.member.is(identity)
	return nil
}

func (m *membership) own() Identity {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.identity
}

// last returns the last introduction of another node, zero if there was none.
func (m *membership) last(id protocol.NodeID) introduction {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.met[id]
}

func (m *membership) is(identity Identity) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.identity = identity
}

// settleIdentity decides at the start whether this node takes part in Raft at once. used
// reports whether Raft has state.
//
// A node without state must not: it would grant any vote and any ballot, and a majority of
// such nodes would begin a new cluster, whose empty state replaces that of the others.
func (n *Node) settleIdentity(ctx context.Context, stores consensus.Stores, used bool) (joins bool, err error) {
	identity := n.cfg.Identity
	switch {
	case used && identity.Joined: // nothing to write: the disk may be full
		n.Custodian.identified(identity)
		n.member.is(identity)
		return true, nil
	case used:
		if s, err := (Remains{Identity: identity, Stores: stores}).replay(); err == nil { // the file may be lost
			identity.Cluster, identity.Recovery = s.Cluster, s.side.Recovery
		}
		identity.Joined = true
	case identity.Joined: // Raft's state was lost, and the promises with it
		identity = NewIdentity()
	}
	if !used && len(n.cfg.Nodes) == 1 && identity.ClusterID() == "" {
		alone, err := n.Custodian.alone(ctx)
		if err != nil {
			return false, err
		}
		if alone {
			identity.Founders = map[protocol.NodeID]string{n.cfg.Local: identity.ID}
		}
	}
	if err := n.save(identity); err != nil {
		return false, err
	}
	return used || identity.Founders != nil, nil
}

// join waits until this node may take part in the cluster, and makes it do so.
func (n *Node) join() {
	if n.Waiting() == "" {
		return
	}
	for n.Waiting() != "" {
		own, others := n.introduction(), n.introduce(joinTimeout)
		founders, why := admission(n.cfg.Local, own, others)
		accepted := seat{}
		for _, other := range others {
			if s := other.Seats[n.cfg.Local]; s.Identity == own.ID && s.Revision > accepted.Revision {
				accepted, own.Cluster, own.Recovery = s, other.ClusterID(), other.Recovery
			}
		}
		var err error
		switch {
		case accepted.Identity != "":
			own.Since = accepted.Revision
			if err = n.inheritFloor(others); err == nil {
				err = n.takeSeat(own.Identity)
			}
			why = ""
		case founders != nil:
			err = n.begin(own.Identity, founders)
		}
		if err != nil {
			why = err.Error()
		}
		if n.member.wait(why) && why != "" {
			n.cfg.Logger.Warn("this node does not take part in the cluster yet", "reason", why)
		}
		select {
		case <-n.life.Done():
			return
		case <-time.After(joinInterval):
		}
	}
	n.cfg.Logger.Info("this node takes part in the cluster")
}

// wait stores why the node waits, and reports whether that has changed.
func (m *membership) wait(why string) (changed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	changed = m.waiting != why
	m.waiting = why
	return changed
}

// begin begins the cluster with the given founders. A crash in between is harmless: the node
// continues at its next start, because it has stored the founders.
func (n *Node) begin(identity Identity, founders map[protocol.NodeID]string) error {
	identity.Founders = founders
	if err := n.save(identity); err != nil {
		return err
	}
	if err := n.Consensus.Join(firstVoters(n.cfg.Nodes)); err != nil {
		return err
	}
	identity.Joined = true
	return n.save(identity)
}

// checkDirectory returns an error if this directory must not be used any more: its node was
// removed (ErrRemoved), another one has taken its place (ErrReplaced), or it is an old copy
// (ErrOldCopy). Other running nodes know that, and the first two are also stored in the identity.
func (n *Node) checkDirectory(stores consensus.Stores) error {
	others := n.introduce(replacedTimeout)
	dismissed := n.dismissed(others)
	if dismissed != nil {
		n.rememberDismissal()
	}
	if err := n.Custodian.checkCluster(); err != nil {
		return err
	}
	return errors.Join(dismissed, cmp.Or(n.Custodian.checkStart(others), n.checkTraces(stores, others)))
}

// hear notes which directories other nodes know as members. It returns the identity of this one, and the latest
// change of this node.
func (n *Node) hear(others map[protocol.NodeID]introduction) (own Identity, now seat) {
	n.member.mu.Lock()
	defer n.member.mu.Unlock()
	if n.member.heard == nil {
		n.member.heard = map[protocol.NodeID]seat{}
	}
	own = n.member.identity
	if own.Dismissed != nil {
		latest(n.member.heard, map[protocol.NodeID]seat{n.cfg.Local: *own.Dismissed})
	}
	for _, other := range others {
		if own.side().Supersedes(other.side()) {
			continue
		}
		latest(n.member.heard, other.Seats)
		if other.side().Supersedes(own.side()) { // whatever its revisions are, and even if it has never known this node
			n.member.heard[n.cfg.Local] = seat{Revision: max(n.member.heard[n.cfg.Local].Revision, own.Since+1)}
		}
	}
	return own, n.member.heard[n.cfg.Local]
}

// dismissed returns an error if another node knows that this directory is no longer a member. Its
// vote does not count, although its node ID may be that of a voter.
func (n *Node) dismissed(others map[protocol.NodeID]introduction) error {
	own, now := n.hear(others)
	if now.Revision <= own.Since || now.Identity == own.ID {
		return nil
	}
	if now.Identity == "" {
		return fmt.Errorf("%w: to use this machine again, empty the directory, start the node with a new node ID, "+
			"and run `aiondb-ha node add`. If a recovery has removed it, save its database first: it may have the last "+
			"copy of some writes", ErrRemoved)
	}
	return fmt.Errorf("%w as node %s: use that directory, or empty this one and run `aiondb-ha node replace %s` "+
		"on another node",
		ErrReplaced, n.cfg.Local, n.cfg.Local)
}

// rememberDismissal stores that this directory is no longer a member. The node has stopped taking part before, because
// the disk may hang.
func (n *Node) rememberDismissal() {
	own, now := n.hear(nil)
	if own.Dismissed != nil && *own.Dismissed == now {
		return
	}
	own.Dismissed = &now
	if err := n.save(own); err != nil {
		n.cfg.Logger.Error("this node must not be started again, but cannot store that", "error", err)
	}
}

// watchDismissal ends the part that this node takes in the cluster when it was removed. The node
// may not hear of that from Raft, because the others send it nothing any more. It may also be one
// of several old nodes that still have a majority among themselves, after an operator has given
// them up.
func (n *Node) watchDismissal() {
	for {
		select {
		case <-n.life.Done():
			return
		case <-time.After(dismissalInterval):
		}
		if n.Waiting() != "" {
			continue
		}
		others := n.introduce(joinTimeout)
		if err := n.dismissed(others); err != nil {
			n.leave(err)
			n.rememberDismissal()
			return
		}
		if err := n.Custodian.checkClone(others); err != nil {
			n.leave(err)
			return
		}
	}
}

// leave ends the part that this node takes in the cluster, for as long as it runs.
func (n *Node) leave(reason error) {
	n.cfg.Logger.Error("this node leaves the cluster", "reason", reason)
	n.member.wait(reason.Error())
	n.Driver.Leave(reason)
	n.Consensus.Leave()
}

// takeSeat makes this node take part in the cluster, which has accepted its directory. It counts
// as joined when Raft has stored something. From then on it would need a new identity if that
// was lost.
func (n *Node) takeSeat(identity Identity) error {
	if err := n.save(identity); err != nil { // from now on, no other cluster reaches this node
		return err
	}
	if err := n.Consensus.Join(raft.Configuration{}); err != nil {
		return err
	}
	for n.Consensus.Raft().LastIndex() == 0 {
		select {
		case <-n.life.Done():
			return ErrNotJoined
		case <-time.After(joinInterval):
		}
	}
	identity.Joined = true
	return n.save(identity)
}

// introduce asks all other nodes for their identity, and returns the answers
// that come within timeout.
func (n *Node) introduce(timeout time.Duration) map[protocol.NodeID]introduction {
	return n.introduceWithin(n.life, timeout)
}

// introduceWithin is introduce, and also ends with ctx.
func (n *Node) introduceWithin(ctx context.Context, timeout time.Duration) map[protocol.NodeID]introduction {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var mu sync.Mutex
	var calls sync.WaitGroup
	answers := map[protocol.NodeID]introduction{}
	for _, id := range n.cfg.Others() {
		calls.Go(func() {
			if other, err := n.introduceTo(ctx, id); err == nil {
				mu.Lock()
				defer mu.Unlock()
				answers[id] = other
			}
		})
	}
	calls.Wait()
	n.member.mu.Lock()
	defer n.member.mu.Unlock()
	if n.member.met == nil {
		n.member.met = map[protocol.NodeID]introduction{}
	}
	maps.Copy(n.member.met, answers)
	return answers
}

// lacksCommands returns a member of the cluster that may not know these later commands, NoNode if
// there is none. No names stand for all. The last answer of each node decides, also while it is down.
func (n *Node) lacksCommands(names ...string) protocol.NodeID {
	if len(names) == 0 {
		names = command.Later()
	}
	members := n.Consensus.Addresses()
	n.member.mu.Lock()
	defer n.member.mu.Unlock()
	for id := range members {
		for _, name := range names {
			if id != n.cfg.Local && !slices.Contains(n.member.met[id].Commands, name) {
				return id
			}
		}
	}
	return protocol.NoNode
}

// admission decides whether a node without state may take part in a cluster. It returns the
// founders of that cluster, or why the node has to wait.
//
// A new cluster needs all configured nodes, all of them without state. A majority is not
// enough: with the disks of two of three nodes lost and the third node down, they would
// replace what the third one has.
func admission(local protocol.NodeID, own introduction, others map[protocol.NodeID]introduction) (
	founders map[protocol.NodeID]string, why string) {
	if len(own.Nodes) == 0 {
		if len(others) == 0 {
			return nil, "no node of the cluster answers"
		}
		return nil, fmt.Sprintf("it is new: run `aiondb-ha node add %s` on a node of the cluster", own.Address)
	}
	if len(own.Nodes) == 1 { // settleIdentity has not begun a cluster
		return nil, fmt.Sprintf("a running cluster counts on node %s, and the state directory of this node is empty. "+
			"If the directory is lost, run `aiondb-ha node replace %s` on another node", local, local)
	}
	founders = map[protocol.NodeID]string{local: own.ID}
	var missing []string
	for i := range own.Nodes {
		id := protocol.NodeID(i + 1)
		other, answered := others[id]
		switch {
		case id == local:
		case !answered:
			missing = append(missing, id.String())
		case other.Founders[local] == own.ID && slices.Equal(other.Nodes, own.Nodes):
			return maps.Clone(other.Founders), "" // that node has begun the cluster with this one
		case other.Seats[local].Revision > 0 && other.Seats[local].Identity == "":
			return nil, fmt.Sprintf("%v: give it an ID that no other node has had, and run `aiondb-ha node add %s` on "+
				"another node", ErrRemoved, own.Address)
		case other.Joined || other.Founders != nil:
			return nil, fmt.Sprintf("node %s belongs to a cluster, and the state directory of this node is empty. "+
				"If the directory is lost, run `aiondb-ha node replace %s` on another node. If this node is new, give it an ID "+
				"that no other node has had, and run `aiondb-ha node add %s` on another node", id, local, own.Address)
		case !slices.Equal(other.Nodes, own.Nodes):
			return nil, fmt.Sprintf("node %s has the list of nodes %s, and this node has %s: set the same list on all nodes",
				id, strings.Join(other.Nodes, ","), strings.Join(own.Nodes, ","))
		default:
			founders[id] = other.ID
		}
	}
	if len(missing) > 0 {
		return nil, "a new cluster begins when all its nodes run: no answer from node " + strings.Join(missing, ", ")
	}
	return founders, ""
}
