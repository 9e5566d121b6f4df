package failover

import (
	"context"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/health"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Consensus is what the driver needs from Raft. Package consensus implements it with
// hashicorp/raft. Every method is safe for concurrent use and respects ctx. After an
// error that wraps ErrOutcomeUnknown, the request may still take effect.
type Consensus interface {
	// Leadership returns the channel of leadership changes, always the same one. It carries
	// every change in order: leadership that is lost and regained is two changes. The sender
	// never blocks.
	Leadership() <-chan machine.LeadershipChanged
	// CommitNoop commits an entry of this node and returns the entry's term. This node was
	// the leader of that term, and it has applied everything that was committed before.
	CommitNoop(ctx context.Context) (protocol.Epoch, error)
	// CommitFork commits a fork to the timeline history. The replicated state rejects it
	// unless the entry's term equals the fork's epoch.
	CommitFork(ctx context.Context, f protocol.Fork) error
	// CommitPermit commits an exception to the operators' rules.
	CommitPermit(ctx context.Context, p machine.Permit) error
	// CommitEstablished commits that a write quorum has the timeline of epoch.
	CommitEstablished(ctx context.Context, epoch protocol.Epoch) error
	// Transfer asks Raft to transfer leadership to a voter, or to one of its choice if to is
	// NoNode. It returns nil when this node is no longer the leader.
	Transfer(ctx context.Context, to protocol.NodeID) error
	// NewTerm makes this node, the leader, step down and stand for the next term at once. It
	// returns nil when this node no longer leads in the current term.
	NewTerm(ctx context.Context) error
	// Voters returns the voters of the latest configuration, ascending.
	Voters() []protocol.NodeID
	// CommittedVoters returns the same if that configuration is committed, otherwise nil.
	CommittedVoters() []protocol.NodeID
	// Leader returns the current leader, NoNode if unknown, and Raft's current term.
	Leader() (protocol.NodeID, uint64)
}

// Lease is what the driver needs to know about the messages between Raft's leader and its
// voters. consensus.Transport implements it. Every method is safe for concurrent use and
// does not block.
//
// A voter supports a leader by letting its AppendEntries succeed. The lease of a primary
// rests on the support of a quorum.
type Lease interface {
	// Renew extends the guard, which is open in epoch, by the support known so far. Later
	// support extends it without another call. d is the length D of the lease, as committed
	// with the fork of epoch. 0: there is no lease, and the guard has no deadline.
	Renew(epoch protocol.Epoch, d time.Duration)
	// Bar stops this node from supporting leaders of epochs below epoch. It holds from the
	// moment it returns.
	Bar(epoch protocol.Epoch)
	// Age returns the time since this node last supported a leader of an epoch below epoch,
	// or since it started, and the highest of those epochs, 0 if unknown. Call Bar first.
	Age(epoch protocol.Epoch) (time.Duration, protocol.Epoch)
	// Stalled returns an error that wraps ErrStalled while the disk is stalled.
	Stalled() error
}

// Peers sends messages to other nodes.
type Peers interface {
	// Call sends m and returns the answer. An error that wraps ErrNotSent means that the
	// other node has not handled the message. After any other error it may have.
	Call(ctx context.Context, to protocol.NodeID, m protocol.Message) (protocol.Message, error)
}

// Cluster is what the driver reads from the replicated state. Its methods must not block,
// except for the lock of that state.
type Cluster interface {
	// History returns the committed timeline history.
	History() protocol.History
	// Established returns the last epoch for which CommitEstablished was called; 0: none.
	Established() protocol.Epoch
	// Address returns the address of a node's database, empty if unknown.
	Address(id protocol.NodeID) string
	// Rules returns the operators' rules.
	Rules() machine.Rules
}

// Health reports which nodes are reachable. The driver uses it only as a hint: for how long
// a ballot waits for a voter, and which node is offered leadership first. It never decides
// which node may be primary. Its methods must be safe for concurrent use and fast.
type Health interface {
	// Primary returns the status of the primary. Epoch and LSN may be set although the
	// verdict is health.Unknown.
	Primary() health.PrimaryStatus
	Reachable() []protocol.NodeID
	BestReplica() (protocol.NodeID, bool)
	// Dead returns the nodes that gossip has found dead, ascending.
	Dead() []protocol.NodeID
}

// Readiness reports what keeps a node from serving soon as primary. The driver uses it to order successors and
// to delay or refuse a switchover. It never admits a node that a ballot would reject. Its methods must be safe
// for concurrent use.
type Readiness interface {
	// Obstacle returns what a node has reported lately, "" if it is ready or nothing is known. The node may be
	// this one. Obstacle must not block.
	Obstacle(id protocol.NodeID) string
	// Refresh asks another node for its readiness now.
	Refresh(ctx context.Context, id protocol.NodeID) error
}
