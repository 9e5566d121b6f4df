package failover

import (
	"context"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Inspector keeps a database out of failovers if it is not the cluster's, or lacks what it has confirmed. It can
// only refuse: the ballot, the floor and the lease hold whatever it answers. Its methods may run concurrently.
type Inspector interface {
	// Position is called in place of Database.Position.
	Position(ctx context.Context) (protocol.Position, error)
	// Candidate returns an error if this node, at a position, must not ask for the ballots of epoch. It may name
	// a node that should be offered leadership.
	Candidate(ctx context.Context, epoch protocol.Epoch, at protocol.Position) (protocol.NodeID, error)
	// Call is called in place of Peers.Call for a ballot request. It returns an error if the voter does not count.
	Call(ctx context.Context, to protocol.NodeID, m protocol.Message) (protocol.Message, error)
	// Fork returns an error if this node must not commit a fork although it has won the ballot.
	Fork(ctx context.Context, f protocol.Fork) error
	// Follow returns an error if the database must not follow a primary yet. It is asked again.
	Follow(ctx context.Context, d Demotion) error
}

// unfit returns the machine's input for a refusal of the Inspector.
func unfit(attempt uint64, refusal error, successor protocol.NodeID) machine.Failed {
	return machine.Failed{Attempt: attempt, Reason: refusal.Error(), Unfit: true, Successor: successor}
}

// isForeign reports whether a database says that its data is not the cluster's.
func isForeign(db Database) bool {
	identifier, is := db.(Identifier)
	return is && identifier.Contents().Foreign != ""
}

// trusting is the Inspector that refuses nothing.
type trusting struct {
	Database
	Peers
}

func (trusting) Candidate(context.Context, protocol.Epoch, protocol.Position) (protocol.NodeID, error) {
	return protocol.NoNode, nil
}

func (trusting) Fork(context.Context, protocol.Fork) error { return nil }

func (trusting) Follow(context.Context, Demotion) error { return nil }
