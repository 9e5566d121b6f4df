package failover

import (
	"errors"
	"fmt"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/protocol"
)

var (
	// ErrNoQuorum means that too few voters can be reached.
	ErrNoQuorum = errors.New("no quorum")
	// ErrOutcomeUnknown means that a request may or may not have taken effect, or may still
	// take effect.
	ErrOutcomeUnknown = errors.New("outcome unknown: the request may or may not take effect")
	// ErrNotLeader is wrapped by every NotLeaderError. The request had no effect.
	ErrNotLeader = errors.New("not the Raft leader")
	// ErrNotPrimary is wrapped by every NotPrimaryError. It is the same value as the
	// guard's ErrNotPrimary, so one errors.Is finds both.
	ErrNotPrimary = fencing.ErrNotPrimary
	// ErrClosed means that the node is shut down or shutting down.
	ErrClosed = errors.New("closed")
	// ErrIncredibleEpoch means that another node sent an epoch that Raft's term cannot have
	// reached.
	ErrIncredibleEpoch = errors.New("incredible epoch")
	// ErrStalled means that a write of this node's log or database does not return.
	ErrStalled = errors.New("disk stalled")
	// ErrStarting is returned by a Database that is starting, for example because it recovers
	// from a crash. It is not a failed database: the node asks again.
	ErrStarting = errors.New("the database is starting")
	// ErrNotSent means that the other node has certainly not handled a message. It is safe to
	// send it again.
	ErrNotSent = errors.New("request not sent")
	// ErrBusy means that another switchover is in progress.
	ErrBusy = errors.New("a switchover is already in progress")
	// ErrNoSuccessor means that a switchover has not begun, because no target answers or is ready.
	ErrNoSuccessor = errors.New("no node to hand over to, so nothing has changed")
)

// NotLeaderError reports that this node is not the Raft leader. It names the leader.
type NotLeaderError struct {
	Leader protocol.NodeID // NoNode if unknown
}

// Error returns the text.
func (e *NotLeaderError) Error() string {
	if e.Leader == protocol.NoNode {
		return ErrNotLeader.Error() + "; no leader is known"
	}
	return fmt.Sprintf("%v; node %d is", ErrNotLeader, e.Leader)
}

// Unwrap returns ErrNotLeader.
func (e *NotLeaderError) Unwrap() error { return ErrNotLeader }

// NotPrimaryError reports that this node is not primary. It names the primary.
type NotPrimaryError struct {
	Primary protocol.NodeID // NoNode if unknown
	Address string          // of its database; empty if unknown
}

// Error returns the text.
func (e *NotPrimaryError) Error() string {
	switch {
	case e.Primary == protocol.NoNode:
		return ErrNotPrimary.Error() + "; no primary is known"
	case e.Address == "":
		return fmt.Sprintf("%v; node %d is", ErrNotPrimary, e.Primary)
	}
	return fmt.Sprintf("%v; node %d at %s is", ErrNotPrimary, e.Primary, e.Address)
}

// Unwrap returns ErrNotPrimary.
func (e *NotPrimaryError) Unwrap() error { return ErrNotPrimary }

// QuorumError reports that too few voters answer. It matches ErrNoQuorum, and also
// ErrOutcomeUnknown if Unknown is set.
type QuorumError struct {
	What      string // the request
	Reachable int    // voters that answer, including this node
	Voters    int
	Needed    int
	Unknown   bool // the request may still take effect
}

// Error returns the text, which includes whether the request can still take effect.
func (e *QuorumError) Error() string {
	outcome := "the request had no effect"
	if e.Unknown {
		outcome = "the request may still take effect when enough nodes are back"
	}
	return fmt.Sprintf("%s: no quorum: %d of %d voters answer, %d are needed; %s",
		e.What, e.Reachable, e.Voters, e.Needed, outcome)
}

// Is reports whether target is ErrNoQuorum, or ErrOutcomeUnknown if Unknown is set.
func (e *QuorumError) Is(target error) bool {
	return target == ErrNoQuorum || e.Unknown && target == ErrOutcomeUnknown
}
