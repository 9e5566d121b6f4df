package core

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// MaxVoters bounds the voters. More of them make commits slower, not safer.
const MaxVoters = 15

// memberInterval is how often a primary continues with the changes of members.
const memberInterval = 200 * time.Millisecond

// MemberOptions are the options of a change of members.
type MemberOptions struct {
	// Replica adds a node that never gets a vote.
	Replica bool
	// AcceptRisk permits a change after which the loss of one more voter stops all writes.
	AcceptRisk bool
	Mark       fsm.Mark

	witness bool // the new node has no data
}

func refuse(format string, args ...any) error {
	return &fsm.RefusedError{Reason: fmt.Sprintf(format, args...)}
}

// Add makes node id a member of the cluster. The node runs with an empty state directory, and
// no node has had its ID before. The primary carries that out; see changeMembers.
func (n *Node) Add(ctx context.Context, id protocol.NodeID, o MemberOptions) error {
	newcomer, err := n.introduceTo(ctx, id)
	if err != nil {
		return refuse("node %s does not answer: %s", id, err)
	}
	o.witness = newcomer.Witness
	return n.order(ctx, id, o, func(last fsm.MemberChange, listed bool) (fsm.MemberChange, error) {
		next := fsm.MemberChange{NodeID: id, Identity: newcomer.ID, Address: newcomer.Address, Replica: o.Replica,
			Mark: o.Mark}
		switch {
		case last.Identity == newcomer.ID && last.Replica && !o.Replica: // it may vote from now on
			next.Removed = last.Removed
			return next, nil
		case last.Identity == newcomer.ID:
			return last, nil
		case listed || last.NodeID != protocol.NoNode:
			return next, refuse("the cluster has or had another node %s, and node IDs are never used again: "+
				"start the new node with an empty directory and with node ID %d", id, n.freeID())
		case newcomer.Joined || newcomer.Founders != nil:
			return next, refuse("node %s belongs to a cluster: start it with an empty directory", id)
		}
		return next, nil
	})
}

// Replace makes node id, which runs with an empty state directory, take the place of the
// member with the same ID that has lost its directory.
func (n *Node) Replace(ctx context.Context, id protocol.NodeID, o MemberOptions) error {
	if id == n.cfg.Local {
		return refuse("this is node %s itself: run the command on another node", id)
	}
	newcomer, err := n.introduceTo(ctx, id)
	if err != nil {
		return refuse("node %s does not answer: start it with an empty state directory first (%s)", id, err)
	}
	o.witness = newcomer.Witness
	return n.order(ctx, id, o, func(last fsm.MemberChange, listed bool) (fsm.MemberChange, error) {
		next := fsm.MemberChange{NodeID: id, Identity: newcomer.ID, Address: newcomer.Address, Replica: last.Replica,
			Mark: o.Mark}
		switch {
		case newcomer.Joined || newcomer.Founders != nil:
			return next, refuse("node %s has its state directory, and needs no replacement", id)
		case last.Identity == newcomer.ID:
			return last, nil // a second order would begin the replacement again
		case !listed && last.Identity == "":
			return next, refuse("node %s is not a member of the cluster: use `aiondb-ha node add` for a new node", id)
		}
		return next, nil
	})
}

// Remove takes a node out of the cluster for good. If it is primary, it hands over first.
// Remove returns when the node has no vote and is not registered any more.
func (n *Node) Remove(ctx context.Context, id protocol.NodeID, o MemberOptions) error {
	ctx, cancel := bounded(ctx)
	defer cancel()
	err := n.order(ctx, id, o, func(last fsm.MemberChange, listed bool) (fsm.MemberChange, error) {
		next := fsm.MemberChange{NodeID: id, Mark: o.Mark}
		registered := false
		n.FSM.Read(func(s *fsm.State) { _, registered = s.Member(id) })
		switch {
		case last.NodeID != protocol.NoNode && last.Identity == "":
			return last, nil
		case last.NodeID == protocol.NoNode && !listed && !registered:
			return next, refuse("there is no node %s: `aiondb-ha nodes` lists them", id)
		}
		return next, nil
	})
	if err != nil {
		return err
	}
	for n.Waiting() == "" { // this node may be the one
		done := false
		n.FSM.Read(func(s *fsm.State) {
			is := func(c fsm.MemberChange) bool { return c.NodeID == id && c.Identity == "" }
			done = slices.ContainsFunc(s.MemberChanges(), is) && !slices.ContainsFunc(n.unfinished(s), is)
		}) // a follower may not have the order yet
		if done {
			return nil
		}
		select {
		case <-time.After(leaderPollInterval):
		case <-n.life.Done():
			return failover.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("%w: the removal of node %s is ordered, and continues: see `aiondb-ha status`",
				failover.ErrOutcomeUnknown, id)
		}
	}
	return nil
}

// order stores the change that next returns, unless that is the last one. next gets the last
// change of the node, and whether Raft lists the node.
func (n *Node) order(ctx context.Context, id protocol.NodeID, o MemberOptions,
	next func(last fsm.MemberChange, listed bool) (fsm.MemberChange, error)) error {
	var all []fsm.MemberChange
	if _, err := n.Read(ctx, fsm.Linearizable, func(s *fsm.State) { all = s.MemberChanges() }); err != nil {
		return err
	}
	var last fsm.MemberChange
	if i := slices.IndexFunc(all, func(c fsm.MemberChange) bool { return c.NodeID == id }); i >= 0 {
		last = all[i]
	}
	_, listed := n.Consensus.Suffrage(id)
	change, err := next(last, listed)
	if err != nil || change == last {
		return err
	}
	if err := n.checkVoters(ctx, append(all, change), o); err != nil {
		return err
	}
	change.Revision = last.Revision
	err = n.commitChange(ctx, change)
	if errors.As(err, new(*fsm.RevisionError)) {
		return refuse("somebody else changes node %s at the same time: try again", id)
	}
	return err
}

// commitChange stores a change, unless there was another one of the same node since it was read.
func (n *Node) commitChange(ctx context.Context, c fsm.MemberChange) error {
	write, err := fsm.MemberChangeCommand(c)
	if err != nil {
		return refuse("%s", err)
	}
	_, err = n.propose(ctx, write, &c.Revision)
	return err
}

// checkVoters returns an error if the voters after all changes, of which the last is new, have no
// quorum, or would have none without one more of them.
//
// An earlier change may not be carried out yet. A node that waits for its vote counts if it runs, but not for a
// removal, which may be carried out first.
func (n *Node) checkVoters(ctx context.Context, changes []fsm.MemberChange, o MemberOptions) error {
	voters := n.Consensus.Voters()
	for _, c := range changes {
		voters = slices.DeleteFunc(voters, func(id protocol.NodeID) bool { return id == c.NodeID })
		if c.Identity != "" && !c.Replica {
			voters = append(voters, c.NodeID)
		}
	}
	last := changes[len(changes)-1]
	others := slices.DeleteFunc(slices.Clone(voters), func(id protocol.NodeID) bool { return id == last.NodeID })
	answer := len(voters) - len(others) // a new node has just answered
	newcomers := n.newcomers(others)
	answer += n.countReachable(ctx, slices.DeleteFunc(others, func(id protocol.NodeID) bool {
		return slices.Contains(newcomers, id)
	}))
	removal := last.Identity == ""
	if !removal {
		answer += n.countAnswers(ctx, newcomers, protocol.ForwardRequest{Kind: protocol.ForwardIntroduce})
	}
	withData := len(voters)
	if o.witness {
		withData--
	}
	n.FSM.Read(func(s *fsm.State) {
		for _, w := range s.Rules().Witnesses {
			if slices.Contains(voters, w.NodeID) && w.NodeID != last.NodeID {
				withData--
			}
		}
	})
	switch needed := len(voters)/2 + 1; {
	case len(voters) > MaxVoters:
		return refuse("the cluster would have %d voters, and at most %d are possible: add a node without a vote",
			len(voters), MaxVoters)
	case removal && len(newcomers) > 0 && (answer < needed || answer == needed && !o.AcceptRisk):
		return refuse("node %s is needed until these nodes have their votes: %s. `aiondb-ha status` shows what they wait "+
			"for. Repeat the command then", last.NodeID, protocol.ListNodes(newcomers))
	case len(voters) == 0:
		return refuse("the cluster would lose its quorum: node %s is its last voter", last.NodeID)
	case answer < needed:
		return refuse("the cluster would lose its quorum: %d of its %d voters (nodes %s) would answer, and %d are needed",
			answer, len(voters), protocol.ListNodes(voters), needed)
	case withData < needed:
		return refuse("no write could reach a quorum: %d of the %d voters (nodes %s) would have data, and %d are needed",
			withData, len(voters), protocol.ListNodes(voters), needed)
	case answer == needed && !o.AcceptRisk:
		return refuse("afterwards, the loss of one more node would stop all writes: %d of the %d voters (nodes %s) would "+
			"answer, and %d are needed. To accept that, repeat the command with --yes",
			answer, len(voters), protocol.ListNodes(voters), needed)
	}
	return nil
}

// newcomers returns those of the future voters that have no vote yet.
func (n *Node) newcomers(voters []protocol.NodeID) (all []protocol.NodeID) {
	n.FSM.Read(func(s *fsm.State) {
		for _, c := range n.unfinished(s) {
			if slices.Contains(voters, c.NodeID) {
				all = append(all, c.NodeID)
			}
		}
	})
	return all
}

// freeID returns a node ID that no node has had.
func (n *Node) freeID() protocol.NodeID {
	highest := protocol.NodeID(len(n.cfg.Nodes))
	n.FSM.Read(func(s *fsm.State) {
		for _, c := range s.MemberChanges() {
			highest = max(highest, c.NodeID)
		}
		for _, m := range s.Members() {
			highest = max(highest, m.NodeID)
		}
	})
	for _, id := range n.Consensus.Voters() {
		highest = max(highest, id)
	}
	return highest + 1
}

// introduceTo asks one node for its identity.
func (n *Node) introduceTo(ctx context.Context, id protocol.NodeID) (introduction, error) {
	other, err := askIdentity(ctx, n.cfg.Peers, id)
	return other, n.Custodian.admit(id, other, err)
}

func askIdentity(ctx context.Context, peers failover.Peers, id protocol.NodeID) (other introduction, err error) {
	err = ask(ctx, peers, id, protocol.ForwardIntroduce, &other)
	return other, err
}

// ask sends a request that every node answers, and decodes the answer.
func ask(ctx context.Context, peers failover.Peers, id protocol.NodeID, kind protocol.ForwardKind, answer any) error {
	reply, err := peers.Call(ctx, id, protocol.ForwardRequest{Kind: kind})
	if err != nil {
		return err
	}
	r, is := reply.(protocol.ForwardReply)
	if !is || r.Status != protocol.ForwardOK {
		return fmt.Errorf("node %s does not know the request; it may run another version", id)
	}
	return json.Unmarshal(r.Payload, answer)
}

// unfinished returns the changes that are not carried out yet, as far as this node knows.
func (n *Node) unfinished(s *fsm.State) []fsm.MemberChange {
	return slices.DeleteFunc(s.MemberChanges(), func(c fsm.MemberChange) bool {
		suffrage, listed := n.Consensus.Suffrage(c.NodeID)
		if c.Identity == "" {
			return c.Removed && !listed && !mentions(s, c.NodeID)
		}
		return c.Removed && listed && (c.Replica || suffrage == raft.Voter)
	})
}

// mentions reports whether the state has an address or a rule for a node.
func mentions(s *fsm.State, id protocol.NodeID) bool {
	_, registered := s.Member(id)
	is := func(m fsm.NodeMark) bool { return m.NodeID == id }
	rules := s.Rules()
	return registered || slices.ContainsFunc(rules.Witnesses, is) || slices.ContainsFunc(rules.Maintenance, is)
}

// changeMembers carries out the changes of members while this node is primary.
//
// A voter that is replaced loses its vote before its successor takes part in anything, because
// the new directory would repeat votes and promises that the old one has given. A new node gets
// its vote when it has everything that this primary had a moment ago. Otherwise, with another
// node dead, there would be no quorum that could undo it.
func (n *Node) changeMembers() {
	ticker := time.NewTicker(memberInterval)
	defer ticker.Stop()
	var mark progress // of this primary, one interval ago
	for {
		select {
		case <-ticker.C:
		case <-n.life.Done():
			return
		}
		status := n.Driver.Status()
		if status.Role != protocol.RolePrimary {
			continue
		}
		var changes []fsm.MemberChange
		n.FSM.Read(func(s *fsm.State) { changes = n.unfinished(s) })
		for _, c := range changes {
			ctx, cancel := context.WithTimeout(n.life, DefaultRequestTimeout)
			if err := n.changeMember(ctx, c, mark); err != nil && n.life.Err() == nil {
				n.cfg.Logger.Debug("the change of a member has to wait", "node", c.NodeID, "error", err)
				n.delays.Store(c.NodeID, err.Error())
			} else {
				n.delays.Delete(c.NodeID)
			}
			cancel()
		}
		mark = progress{index: n.Consensus.Raft().CommitIndex(), position: status.Position}
	}
}

// progress is how far a node has caught up.
type progress struct {
	index    uint64 // of Raft's log
	position protocol.Position
}

// changeMember takes the next step of one change.
func (n *Node) changeMember(ctx context.Context, c fsm.MemberChange, mark progress) error {
	id := consensus.ServerID(c.NodeID)
	_, listed := n.Consensus.Suffrage(c.NodeID)
	switch {
	case c.NodeID == n.cfg.Local:
		return errors.New("this node is primary, and hands over first")
	case !c.Removed && listed:
		if err := n.dispensable(ctx, c.NodeID); err != nil {
			return err
		}
		return n.ChangeVoters(ctx, func(all *raft.Raft, at uint64, timeout time.Duration) raft.IndexFuture {
			return all.RemoveServer(id, at, timeout)
		})
	case !c.Removed:
		if slices.Contains(cluster{n.FSM}.Rules().WriteSet.Nodes, c.NodeID) {
			return fmt.Errorf("the data of node %s still counts", c.NodeID) // adjustWriteSet ends that
		}
		c.Removed = true
		return n.commitChange(ctx, c)
	case c.Identity == "":
		return n.forget(ctx, c.NodeID)
	case !listed:
		return n.Consensus.Raft().AddNonvoter(id, raft.ServerAddress(c.Address), 0, DefaultRequestTimeout).Error()
	}
	if err := n.caughtUp(ctx, c.NodeID, mark); err != nil {
		return err
	}
	return n.ChangeVoters(ctx, func(all *raft.Raft, at uint64, timeout time.Duration) raft.IndexFuture {
		return all.AddVoter(id, raft.ServerAddress(c.Address), at, timeout)
	})
}

// dispensable returns an error if the other voters have no quorum at this moment. Nodes may have
// died since the change was ordered.
func (n *Node) dispensable(ctx context.Context, id protocol.NodeID) error {
	others := slices.DeleteFunc(n.Consensus.Voters(), func(other protocol.NodeID) bool { return other == id })
	if answer, needed := n.countReachable(ctx, others), len(others)/2+1; answer < needed {
		return fmt.Errorf("without node %s, the cluster would lose its quorum: %d of the other %d voters (nodes %s) answer, "+
			"and %d are needed", id, answer, len(others), protocol.ListNodes(others), needed)
	}
	return nil
}

// forget removes what the replicated state has about a node that was removed.
func (n *Node) forget(ctx context.Context, id protocol.NodeID) error {
	_, err := n.propose(ctx, command.RemoveNode{NodeID: id}, nil)
	return errors.Join(err, n.CommitRule(ctx, fsm.NoWitnessCommand(id), nil),
		n.CommitRule(ctx, fsm.EndMaintenanceCommand(id), nil))
}

// caughtUp returns nil if a node has at least as much as mark.
func (n *Node) caughtUp(ctx context.Context, id protocol.NodeID, mark progress) error {
	if mark.index == 0 {
		return fmt.Errorf("it is not known yet how far node %s has to catch up", id)
	}
	if index := n.Consensus.Reached(id); index < mark.index {
		return fmt.Errorf("node %s has Raft's log up to %d, but %d is needed", id, index, mark.index)
	}
	var witness bool
	n.FSM.Read(func(s *fsm.State) {
		witness = slices.ContainsFunc(s.Rules().Witnesses, func(m fsm.NodeMark) bool { return m.NodeID == id })
	})
	if witness {
		return nil
	}
	reply, err := n.cfg.Peers.Call(ctx, id, n.Driver.Heartbeat())
	if err != nil {
		return err
	}
	ack, is := reply.(protocol.HeartbeatAck)
	if has := (protocol.Position{Timeline: ack.Epoch, LSN: ack.WALLSN}); !is || has.Compare(mark.position) < 0 {
		return fmt.Errorf("the database of node %s is at %v, but %v is needed", id, has, mark.position)
	}
	return nil
}

// noteRemoved reads from the state which nodes were removed.
func (n *Node) noteRemoved() {
	var gone []protocol.NodeID
	n.FSM.Read(func(s *fsm.State) {
		for _, c := range s.MemberChanges() {
			if c.Identity == "" && c.Removed {
				gone = append(gone, c.NodeID)
			}
		}
	})
	n.gone.Store(&gone)
}

// removed reports whether a node was removed from the cluster, or runs as a node of another one.
func (n *Node) removed(id protocol.NodeID) bool {
	gone := n.gone.Load()
	return gone != nil && slices.Contains(*gone, id) || n.Custodian.stranger(id)
}

// PendingChanges describes the changes of members that are not carried out yet.
func (n *Node) PendingChanges() (all []string) {
	var changes []fsm.MemberChange
	n.FSM.Read(func(s *fsm.State) { changes = n.unfinished(s) })
	for _, c := range changes {
		what := "is being removed"
		if c.Identity != "" {
			what = "has no vote yet: it is catching up"
		}
		if why, is := n.delays.Load(c.NodeID); is {
			what += fmt.Sprintf(" (%s)", why)
		}
		all = append(all, fmt.Sprintf("node %s %s", c.NodeID, what))
	}
	return all
}
