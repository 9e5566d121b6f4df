// Package raftshim forwards to the package that replaced it. It lacks NewConsensus and Attach: a Raft
// that the caller starts would bypass the rules that Consensus.Start puts around the stores.
//
// Deprecated: Use github.com/aiondb/aiondb-ha/failover/consensus.
package raftshim

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

// These types have moved.
//
// Deprecated: Use the same names in package consensus.
type (
	Consensus = consensus.Consensus
	Inner     = consensus.Inner
	Options   = consensus.Options
	Transport = consensus.Transport
)

// MinStallLimit is an earlier name.
//
// Deprecated: Use [consensus.MinStallLimit].
const MinStallLimit = consensus.MinStallLimit

// KeepTerms is an earlier name.
//
// Deprecated: Use [consensus.KeepTerms].
func KeepTerms(logs ...*raft.Log) error {
	return consensus.KeepTerms(logs...)
}

// ParseServerID is an earlier name.
//
// Deprecated: Use [consensus.ParseServerID].
func ParseServerID(id raft.ServerID) protocol.NodeID {
	return consensus.ParseServerID(id)
}

// Rules is an earlier name.
//
// Deprecated: Use [consensus.Rules].
func Rules(s *fsm.State) machine.Rules {
	return consensus.Rules(s)
}

// ServerID is an earlier name.
//
// Deprecated: Use [consensus.ServerID].
func ServerID(id protocol.NodeID) raft.ServerID {
	return consensus.ServerID(id)
}

// StallLimit is an earlier name.
//
// Deprecated: Use [consensus.StallLimit].
func StallLimit(heartbeatTimeout time.Duration) time.Duration {
	return consensus.StallLimit(heartbeatTimeout)
}

// NewTransport is an earlier name.
//
// Deprecated: Use [consensus.NewTransport].
func NewTransport(inner Inner, opts Options) *Transport {
	return consensus.NewTransport(inner, opts)
}
