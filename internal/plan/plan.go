// Package plan holds the decisions that a node takes between failovers. A planner has no clock and does no I/O: its
// owner in internal/core observes, asks it, and carries out the answer.
//
//	Members       which changes of members are accepted, and the next step of each
//	              (a move to another site is such a change)
//	Losses        how many seconds of commits a replica without a vote lacks
//	Copies        which nodes a write needs while too few with data keep up
//	Chooser       which timeout the cluster needs
//	TimingChange  which timeouts of an operator are accepted
//	Rollout       in which order the nodes adopt them
//
// Package succession, below this one, decides who leads next.
//
// The transcripts in testdata specify the planners by example, and the models in the tests run them in every order
// of events.
package plan

import (
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/protocol"
)

// View is what a node knows about the cluster at one moment.
type View struct {
	Now       time.Time
	Local     protocol.NodeID
	Primary   bool // this node is the primary of Epoch
	Epoch     protocol.Epoch
	Position  protocol.Position    // of its database
	Confirmed protocol.WriteQuorum // see failover.Driver.ConfirmedQuorum
	Voters    []protocol.NodeID    // of Raft's latest configuration, ascending
	Listed    []protocol.NodeID    // the same with the nodes that have no vote
	Rules     machine.Rules
}

// Positions holds where the databases of the nodes are that have answered.
type Positions = map[protocol.NodeID]protocol.Position

func majority(voters []protocol.NodeID) int { return len(voters)/2 + 1 }

func only[T any](all []T, is func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(one T) bool { return !is(one) })
}

func without(all []protocol.NodeID, some ...protocol.NodeID) []protocol.NodeID {
	return only(all, func(id protocol.NodeID) bool { return !slices.Contains(some, id) })
}
