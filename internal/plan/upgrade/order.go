// Package upgrade decides how a cluster takes its database to a new major version. It has no clock and does no I/O:
// internal/core observes and commits, and an Engine does the work.
//
// One Order in the replicated state has all progress, and each change of it depends on its revision:
//
//	Rehearsing ──► Converting ──► Switched ──► Done
//	   │    └───────────┴──► WentBack
//	   └──► Rehearsed
//
// While the phase is Converting, no node becomes primary, and every node still has the old data. The step to Switched
// is the point of no return: from then on only data of the new version counts.
package upgrade

import (
	"context"
	"slices"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Phase is how far an upgrade has got in the cluster.
type Phase string

// The phases.
const (
	Rehearsing Phase = "rehearsing" // clients go on
	Converting Phase = "converting" // the source has stopped for good
	Switched   Phase = "switched"   // the cluster's database is the new one
	Done       Phase = "done"       // a write quorum follows a primary of the new version
	Rehearsed  Phase = "rehearsed"  // only the rehearsal was ordered, and it has passed
	WentBack   Phase = "went_back"  // the old version goes on
)

// Stage is how far an upgrade has got on one node.
type Stage string

// The stages.
const (
	Waiting  Stage = "waiting"
	Checked  Stage = "checked"  // it has passed the rehearsal
	Ready    Stage = "ready"    // it has the data of the new version durably, beside the old
	Unlinked Stage = "unlinked" // it could not build that data in time
	Finished Stage = "finished" // nothing is left for it to do
)

// Request is what an operator asks for.
type Request struct {
	Version      int    `json:"version"`
	Programs     string `json:"programs,omitempty"` // their directory; "": each node looks for them
	OnlyRehearse bool   `json:"only_rehearse,omitempty"`
}

// Order is an upgrade with its progress.
type Order struct {
	ID uint64 `json:"id"` // counts the orders of a cluster from 1
	Request
	Phase   Phase  `json:"phase"`
	Failure string `json:"failure,omitempty"` // why it has gone back

	// Source is the primary of Epoch, whose data is converted.
	Source protocol.NodeID `json:"source"`
	Epoch  protocol.Epoch  `json:"epoch"`
	// Old and New are the identities of the database. New is known when the source is Ready.
	Old string `json:"old"`
	New string `json:"new,omitempty"`
	// End is where the source has stopped.
	End protocol.Position `json:"end,omitzero"`

	Nodes []Node `json:"nodes"` // those with data, with or without a vote
}

// Node is the progress of one node.
type Node struct {
	ID      protocol.NodeID `json:"id"`
	Stage   Stage           `json:"stage"`
	Problem string          `json:"problem,omitempty"` // of its last task
	Notes   []string        `json:"notes,omitempty"`   // what is left for the operator
	// Format and LostSlots are those of its rehearsal. An earlier release drops them.
	Format    map[string]string `json:"format,omitempty"`
	LostSlots []string          `json:"lost_slots,omitempty"`
}

// Ended reports whether the cluster has nothing more to decide. Nodes may still have to finish.
func (o Order) Ended() bool {
	return o.Phase != Rehearsing && o.Phase != Converting && o.Phase != Switched
}

// HoldsElections reports whether no node may become primary.
func (o Order) HoldsElections() bool { return o.Phase == Converting }

// Replaces reports whether New has taken the place of Old, as the database of Epoch.
func (o Order) Replaces() bool { return o.Phase == Switched || o.Phase == Done }

// Links reports whether a node may build the new data from its own files, which have all of a database up to a
// position and nothing else. With any other files, rows would be wrong without a sign.
func (o Order) Links(database string, applied protocol.Position) bool {
	return database == o.Old && applied == o.End
}

// MayCommit reports whether an order may follow one in the phase before, in an entry of a term.
//
// The hold must begin in the source's own term. Every later leader then knows of it before it asks for a ballot, so no
// promotion can be under way.
func (o Order) MayCommit(before Phase, term uint64) bool {
	return !o.HoldsElections() || before == Converting || term == uint64(o.Epoch)
}

// node returns the progress of a node, whose Stage is "" if it is no part of the order.
func (o Order) node(id protocol.NodeID) Node {
	if i := slices.IndexFunc(o.Nodes, func(n Node) bool { return n.ID == id }); i >= 0 {
		return o.Nodes[i]
	}
	return Node{}
}

// with returns the order with other progress of a node.
func (o Order) with(progress Node) Order {
	o.Nodes = slices.Clone(o.Nodes)
	for i, n := range o.Nodes {
		if n.ID == progress.ID {
			o.Nodes[i] = progress
		}
	}
	return o
}

func (o Order) back(why string) Order {
	o.Phase, o.Failure = WentBack, why
	return o
}

// Task is the work of one node in one phase. Each may be repeated, also after a crash.
type Task string

// The tasks, in their order.
const (
	// Rehearse tries all that can be tried while clients go on.
	Rehearse Task = "rehearse"
	// Seal ends the primacy of the source, whose writes have stopped. It returns End. The node neither writes nor votes
	// until Switch or Undo, or until it is restarted.
	Seal Task = "seal"
	// Convert builds the new data on a sealed source, and returns New.
	Convert Task = "convert"
	// CatchUp waits until Order.Links accepts a replica, and fails if it never will.
	CatchUp Task = "catch up"
	// Link is CatchUp, and then builds the new data from the replica's own files and what a node that is Ready sends.
	Link Task = "link"
	// Switch replaces the old data by the new, after Link if that is missing.
	Switch Task = "switch"
	// Finish is Switch. If the old data cannot be linked, it sets that aside, so that the node copies the primary's.
	Finish Task = "finish"
	// Undo removes the new data, and lets the old data serve.
	Undo Task = "undo"
)

// Result is what a task returns.
type Result struct {
	End   protocol.Position // of Seal
	New   string            // of Convert
	Notes []string
	// Format, of Rehearse, has the properties of the files in which all nodes must agree.
	Format map[string]string
	// LostSlots, of Rehearse, has the replication slots that the Notes name as lost.
	LostSlots []string
}

// Engine is a database that can be upgraded. Calls do not overlap.
type Engine interface {
	Upgrade(ctx context.Context, t Task, o Order) (Result, error)
}
