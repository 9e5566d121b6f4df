package machine

import (
	"time"

	"github.com/aiondb/aiondb-ha/health"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Input is something that happened. Step takes one at a time.
//
// An input that answers an action carries the Attempt of that action. The machine
// ignores it unless it waits for exactly that attempt.
type Input interface{ input() }

// The inputs.
type (
	// LeadershipChanged reports that this node became Raft's leader, or is no longer the
	// leader. Every change must be reported, in order.
	LeadershipChanged struct {
		Leading bool
		// Term is Raft's term at about the time of the change. It is only for the
		// journal; the epoch comes from EpochBegun.
		Term     uint64
		Campaign Campaign // if Leading
		// Planned means that this node has caused the end of its last leadership, which then says nothing of its links.
		Planned bool
	}
	// EpochBegun answers CommitNoop: the entry is committed, and its term is the epoch.
	EpochBegun struct {
		Attempt uint64
		Epoch   protocol.Epoch
		// Rules and Previous were read after that commit, so they are up to date.
		Rules     Rules
		Previous  Primary           // the last primary before Epoch, by the timeline history
		Reachable []protocol.NodeID // as reported by the health monitor
	}
	// Prepared answers Prepare. The node's promise is durable and its database is
	// fenced. Everything below was read after that.
	Prepared struct {
		Attempt   uint64
		Durable   time.Time // when the promise became durable; zero if unknown
		Position  protocol.Position
		Voters    []protocol.NodeID // of the latest configuration
		Reachable []protocol.NodeID // as reported by the health monitor
		Address   string            // of this node's database

		// Age is the time since this node last supported Previous or an earlier leader, by its
		// own clock.
		Age time.Duration
		// Previous is the last primary before Epoch, by the timeline history. Only its
		// lease can still run, because it waited for all earlier ones. NoNode: there
		// was no primary yet.
		Previous protocol.NodeID
		// Lease is the length of the lease of Previous, as committed with its fork. This
		// node's own may have another length.
		Lease time.Duration

		// Lag is the number of LSNs by which this node is behind the last known
		// position of a primary. MaxLag is the highest allowed lag; 0: no limit.
		Lag, MaxLag uint64
		// Successor is a node that is known to lag less, NoNode if there is none.
		Successor protocol.NodeID

		// Obstacle is why this node could not serve soon, "" if it could. Sooner is a node that
		// could, and that would probably win a ballot; NoNode if there is none.
		Obstacle string
		Sooner   protocol.NodeID
		// Unready holds the voters that could not serve soon. One that is ahead gets leadership
		// only if there is no quorum without it.
		Unready []protocol.NodeID
		// Unelectable holds the voters that Raft could not elect. No epoch is spent on an offer to them.
		Unelectable []protocol.NodeID
	}
	// BallotAnswered reports a voter's answer to SendBallots.
	BallotAnswered struct {
		Round  uint64
		Answer protocol.BallotAnswer
	}
	// BallotUnanswered reports that a voter will not answer.
	BallotUnanswered struct {
		Round  uint64
		Node   protocol.NodeID
		Reason string // names the node
	}
	// ForkCommitted answers CommitFork.
	ForkCommitted struct{ Attempt uint64 }
	// TokenAcquired answers AcquireToken: the token is durable and the guard is open.
	TokenAcquired struct{ Attempt uint64 }
	// DatabasePromoted answers Promote.
	DatabasePromoted struct{ Attempt uint64 }
	// Acknowledging reports that the database has replicated its first record of Epoch
	// to enough nodes to acknowledge it.
	Acknowledging struct{ Epoch protocol.Epoch }
	// VotersCommitted reports the voters that Raft has committed. It is repeated while this
	// node is primary.
	VotersCommitted struct{ Voters []protocol.NodeID }
	// LeadershipOffered answers OfferLeadership and NewTerm: Raft has accepted the
	// request. LeadershipChanged is still to come.
	LeadershipOffered struct{ Attempt uint64 }
	// Failed answers any action that has an Attempt.
	Failed struct {
		Attempt uint64
		Reason  string
		Floor   protocol.Epoch // the higher epoch that caused the failure; 0 if none did
		// Starting means that Prepare failed because the database is starting. Successor is
		// a node whose database answers, NoNode if there is none.
		Starting  bool
		Successor protocol.NodeID
		// Unfit means that Prepare or CommitFork was refused because of the data that the nodes hold. Successor
		// is a node that may be promoted then.
		Unfit bool
	}

	// EpochSeen reports that another node has begun Epoch. This node has promised itself
	// to Epoch in a ballot, or a message mentioned it. The guard is already closed
	// below Epoch.
	EpochSeen struct {
		Epoch protocol.Epoch
		Node  protocol.NodeID
	}
	// PrimaryKnown reports the newest fork in the timeline history. It is repeated when
	// the address of the primary changes.
	PrimaryKnown struct{ Primary }
	// PrimaryHealth reports whether the primary that this node follows is reachable.
	PrimaryHealth struct {
		Kind health.Verdict
		Node protocol.NodeID

		Established bool // a quorum has its timeline, so its promotion has succeeded
	}
	// HandOver asks the primary of Epoch to hand over to another node. Its guard is
	// already closed.
	HandOver struct {
		Epoch protocol.Epoch
		To    protocol.NodeID
	}
	// RulesChanged reports the operators' rules, as far as this node has applied them.
	RulesChanged struct{ Rules Rules }
	// TimingChanged replaces the times. What is waiting keeps its deadline.
	TimingChanged struct{ Timing Timing }
	// StorageStalled reports that a write of the Raft log or of the database has not
	// returned for too long.
	StorageStalled struct{ Reason string }
	// DatabaseFailed reports that the database of this primary, or the one that is being
	// promoted, has stopped working in Epoch. The guard is already closed.
	DatabaseFailed struct {
		Epoch  protocol.Epoch
		Reason string
	}
	// ShuttingDown reports that this node stops. It does not become primary again.
	ShuttingDown struct{}
	// MessageReceived reports a message that is only noted in the journal.
	MessageReceived struct {
		From    protocol.NodeID
		Message protocol.Message
	}
	// Tick lets time pass. It is due at Output.Wake.
	Tick struct{}
)

// Primary identifies a primary and where to find it.
type Primary struct {
	Node    protocol.NodeID // NoNode: unknown, or none
	Epoch   protocol.Epoch
	Address string // of its database; empty if unknown
}

// Campaign holds the times of an election, taken by its winner on its own clock. A
// time is zero if it is unknown or if the election went without that step.
type Campaign struct {
	LastContact  time.Time // with the previous leader
	AskedPreVote time.Time // the previous leader had been silent for too long
	AskedVote    time.Time // a quorum had granted the pre-vote

	// Lost is the number of earlier elections in which this node has stood since the last leader. FirstPreVote and
	// FirstVote are the two times of the first of those.
	Lost                    int
	FirstPreVote, FirstVote time.Time
}

func (LeadershipChanged) input() {}
func (EpochBegun) input()        {}
func (Prepared) input()          {}
func (BallotAnswered) input()    {}
func (BallotUnanswered) input()  {}
func (ForkCommitted) input()     {}
func (TokenAcquired) input()     {}
func (DatabasePromoted) input()  {}
func (Acknowledging) input()     {}
func (VotersCommitted) input()   {}
func (LeadershipOffered) input() {}
func (Failed) input()            {}
func (EpochSeen) input()         {}
func (PrimaryKnown) input()      {}
func (PrimaryHealth) input()     {}
func (HandOver) input()          {}
func (RulesChanged) input()      {}
func (TimingChanged) input()     {}
func (StorageStalled) input()    {}
func (DatabaseFailed) input()    {}
func (ShuttingDown) input()      {}
func (MessageReceived) input()   {}
func (Tick) input()              {}

// attempt returns the number of the action that an input answers, 0 for other inputs.
func attempt(in Input) uint64 {
	switch in := in.(type) {
	case EpochBegun:
		return in.Attempt
	case Prepared:
		return in.Attempt
	case ForkCommitted:
		return in.Attempt
	case TokenAcquired:
		return in.Attempt
	case DatabasePromoted:
		return in.Attempt
	case LeadershipOffered:
		return in.Attempt
	case Failed:
		return in.Attempt
	}
	return 0
}
