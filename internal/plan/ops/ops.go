// Package ops decides which disruptive operations may run together. It has no clock and does no I/O.
//
// An operation asks Start before it stores its order, and Step before each step that ends an epoch or stops a server.
// Step is needed because two orders can pass Start in the same moment. Of those two, an upgrade goes first: it alone
// cannot outlast a change of the primary.
//
// Whether the cluster can spare a node is another question. Package succession and the engines answer that.
package ops

import (
	"fmt"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Kind is a kind of operation.
type Kind string

// The operations that are stored or reported, so that every node knows of them. They are the columns of the table.
const (
	Members  Kind = "members" // a node is added, replaced or removed
	Vote     Kind = "vote"    // the rest of an addition: the node is a member, and catches up for its vote
	Move     Kind = "move"
	Upgrade  Kind = "upgrade"  // a major upgrade that can still go back
	Switched Kind = "switched" // the rest of one, past the point of no return
	Timing   Kind = "timing"   // the nodes adopt a committed timing
	Recovery Kind = "recovery"
	Pause    Kind = "pause"
	Recopy   Kind = "recopy" // a replica gets a whole copy of the data, and begins again if the primary changes

	ServerRestart Kind = "server restart" // a node restarts its database on an operator's order
)

// The operations that store nothing. The driver lets one handover run at a time, and the primary's engine lets one
// replica be away.
const (
	Switchover  Kind = "switchover" // for an operator: by command, or for the maintenance of the primary
	Handover    Kind = "handover"   // to a primary that the cluster prefers
	TimingReset Kind = "timing reset"
	NodeRestart Kind = "node restart" // nobody asks for it, so the answer is the restart risk in the status
)

// answer is what an operation does while another one runs.
type answer int

const (
	allow    answer = iota + 1 // both run
	wait                       // its order is accepted, and its steps wait
	refuse                     // its order is refused; if it is stored already, its steps wait
	finish                     // its order is refused; if it is stored already, it goes on
	override                   // it runs, and may replace or end the other one
)

var columns = [...]Kind{Members, Vote, Move, Upgrade, Switched, Timing, Recovery, Pause, Recopy, ServerRestart}

// table has a row for each operation that wants to run.
//
// A recovery, a pause and a reset of the timing are ways out of an outage, so nothing holds them up. An upgrade that
// cannot be canceled holds up no repair either.
var table = map[Kind][len(columns)]answer{
	Members:       {allow, allow, override, refuse, allow, allow, refuse, allow, allow, allow},
	Vote:          {allow, allow, allow, wait, allow, allow, wait, allow, allow, allow},
	Move:          {finish, override, override, refuse, refuse, allow, refuse, allow, allow, allow},
	Upgrade:       {finish, finish, finish, finish, finish, allow, refuse, allow, finish, allow},
	Switched:      {allow, allow, allow, allow, allow, allow, wait, allow, allow, allow},
	Timing:        {allow, allow, allow, wait, allow, override, allow, allow, wait, allow},
	Recovery:      {override, override, override, override, override, allow, override, allow, allow, allow},
	Pause:         {allow, allow, allow, allow, allow, allow, allow, override, allow, allow},
	Switchover:    {allow, allow, allow, refuse, allow, allow, refuse, allow, allow, allow},
	Handover:      {allow, allow, allow, wait, wait, allow, wait, wait, wait, wait},
	TimingReset:   {allow, allow, allow, override, allow, override, allow, allow, allow, allow},
	NodeRestart:   {allow, allow, refuse, refuse, refuse, allow, refuse, allow, allow, refuse},
	ServerRestart: {allow, allow, allow, refuse, allow, allow, allow, allow, allow, allow},
	Recopy:        {allow, allow, allow, refuse, allow, allow, refuse, allow, allow, allow},
}

// Kinds returns all kinds.
func Kinds() []Kind { return slices.Sorted(maps.Keys(table)) }

// Operation is one that runs.
type Operation struct {
	Kind Kind
	Node protocol.NodeID // of Members, Vote, Recopy and ServerRestart
}

// String says what runs.
func (o Operation) String() string {
	switch o.Kind {
	case Members:
		return fmt.Sprintf("node %s is being added, replaced or removed", o.Node)
	case Vote:
		return fmt.Sprintf("node %s has no vote yet", o.Node)
	case Recopy:
		return fmt.Sprintf("node %s copies the database", o.Node)
	case ServerRestart:
		return fmt.Sprintf("node %s restarts its database", o.Node)
	case Move:
		return "the cluster moves to other nodes"
	case Upgrade, Switched:
		return "an upgrade of the database is under way"
	case Timing:
		return "the timing changes"
	case Pause:
		return "failover is paused"
	default:
		return fmt.Sprintf("a %s is under way", o.Kind)
	}
}

// Running has the operations that run.
type Running []Operation

// Holder returns the first operation that keeps one of a kind from its next step, and whether there is one.
func (r Running) Holder(k Kind) (Operation, bool) { return r.first(k, wait, refuse) }

func (r Running) first(k Kind, answers ...answer) (Operation, bool) {
	for _, o := range r {
		if slices.Contains(answers, table[k][slices.Index(columns[:], o.Kind)]) {
			return o, true
		}
	}
	return Operation{}, false
}

// Start returns why an order of a kind is refused now, or nil.
func (r Running) Start(k Kind) error {
	switch o, refused := r.first(k, refuse, finish); {
	case !refused:
		return nil
	case o.Kind == Upgrade:
		return fmt.Errorf("%v: `aiondb-ha postgres upgrade` follows it, and --cancel ends it. Repeat the command then", o)
	default:
		return fmt.Errorf("%v: `aiondb-ha status` shows what that waits for. Repeat the command then", o)
	}
}

// Step returns why an accepted operation must not take a disruptive step now, or nil.
func (r Running) Step(k Kind) error {
	if o, held := r.Holder(k); held {
		return fmt.Errorf("it waits while %v", o)
	}
	return nil
}

// Engine is a database that takes orders of its own.
type Engine interface {
	// UseOperations gives it a function that returns what runs now, and does not block.
	UseOperations(running func() Running)
}
