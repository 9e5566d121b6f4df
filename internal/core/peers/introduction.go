package peers

import (
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/custody"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Holdings is the part of an introduction that comes from the ledger.
type Holdings struct {
	Copy      *custody.Copy                    `json:"copy,omitempty"`   // nil: the database does not answer
	Unread    *custody.Copy                    `json:"unread,omitempty"` // what is known of it then
	Marks     map[protocol.NodeID]custody.Mark `json:"marks,omitempty"`
	Committed uint64                           `json:"committed,omitempty"`
	Trouble   string                           `json:"trouble,omitempty"`  // the text of Finding, for earlier releases
	Finding   findings.Finding                 `json:"finding,omitzero"`   // see Custodian.Trouble
	Discards  bool                             `json:"discards,omitempty"` // the database is a failover.Discarder

	// For `aiondb-ha recover`; see custody.View.
	Members map[protocol.NodeID]string `json:"members,omitempty"` // their HA addresses
	Voters  []protocol.NodeID          `json:"voters,omitempty"`
	Index   uint64                     `json:"index,omitempty"`
	Leader  protocol.NodeID            `json:"leader,omitempty"`
}

// Trace is what a running node remembers of the durable state of another one.
type Trace struct {
	Floor protocol.Epoch `json:"floor"`
	// Index is up to where the other node has stored the log of the leader of Term. Zero: this
	// node does not lead.
	Term  uint64 `json:"term,omitempty"`
	Index uint64 `json:"index,omitempty"`
}

// CopyIn returns the copy of the data that a node has reported, nil if there is none.
func CopyIn(other Introduction) *custody.Copy {
	if other.Custody == nil {
		return nil
	}
	return other.Custody.Copy
}

// Introduction is the information that nodes exchange before one of them joins a cluster.
type Introduction struct {
	directory.Identity
	Nodes   []string `json:"nodes"`   // the configured ones
	Address string   `json:"address"` // of this node's HA port
	Witness bool     `json:"witness"` // it has no data
	// Listed has the members of this node's cluster. It is nil in older versions.
	Listed []protocol.NodeID `json:"listed,omitempty"`
	// Seats has every node that was added, replaced or removed. It includes what this node has
	// heard from others, so that all nodes of a cluster that was given up learn it from one.
	Seats  map[protocol.NodeID]directory.Seat `json:"seats,omitempty"`
	Traces map[protocol.NodeID]Trace          `json:"traces,omitempty"`
	// Commands has the later commands that this node knows; see command.Later.
	Commands []string `json:"commands,omitempty"`
	Priority int      `json:"priority,omitempty"` // see Config.Priority
	// Moves means that this node carries out an fsm.Move.
	Moves bool `json:"moves,omitempty"`
	// Custody is nil in older versions.
	Custody *Holdings `json:"custody,omitempty"`
	// Readiness is nil in older versions.
	Readiness *Readiness `json:"readiness,omitempty"`
}
