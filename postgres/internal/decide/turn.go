package decide

import (
	"errors"
	"fmt"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Purpose is why somebody asks the primary for the turn. Replicas send these words, which earlier releases know too.
type Purpose string

const (
	Move     Purpose = "stream"   // a replica replaces its stream by a direct one
	Spare    Purpose = "spare"    // it restarts, or returns to the relay
	Insist   Purpose = "leave"    // the same, even if commits have to wait: see ToLeave
	Handover Purpose = "handover" // the primary shuts down, and accepts no stream any more
)

// cheapMove is how much of its last WAL file a replica may have to receive again while commits wait for it.
const cheapMove = 4 << 20

// The refusals of a turn. The first two may end in a moment.
var (
	ErrNotItsTurn = errors.New("another replica has given up its stream, and they take turns")
	ErrNeeded     = errors.New("commits need this replica, because too few others keep up")

	errFar        = fmt.Errorf("%w, and at its distance a move would hold them up", ErrNeeded)
	errNotServing = errors.New("the primary was not ready when this replica last asked")
	errLocked     = errors.New("a lock on a system catalog would keep the next stream from logging in")
	errOutdated   = errors.New("the primary has to restart first")
)

// Absence is the turn of a replica. It lasts until the replica's next WAL sender works.
type Absence struct {
	Node protocol.NodeID
	Next string // the name of that sender; "": the replica has not asked for it, and the last one may still run
}

// TurnState is all that decides who may be without a stream.
type TurnState struct {
	Last     Absence       // zero if there was none, or its time is over
	Serving  bool          // the primary serves the asker's epoch, and no handover has begun
	Locked   bool          // a lock keeps new sessions from logging in
	Outdated bool          // the primary has to restart for another write quorum
	Idle     bool          // no commit has come lately
	Repeated uint64        // the bytes that a new stream would send again
	Distance pace.Distance // without queues, of the node that asks; for a Handover, of the one that has had the turn

	Quorum  protocol.WriteQuorum
	Wanted  protocol.LSN                       // what the primary had flushed when it was asked; 0: unknown
	Flushed func(protocol.NodeID) protocol.LSN // by a node that counts now, or 0
	Works   func(sender string) bool
}

// Turn returns nil if a node may have the turn now. For a Handover, the node is the next primary, or NoNode.
func Turn(o TurnState, node protocol.NodeID, purpose Purpose) error {
	away := o.Last.Node
	if o.Last.Next != "" && o.Works(o.Last.Next) {
		away = protocol.NoNode
	}
	switch {
	case purpose == Handover && away != protocol.NoNode && (away == node || o.durableWithout(away) == 0):
		return ErrNotItsTurn
	case purpose == Handover && away != protocol.NoNode && Far(o.Distance): // the shutdown would wait for its last file
		return ErrNotItsTurn
	case purpose == Handover:
		return nil
	case !o.Serving:
		return errNotServing
	case o.Locked:
		return errLocked
	case away != protocol.NoNode && away != node:
		return ErrNotItsTurn
	case purpose == Spare && o.Outdated:
		return errOutdated
	case purpose == Insist, o.durableWithout(node) >= max(o.Wanted, 1):
		return nil
	case purpose == Move && Far(o.Distance): // even an idle primary may get a commit during the login
		return errFar
	case purpose == Move && (o.Idle || needsAll(o.Quorum) && o.Repeated <= cheapMove):
		return nil
	}
	return ErrNeeded
}

// durableWithout returns how far a quorum has flushed that does not include a node, or 0.
func (o TurnState) durableWithout(node protocol.NodeID) protocol.LSN {
	return o.Quorum.Durable(func(id protocol.NodeID) protocol.LSN {
		if id == node {
			return 0
		}
		return o.Flushed(id)
	})
}

// needsAll reports whether each commit needs every replica, so that none can ever be spared.
func needsAll(q protocol.WriteQuorum) bool { return q.Copies >= len(q.Nodes) }

// ToLeave returns the purpose of a replica that wants to restart, or to return to the relay.
func ToLeave(q protocol.WriteQuorum) Purpose {
	if needsAll(q) {
		return Insist
	}
	return Spare
}
