package plan

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/protocol"
)

// This file plans a move: the order that exactly some members vote, such as those of another site.
//
// The votes change one at a time, as for any member, so no rule of safety is new. The order of the steps serves
// availability. From nodes 1, 2, 3 to nodes 4, 5, 6:
//
//	voters        primary   the majority is
//	1 2 3 4       1, then 4 at the first site
//	1 2 3 4 5     4         at the first site
//	1 2 3 4 5 6   4         at neither: a cut link stops all writes
//	  2 3 4 5 6   4         at the second site, from here on
//
// Single changes cannot avoid that tie. So the handover comes before it, because it is the step that can take long or
// be refused.

// The steps that only a move has. It also takes GiveVote.
const (
	TakeVote   MemberStep = "take the vote"   // the node stays in Raft's configuration
	FinishMove MemberStep = "finish the move" // commit Move.Done
)

// overruled reports whether the move decides about the vote of a member, and not an earlier change of that node.
func (m Members) overruled(id protocol.NodeID) bool {
	last, changed := m.Last(id)
	return m.Move.Since > last.Revision && (!changed || last.Identity != "")
}

// voteless reports whether the latest order about a member leaves it without a vote.
func (m Members) voteless(id protocol.NodeID) bool {
	if m.overruled(id) {
		return !slices.Contains(m.Move.Voters, id)
	}
	last, _ := m.Last(id)
	return last.Replica
}

// moving returns the nodes that a pending move has still to give a vote, and those from which it has to take one.
func (m Members) moving() (arriving, leaving []protocol.NodeID) {
	if !m.Move.Pending() {
		return nil, nil
	}
	arriving = only(without(m.Listed, m.Voters...), func(id protocol.NodeID) bool { return !m.voteless(id) })
	return only(arriving, m.overruled), only(only(m.Voters, m.overruled), m.voteless)
}

// Goal returns the voters after all stored orders, ascending.
func (m Members) Goal() []protocol.NodeID {
	voters, _, _ := m.After(fsm.MemberChange{})
	slices.Sort(voters)
	return voters
}

// heirs returns the voters that keep their votes and may be primary.
func (m Members) heirs() []protocol.NodeID {
	_, leaving := m.moving()
	return without(m.Voters, slices.Concat(leaving, m.Rules.NeverPrimary())...)
}

// Retiring returns the nodes that a move keeps from being primary, except in a failover. So the primary hands over, and
// no priority or distance brings it back. A voter is among them only when one that stays could take over: until then,
// the old voters have to stand in for each other.
func (m Members) Retiring() []protocol.NodeID {
	nodes := only(only(without(m.Listed, m.Voters...), m.overruled), m.voteless)
	if _, leaving := m.moving(); len(m.heirs()) > 0 {
		nodes = append(nodes, leaving...)
	}
	return nodes
}

// Revote returns the voters of the move that carries out an order to add a member again, with or without a vote. It
// returns false if that order needs no move.
func (m Members) Revote(c fsm.MemberChange) (voters []protocol.NodeID, moves bool) {
	last, changed := m.Last(c.NodeID)
	if !slices.Contains(m.Listed, c.NodeID) || changed && last.Identity != c.Identity ||
		!m.overruled(c.NodeID) && (!c.Replica || last.Replica) {
		return nil, false
	}
	if voters = without(m.Goal(), c.NodeID); !c.Replica {
		voters = append(voters, c.NodeID)
	}
	return voters, true
}

// MoveOrder is an operator's order to move.
type MoveOrder struct {
	Voters     []protocol.NodeID
	Silent     []protocol.NodeID // those of them that do not answer
	AcceptRisk bool              // see Order

	// Pinned is the health check timeout, 0 if the cluster chooses it. Only then are Distances needed.
	Pinned    time.Duration
	Distances Distances
}

// AcceptMove returns the move that carries out an order, with the revision of the one that it replaces. due is false
// if the stored orders lead to the same voters.
func (m Members) AcceptMove(o MoveOrder) (move fsm.Move, due bool, err error) {
	voters := slices.Compact(slices.Sorted(slices.Values(o.Voters)))
	if len(voters) == 0 {
		return move, false, errors.New("name the nodes that are to vote")
	}
	if err := m.Running().Start(ops.Move); err != nil {
		return move, false, err
	}
	if strangers := without(voters, m.Listed...); len(strangers) > 0 {
		return move, false, fmt.Errorf("there is no node %s: `aiondb-ha nodes` lists them, and `aiondb-ha node add "+
			"--replica` adds one", strangers[0])
	}
	if slices.Equal(voters, m.Goal()) && (m.Move.Pending() || slices.Equal(voters, m.Voters)) {
		return move, false, nil
	}
	move = fsm.Move{Voters: voters, Revision: m.Move.Revision}
	m.Move, m.Changes = fsm.Move{Voters: voters, Since: 1}, nil
	if absent := without(o.Silent, m.Voters...); len(absent) > 0 {
		return move, false, fmt.Errorf("node %s does not answer with a position, so it cannot get a vote: start it, "+
			"repair its link, wait if it is being copied, or leave it out", slices.Min(absent))
	}
	noChange := fsm.MemberChange{Identity: "none", Replica: true}
	if err := m.CheckQuorum(Order{AcceptRisk: o.AcceptRisk}, noChange, o.Silent); err != nil {
		return move, false, err
	}
	if len(without(voters, m.Rules.NeverPrimary()...)) == 0 {
		return move, false, fmt.Errorf("none of the nodes %s may become primary: end a maintenance with `aiondb-ha resume "+
			"--node ID`", protocol.ListNodes(voters))
	}
	err = m.checkMidway(o)
	return move, err == nil, err
}

// checkMidway returns an error if the cluster would not work while the old and the new voters all have votes.
func (m Members) checkMidway(o MoveOrder) error {
	arriving, _ := m.moving()
	all := Measurements{Voters: slices.Concat(m.Voters, arriving), Witnesses: m.Rules.Witnesses, Distances: o.Distances,
		Strains: map[protocol.NodeID]Strain{}}
	for _, id := range all.Voters {
		all.Strains[id] = Strain{}
	}
	switch need := all.Trips(); {
	case len(arriving) == 0:
	case len(all.Voters) > MaxVoters:
		return fmt.Errorf("midway the cluster would have %d voters, and at most %d are possible: move to some of the "+
			"present voters first", len(all.Voters), MaxVoters)
	case !m.writable(all.Voters):
		return fmt.Errorf("midway no write could reach a quorum, because too many of the voters (nodes %s) would be "+
			"witnesses: move to voters without the old witnesses first", protocol.ListNodes(all.Voters))
	case o.Pinned != 0 && o.Pinned < TripsPerTimeout*need.Measured:
		return fmt.Errorf("the health check timeout of %v is too short for the move, because midway %v: run `aiondb-ha "+
			"timing auto`, or `aiondb-ha timing set %v`", o.Pinned, need, need.Step())
	}
	return nil
}

// writable reports whether enough of some voters have data for a write quorum.
func (m Members) writable(voters []protocol.NodeID) bool {
	return len(without(voters, m.Rules.Witnesses...)) >= majority(voters)
}

// NextOfMove returns the next step of a pending move with its node, or why the move has to wait. e is of a moment at
// which this primary had confirmed the present voters, and has the answers of all nodes. reached stands for e.Reached.
func (m Members) NextOfMove(e Evidence, reached map[protocol.NodeID]uint64) (MemberStep, protocol.NodeID, error) {
	lags := func(id protocol.NodeID) error {
		if _, answered := e.Answers[id]; !answered && id != m.Local {
			return fmt.Errorf("node %s does not answer", id)
		} else if e.Reached = reached[id]; answered {
			_, err := m.Next(fsm.MemberChange{NodeID: id, Identity: "any", Removed: true}, e)
			return err
		}
		return nil
	}
	current := func(id protocol.NodeID) bool { return lags(id) == nil }
	arriving, leaving := m.moving()
	leaves, heirs := slices.Contains(leaving, m.Local), only(m.heirs(), current)
	switch {
	case !m.Primary:
		return "", protocol.NoNode, errors.New("this node is not primary")
	case leaves && len(heirs) > 0: // succession does that, because of Retiring
		return "", protocol.NoNode, fmt.Errorf("node %s hands over to a node that keeps its vote", m.Local)
	case len(arriving) > 0:
		for _, id := range arriving { // all of them, or the cluster would stay midway for as long as a copy takes
			if err := lags(id); err != nil {
				return "", protocol.NoNode, err
			}
		}
		return GiveVote, slices.Concat(without(arriving, m.Rules.NeverPrimary()...),
			without(arriving, m.Rules.Witnesses...), arriving)[0], nil
	case leaves:
		return "", protocol.NoNode, fmt.Errorf("none of the nodes %s can take over: they are in maintenance, behind, or "+
			"do not answer", protocol.ListNodes(m.Goal()))
	case len(leaving) == 0:
		return FinishMove, protocol.NoNode, nil
	}
	return m.takeVote(leaving, current)
}

// takeVote chooses the next voter to lose its vote. current reports whether a node keeps up. One that does not goes
// first, and then a witness, because the quorum gains by that.
func (m Members) takeVote(leaving []protocol.NodeID, current func(protocol.NodeID) bool) (
	MemberStep, protocol.NodeID, error) {
	quorate := func(voters []protocol.NodeID) bool {
		return len(only(voters, current)) >= majority(voters) && m.writable(voters)
	}
	rank := func(id protocol.NodeID) int {
		return slices.Index([]bool{!current(id), slices.Contains(m.Rules.Witnesses, id), true}, true)
	}
	slices.SortStableFunc(leaving, func(a, b protocol.NodeID) int { return cmp.Compare(rank(a), rank(b)) })
	staying := without(m.Voters, leaving...)
	for _, id := range leaving {
		if quorate(staying) && quorate(without(m.Voters, id)) {
			return TakeVote, id, nil
		}
	}
	return "", protocol.NoNode, fmt.Errorf("the nodes %s would have no quorum of their own: %d of them keep up",
		protocol.ListNodes(staying), len(only(staying, current)))
}
