package machine

import (
	"cmp"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// The names of the events in the decision journal. Programs may rely on them.
//
// The first group accounts for the time of a failover. The account starts when the
// previous leader was last heard from. Every event ends one step and contains its
// duration, so the steps of a failover add up to its total time.
const (
	EventLeaderSilent = "LeaderSilent" // the previous leader was silent for the whole timeout
	// instead of LeaderSilent and PreVoteWon: the leader handed over, or a new term was forced
	EventAskedToStand      = "AskedToStand"
	EventRaftElectionLost  = "RaftElectionLost"  // one or more elections gave no leader, and this node stands again
	EventPreVoteWon        = "PreVoteWon"        // a quorum would vote for this node
	EventLeadershipGained  = "LeadershipGained"  // Raft elected this node
	EventEpochBegun        = "EpochBegun"        // this leader's first entry is committed
	EventFloorDurable      = "FloorDurable"      // this node's own promise is on disk
	EventBallotOpened      = "BallotOpened"      // the database is fenced and its position is read
	EventBallotAnswered    = "BallotAnswered"    // one voter granted or refused
	EventBallotUnanswered  = "BallotUnanswered"  // one voter did not answer
	EventBallotWon         = "BallotWon"         // a quorum granted, and the others answered or timed out
	EventLeaseAwaited      = "LeaseAwaited"      // the previous primary may still hold a lease
	EventLeaseOver         = "LeaseOver"         // that lease has expired
	EventForkCommitted     = "ForkCommitted"     // the promotion is in the timeline history
	EventElectionWon       = "ElectionWon"       // the fencing token is on disk and the guard is open
	EventPromotionComplete = "PromotionComplete" // the database is primary
	EventAcknowledging     = "Acknowledging"     // its first record is on enough nodes to be acknowledged
)

// Events that end a primacy, or keep a node from it.
const (
	EventPrimaryLost        = "PrimaryLost"        // the primary lost its right to be primary, or is unreachable
	EventPrimaryBack        = "PrimaryBack"        // it is reachable again
	EventNodeLost           = "NodeLost"           // a node has died, has left, or is unreachable
	EventNodeBack           = "NodeBack"           // it answers again
	EventLeadershipLost     = "LeadershipLost"     // Raft has deposed this node
	EventElectionLost       = "ElectionLost"       // a voter has a better position, or a higher epoch
	EventElectionFailed     = "ElectionFailed"     // no quorum answered in time
	EventPromotionFailed    = "PromotionFailed"    // a promotion was given up, and the epoch with it
	EventNoEligiblePrimary  = "NoEligiblePrimary"  // no node can be primary for now
	EventNewPrimaryDetected = "NewPrimaryDetected" // another node is primary; this node's database follows it
	EventStaleEpochDetected = "StaleEpochDetected" // a higher epoch has begun than the one this node leads in
	EventSwitchoverStarted  = "SwitchoverStarted"
	EventSwitchoverFailed   = "SwitchoverFailed"
	EventDrainTimedOut      = "DrainTimedOut" // sessions end although a proxy or a transaction has not finished
	EventCommitFailed       = "CommitFailed"
	EventPrepareFailed      = "PrepareFailed"
	EventOfferFailed        = "OfferFailed" // no other node took over leadership
	EventNewTermAsked       = "NewTermAsked"
	EventTooFarBehind       = "TooFarBehind" // this node lags more than max_failover_lag
	EventCoolDownEnded      = "CoolDownEnded"
)

// Events that follow from the decisions of operators, or from other rules.
const (
	EventFailoverPaused    = "FailoverPaused"
	EventFailoverResumed   = "FailoverResumed"
	EventFailoverPermitted = "FailoverPermitted"
	EventLagPermitted      = "LagPermitted"
	EventMaintenanceBegun  = "MaintenanceBegun"
	EventMaintenanceEnded  = "MaintenanceEnded"
	EventWriteSetChanged   = "WriteSetChanged" // see WriteSet
	EventStoodAside        = "StoodAside"      // this node must not be primary, and offers leadership to another
	EventTimingChanged     = "TimingChanged"   // this node uses other timeouts
	EventDemotionHeld      = "DemotionHeld"    // the database keeps its role while failover is paused
)

// Messages of AionDB's own Raft, which are only noted.
const (
	EventAppendEntriesReceived         = "AppendEntriesReceived"
	EventAppendEntriesResponseReceived = "AppendEntriesResponseReceived"
)

// account holds the start and the last event of a failover.
type account struct{ began, lastEvent time.Time }

// startAccount starts the account of a failover at the given time, or now if that is
// zero. If an account is open it only moves its start back.
func (o *Orchestrator) startAccount(at time.Time) {
	if at.IsZero() || at.After(o.now) {
		at = o.now
	}
	if o.account.began.IsZero() || at.Before(o.account.began) {
		o.account = account{at, at}
	}
}

// emit adds an event to the output. A zero e.At means now. Within a failover, times
// never run backwards: of two steps that overlapped, the second starts when the first
// ends.
func (o *Orchestrator) emit(e Event) {
	if e.At.IsZero() || e.At.After(o.now) {
		e.At = o.now
	}
	if a := &o.account; !a.began.IsZero() {
		if e.At.Before(a.lastEvent) {
			e.At = a.lastEvent
		}
		e.Since, e.Step = e.At.Sub(a.began), e.At.Sub(a.lastEvent)
		a.lastEvent = e.At
	}
	o.act(e)
}

// emitStep adds a minor event of the current epoch.
func (o *Orchestrator) emitStep(name string, node protocol.NodeID, detail string) {
	o.emit(Event{Name: name, Epoch: o.epoch, Node: node, Detail: detail, Minor: true})
}

// emitCampaign reports the steps of the election that this node has won.
func (o *Orchestrator) emitCampaign(c Campaign) {
	preVote, vote := c.AskedPreVote, c.AskedVote
	if c.Lost > 0 {
		preVote, vote = c.FirstPreVote, c.FirstVote
	}
	switch {
	case !preVote.IsZero():
		detail := "the leader was silent for the whole timeout"
		if !c.LastContact.IsZero() {
			silence := max(0, preVote.Sub(c.LastContact)) // its last message may still have been in progress
			detail = fmt.Sprintf("no message from the leader for %v", rounded(silence))
		}
		o.emit(Event{Name: EventLeaderSilent, Node: o.followed.Node, Detail: detail, Minor: true, At: preVote})
	case !vote.IsZero():
		o.emit(Event{Name: EventAskedToStand, Node: o.local, Minor: true, At: vote,
			Detail: "the leader handed over, or this node forced a new term"})
	}
	if c.Lost > 0 {
		detail := "this node lost an election of Raft, and stands again"
		if c.Lost > 1 {
			detail = fmt.Sprintf("this node lost %d elections of Raft, and stands again", c.Lost)
		}
		o.emit(Event{Name: EventRaftElectionLost, Node: o.local, Detail: detail,
			At: cmp.Or(c.AskedPreVote, c.AskedVote)})
	}
	if !c.AskedPreVote.IsZero() && !c.AskedVote.IsZero() {
		o.emit(Event{Name: EventPreVoteWon, Node: o.local, Minor: true, At: c.AskedVote,
			Detail: "a quorum would vote for this node"})
	}
}

// acknowledging notes that quorum has everything up to the first record of epoch, and
// closes the account of the failover that made this node primary.
func (o *Orchestrator) acknowledging(epoch protocol.Epoch) {
	if epoch == o.epoch && (o.phase == promoting || o.phase == primary) {
		o.confirmed = true
	}
	if o.phase != primary || epoch != o.epoch || o.promotion.began.IsZero() {
		return
	}
	current := o.account
	o.account = o.promotion
	o.emitStep(EventAcknowledging, o.local, "writes are acknowledged: the first one is on enough nodes")
	o.account, o.promotion = current, account{}
}

// rounded rounds a time for people.
func rounded(d time.Duration) time.Duration { return d.Round(100 * time.Microsecond) }
