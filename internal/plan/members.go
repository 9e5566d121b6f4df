package plan

import (
	"errors"
	"fmt"
	"slices"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/position"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Members plans the changes of members. Any node accepts and stores an order, and the primary carries it out.
//
// A voter that is replaced loses its vote before its successor takes part in anything, because
// the new directory would repeat votes and promises that the old one has given. A new node gets
// its vote when it has everything that this primary had a moment ago. Otherwise, with another
// node dead, there would be no quorum that could undo it.
type Members struct {
	View
	Changes     []fsm.MemberChange // the latest of each node, ascending
	Move        fsm.Move           // the latest; see move.go
	Registered  []protocol.NodeID  // the nodes whose database has an address in the replicated state
	Marked      []protocol.NodeID  // those that a rule there names
	LastFounder protocol.NodeID    // the highest ID in this node's settings
}

// Last returns the latest change of a node, and false if it had none.
func (m Members) Last(id protocol.NodeID) (fsm.MemberChange, bool) {
	if i := slices.IndexFunc(m.Changes, func(c fsm.MemberChange) bool { return c.NodeID == id }); i >= 0 {
		return m.Changes[i], true
	}
	return fsm.MemberChange{}, false
}

// Finished reports whether a change is carried out.
func (m Members) Finished(c fsm.MemberChange) bool {
	if c.Identity == "" {
		return c.Removed && !slices.Contains(slices.Concat(m.Listed, m.Registered, m.Marked), c.NodeID)
	}
	enough := c.Replica || m.overruled(c.NodeID) // to be listed
	return c.Removed && (slices.Contains(m.Voters, c.NodeID) || enough && slices.Contains(m.Listed, c.NodeID))
}

// Unfinished returns the changes that are not carried out yet.
func (m Members) Unfinished() []fsm.MemberChange {
	return slices.DeleteFunc(slices.Clone(m.Changes), m.Finished)
}

// MemberStep is a step in the change of a member.
type MemberStep string

// The steps, in their order. Consensus.ChangeVoters delays Unlist and GiveVote until the database has confirmed
// the last change of the voters.
const (
	AskVoters   MemberStep = "ask the voters"   // for Evidence.Answers
	Unlist      MemberStep = "unlist"           // remove the node from Raft's configuration
	FreeSeat    MemberStep = "free the seat"    // commit MemberChange.Removed
	Forget      MemberStep = "forget"           // remove its address and its rules from the replicated state
	List        MemberStep = "list"             // add it to Raft's configuration, without a vote
	AskNewcomer MemberStep = "ask the newcomer" // for Evidence.Answers
	GiveVote    MemberStep = "give the vote"
)

// Evidence is what a primary has measured for one change.
type Evidence struct {
	Index    uint64            // of Raft's log, that it had committed a moment ago; 0: unknown
	Position protocol.Position // of its database at that moment
	Reached  uint64            // how far the node of the change has Raft's log
	Answers  Positions         // nil: nobody was asked
}

// Next returns the next step of an unfinished change, or why it has to wait.
func (m Members) Next(c fsm.MemberChange, e Evidence) (MemberStep, error) {
	id, listed := c.NodeID, slices.Contains(m.Listed, c.NodeID)
	switch has, answered := e.Answers[id]; {
	case !m.Primary:
		return "", errors.New("this node is not primary")
	case id == m.Local:
		return "", errors.New("this node is primary, and hands over first")
	case !c.Removed && listed:
		return m.unlist(id, e.Answers)
	case c.Identity == "" && listed: // the releases could free a seat although its removal from Raft was lost
		return m.unlist(id, e.Answers)
	case !c.Removed && slices.Contains(m.Rules.WriteSet.Nodes, id):
		return "", fmt.Errorf("the data of node %s still counts", id) // Copies ends that
	case !c.Removed:
		return FreeSeat, nil
	case c.Identity == "":
		return Forget, nil
	case !listed:
		return List, nil
	case e.Index == 0:
		return "", fmt.Errorf("it is not known yet how far node %s has to catch up", id)
	case e.Reached < e.Index:
		return "", fmt.Errorf("node %s has Raft's log up to %d, but %d is needed", id, e.Reached, e.Index)
	case slices.Contains(m.Rules.Witnesses, id):
	case e.Answers == nil:
		return AskNewcomer, nil
	case !answered:
		return "", fmt.Errorf("the database of node %s does not answer", id)
	case has.Compare(e.Position) < 0:
		return "", fmt.Errorf("the database of node %s is at %v, but %v is needed", id, position.Text(has),
			position.Text(e.Position))
	}
	return GiveVote, nil
}

// unlist checks that the other voters have a quorum. Nodes may have died since the change was ordered.
func (m Members) unlist(id protocol.NodeID, answers Positions) (MemberStep, error) {
	if answers == nil {
		return AskVoters, nil
	}
	others := without(m.Voters, id)
	up := only(others, func(id protocol.NodeID) bool { _, is := answers[id]; return is || id == m.Local })
	if len(up) < majority(others) {
		return "", fmt.Errorf("without node %s, the cluster would lose its quorum: %d of the other %d voters (nodes %s) "+
			"answer, and %d are needed", id, len(up), len(others), protocol.ListNodes(others), majority(others))
	}
	return Unlist, nil
}

// Operation returns an unfinished change as an operation. Until its node is listed, a step may store the change again,
// which would overrule a move.
func (m Members) Operation(c fsm.MemberChange) ops.Operation {
	if c.Identity == "" || !c.Removed || !slices.Contains(m.Listed, c.NodeID) {
		return ops.Operation{Kind: ops.Members, Node: c.NodeID}
	}
	return ops.Operation{Kind: ops.Vote, Node: c.NodeID}
}

// Running returns the pending move and the unfinished changes as operations.
func (m Members) Running() (all ops.Running) {
	if m.Move.Pending() {
		all = append(all, ops.Operation{Kind: ops.Move})
	}
	for _, c := range m.Unfinished() {
		all = append(all, m.Operation(c))
	}
	return all
}
