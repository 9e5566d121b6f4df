package machine

import (
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/election"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// phase is what a node is doing. It is finer than State.
type phase uint8

const (
	following     phase = iota // this node is not Raft's leader
	beginning                  // CommitNoop is running
	preparing                  // Prepare is running
	balloting                  // a ballot is open
	awaitingLease              // the ballot is won, and an earlier lease may still run
	forking                    // CommitFork is running
	acquiring                  // AcquireToken is running
	promoting                  // Promote is running
	primary                    // this node is primary
	offering                   // OfferLeadership or NewTerm is running
	resting                    // nothing is running; next is due at until
)

// Orchestrator is the state machine of one node. The package comment has its phases.
// It is not safe for concurrent use.
type Orchestrator struct {
	local  protocol.NodeID
	timing Timing

	// The current Step.
	now     time.Time
	actions []Action

	// State that is independent of leadership.
	floor        protocol.Epoch // highest epoch promised or seen
	spent        protocol.Epoch // the guard is closed for good in every epoch up to this one
	shuttingDown bool
	rules        Rules // as last reported

	memory *succession.Memory // which other nodes have failed

	// Records of failures. All of them except the cool-down are cleared when there is a
	// primary.
	coolDownUntil    time.Time // other nodes are preferred until then
	returns          int       // how often leadership came back during the cool-down
	failedPromotions int       // in a row, until one has certainly succeeded on any node
	lastFailure      string
	timesIneligible  int // how often a rule has kept this node from becoming primary

	// Primacies of this node whose database has failed within a cool-down's time of the promotion.
	primarySince   time.Time // the last promotion
	briefPrimacies int       // in a row
	notBefore      time.Time // the earliest time for the next promotion

	lastDeposed time.Time // when Raft has last ended a primacy or a promotion of this node

	// The primary that the database follows.
	followed      Primary
	followedAlive bool // it has been reachable since it is followed
	followedLost  bool // it is unreachable now

	// The current leadership.
	phase         phase
	epoch         protocol.Epoch // 0: not known yet
	lastAttempt   uint64         // number of the last action
	awaited       uint64         // number of the action whose answer is awaited; 0: none
	previous      Primary        // the last primary before epoch; NoNode: there was none
	prepared      Prepared
	round         uint64
	ballot        *election.Ballot
	failedBallots int               // in a row
	granted       []protocol.NodeID // the quorum that won the ballot
	leaseWait     fencing.LeaseWait // when voters last supported earlier leaders
	released      bool              // the previous primary has promised itself to epoch, so it holds no lease
	promoteSent   bool              // Promote was sent, and no Demote since
	quorum        protocol.WriteQuorum
	confirmed     bool      // the database has acknowledged by quorum in this epoch
	demotionHeld  bool      // Demote is due, but failover is paused
	failures      int       // of the current action, in a row
	until         time.Time // the end of awaitingLease or resting
	next          plan
	blocked       string // why there is no primary yet

	account   account // of the current failover; zero: there is none
	promotion account // of the failover that made this node primary
}

// New returns the machine of a node that has just started. floor is the epoch on its
// disk: the node is no longer primary of any epoch up to floor, including its own.
func New(local protocol.NodeID, floor protocol.Epoch, timing Timing) *Orchestrator {
	return &Orchestrator{local: local, floor: floor, spent: floor, timing: timing.WithDefaults(),
		memory: new(succession.Memory), blocked: "no primary is known yet"}
}

// RememberIn makes the machine share the memory of the driver's planner, in place of one of its own. Other callers
// have no use for it.
func (o *Orchestrator) RememberIn(memory *succession.Memory) { o.memory = memory }

// Step processes one input and returns the resulting actions. now must never decrease.
func (o *Orchestrator) Step(now time.Time, in Input) Output {
	o.now, o.actions = now, nil
	switch in := in.(type) {
	case LeadershipChanged:
		if o.phase != following { // even if the end of the last leadership was not reported
			o.loseLeadership(in.Planned)
		}
		if in.Leading {
			o.gainLeadership(in)
		}
	case EpochSeen:
		o.epochSeen(in)
	case PrimaryKnown:
		o.primaryKnown(in.Primary)
	case PrimaryHealth:
		o.primaryHealth(in)
	case Acknowledging:
		o.acknowledging(in.Epoch)
	case VotersCommitted:
		o.votersCommitted(in.Voters)
	case HandOver:
		if o.phase == primary && in.Epoch == o.epoch {
			why := fmt.Sprintf("handing over to node %d", in.To)
			o.withdraw(why)
			o.offer(in.To, why)
		}
	case RulesChanged:
		o.rulesChanged(in.Rules)
	case TimingChanged:
		o.timing = in.Timing.WithDefaults()
	case StorageStalled:
		o.storageStalled(in.Reason)
	case DatabaseFailed:
		if o.phase != following && in.Epoch == o.epoch {
			o.databaseFailed(in.Reason)
		}
	case ShuttingDown:
		o.shutDown()
	case MessageReceived:
		o.messageReceived(in)
	case Tick:
		o.tick()
	case BallotAnswered:
		o.ballotAnswered(in.Answer)
	case BallotUnanswered:
		o.ballotUnanswered(in)
	default:
		o.answered(in)
	}
	return Output{Actions: o.actions, Wake: o.wake()}
}

// answered handles the answer to an action. It ignores answers that are late or
// repeated (I7).
func (o *Orchestrator) answered(in Input) {
	if number := attempt(in); number == 0 || number != o.awaited {
		return
	}
	o.awaited = 0
	if failed, is := in.(Failed); is && failed.Unfit {
		o.unfit(failed)
		return
	} else if is {
		o.failed(failed)
		return
	}
	o.failures = 0
	switch in := in.(type) {
	case EpochBegun:
		o.epochBegun(in)
	case Prepared:
		o.openBallot(in)
	case ForkCommitted:
		o.acquireToken()
	case TokenAcquired:
		o.promoteDatabase()
	case DatabasePromoted:
		o.promoted()
	case LeadershipOffered:
		o.rest(o.timing.StepDownTimeout, "waiting for another node to take over leadership", plan{do: resumeOfferFailed})
	}
}

func (o *Orchestrator) tick() {
	switch {
	case o.phase == balloting:
		o.ballot.Tick(o.now)
		o.judgeBallot()
	case o.phase == awaitingLease:
		o.awaitLease()
	case o.phase == resting && o.next.do != resumeNothing && !o.now.Before(o.until):
		next := o.next
		o.next = plan{}
		o.resume(next)
	}
}

// wake returns when the next Tick is due.
func (o *Orchestrator) wake() time.Time {
	switch {
	case o.phase == balloting:
		return o.ballot.Deadline()
	case o.phase == awaitingLease, o.phase == resting && o.next.do != resumeNothing:
		return o.until
	}
	return time.Time{}
}

// rest waits for d, then continues with next.
func (o *Orchestrator) rest(d time.Duration, why string, next plan) {
	o.phase, o.blocked, o.until, o.next, o.awaited = resting, why, o.now.Add(d), next, 0
}

// backoff returns the n-th wait, starting at 1. It doubles up to a limit. It needs no
// randomness, because a term has only one leader.
func (o *Orchestrator) backoff(n int) time.Duration {
	d := o.timing.BackoffMin
	for ; n > 1 && d < o.timing.BackoffMax; n-- {
		d *= 2
	}
	return min(d, o.timing.BackoffMax)
}

// start returns the number of a new action. From now on, the machine waits for its answer.
func (o *Orchestrator) start() uint64 {
	o.lastAttempt++
	o.awaited = o.lastAttempt
	return o.lastAttempt
}

func (o *Orchestrator) act(a Action) { o.actions = append(o.actions, a) }

// closeGuard closes the guard for good in every epoch below the given one.
func (o *Orchestrator) closeGuard(below protocol.Epoch, cause string) {
	if below-1 <= o.spent {
		return
	}
	o.spent = below - 1
	o.act(CloseGuard{Below: below, Cause: cause})
}

// demote makes the database follow p, or nobody yet.
func (o *Orchestrator) demote(p Primary) {
	o.followed, o.promoteSent, o.demotionHeld = p, false, false
	o.act(Demote{Epoch: p.Epoch, Primary: p.Node, Address: p.Address})
}
