package machine

import (
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// maxFailures is how often an action is tried before leadership is handed on.
	maxFailures = 3
	// maxReturns is how often leadership may return to a node in its cool-down before the
	// node concludes that no other one can be primary. A single return can be chance, or
	// a node that had to learn which log is longer.
	maxReturns = 1
	// After quickPromotions failed promotions, each further one adds BackoffMax to the wait, up to
	// maxFailedPromotions. By default that ends at 30 s.
	quickPromotions     = 8
	maxFailedPromotions = 22
	// From the second brief primacy in a row, each one adds briefBackoffs times BackoffMax to the wait, up to
	// maxBriefBackoffs times. By default the waits are 4 s, 8 s and so on, up to 30 s.
	briefBackoffs    = 2
	maxBriefBackoffs = 15
	// offersPerPassOver is how often a node whose database is starting repeats an offer within Timing.PassOver.
	offersPerPassOver = 4
	// ballotsPerBackoff is how many ballots without a quorum share one length of the wait. After a blackout, voters
	// abstain until their databases have recovered, and a wait that doubled each time could double that outage.
	ballotsPerBackoff = 4
)

// failed handles the failure of the current action.
func (o *Orchestrator) failed(in Failed) {
	o.floor = max(o.floor, in.Floor)
	if in.Floor > o.epoch && o.epoch != 0 && o.phase != offering {
		o.overtaken(in.Floor)
		return
	}
	if o.phase == offering {
		o.emitStep(EventOfferFailed, o.local, in.Reason)
		o.offerFailed(in.Reason)
		return
	}
	o.failures++
	switch o.phase {
	case beginning:
		o.emitStep(EventCommitFailed, o.local, in.Reason)
		o.retry("the leader's first entry was not committed: "+in.Reason, resumeCommitNoop)
	case preparing:
		if in.Starting {
			o.awaitDatabase(in)
			return
		}
		o.emitStep(EventPrepareFailed, o.local, in.Reason)
		o.retry("this node could not store its own promise: "+in.Reason, resumePrepare)
	case forking:
		o.emitStep(EventCommitFailed, o.local, in.Reason)
		o.retry("the promotion was not committed to the timeline history: "+in.Reason, resumeCommitFork)
	case acquiring, promoting:
		o.giveUp(in.Reason)
	}
}

// awaitDatabase asks the database of this node again, because it is starting. That spends no
// epoch and starts no cool-down. If the database of another node answers before, leadership
// goes there. An offer that has failed is soon repeated, because this node is no alternative.
func (o *Orchestrator) awaitDatabase(in Failed) {
	if o.failures == 1 {
		o.emitStep(EventPrepareFailed, o.local, in.Reason)
	}
	const why = "the database of this node is starting"
	if o.failures >= maxFailures && in.Successor != protocol.NoNode && !o.rules.Paused &&
		!o.offeredWithin(in.Successor, o.timing.PassOver/offersPerPassOver) {
		o.failures = 0
		o.offer(in.Successor, why)
		return
	}
	o.failures = min(o.failures, maxFailures)
	o.rest(o.backoff(o.failures), why, plan{do: resumePrepare})
}

// retry repeats the current action after a wait. After maxFailures it hands leadership on,
// because another node may have a better disk.
func (o *Orchestrator) retry(why string, action resumption) {
	if o.failures < maxFailures {
		o.rest(o.backoff(o.failures), why, plan{do: action})
		return
	}
	o.giveUp(why)
}

// giveUp ends a promotion that failed. It closes the guard, demotes the database, hands
// leadership on, and starts a cool-down.
func (o *Orchestrator) giveUp(reason string) {
	o.startCoolDown(reason)
	o.failedPromotions = min(o.failedPromotions+1, maxFailedPromotions)
	if o.epoch != 0 {
		o.withdraw("the promotion failed: " + reason)
		o.emit(Event{Name: EventPromotionFailed, Epoch: o.epoch, Detail: "not promoted: " + reason})
	}
	o.failures = 0
	o.offer(protocol.NoNode, o.whyCoolDown())
}

// databaseFailed gives up leadership. Before the first acknowledgement, that counts as a failed promotion.
func (o *Orchestrator) databaseFailed(reason string) {
	before, early := o.failedPromotions, o.promoteSent && !o.confirmed
	briefs, brief := o.briefPrimacies, o.phase == primary && o.now.Sub(o.primarySince) < o.timing.CoolDown
	o.storageStalled(reason)
	if early {
		o.failedPromotions = min(before+1, maxFailedPromotions)
	}
	if brief {
		o.countBriefPrimacy(briefs)
	}
}

// countBriefPrimacy delays the next promotion of this node after its database has failed soon after the last
// ones. A database may acknowledge its first record, and only then find that its server does not start. The
// delay counts from the failure, so that it does not hold up a later failover.
func (o *Orchestrator) countBriefPrimacy(before int) {
	longest := maxBriefBackoffs * o.timing.BackoffMax
	if o.now.Sub(o.notBefore) > longest {
		before = 0
	}
	o.briefPrimacies = min(before+1, maxBriefBackoffs)
	o.notBefore = o.now.Add(min(time.Duration(before*briefBackoffs)*o.timing.BackoffMax, longest))
	if o.coolDownUntil.Before(o.notBefore) {
		o.coolDownUntil = o.notBefore
	}
}

// promotionBackoff returns the wait before the next promotion. It grows beyond that of other retries, because
// each attempt spends an epoch and adds a fork to the history for good.
func (o *Orchestrator) promotionBackoff() time.Duration {
	return o.backoff(o.failedPromotions) + time.Duration(max(o.failedPromotions-quickPromotions, 0))*o.timing.BackoffMax
}

// deposed notes that Raft has ended a primacy or a promotion of this node. The second time within a cool-down's length
// starts one. A node whose links flap has the longest logs, so it would win every election, and lose the primacy again
// before its replicas follow.
func (o *Orchestrator) deposed() {
	if o.now.Sub(o.lastDeposed) < o.timing.CoolDown && !o.rules.Paused {
		o.startCoolDown("this node keeps losing leadership")
		o.returns-- // it has offered nothing yet, so its next election is no return
	}
	o.lastDeposed = o.now
}

// startCoolDown prefers other nodes to this one for a while, because its promotion has
// failed, its disk stalls, or its links flap.
func (o *Orchestrator) startCoolDown(reason string) {
	o.coolDownUntil, o.returns, o.lastFailure = o.now.Add(o.timing.CoolDown), 0, reason
}

// coolingDown returns why this node hands on a leadership that it has just gained, or "".
// A cool-down ends early if leadership keeps coming back, because then no other node can
// be primary (I6).
func (o *Orchestrator) coolingDown() string {
	if !o.now.Before(o.coolDownUntil) {
		return ""
	}
	if o.returns++; o.returns > maxReturns {
		o.endCoolDown("leadership came back")
		return ""
	}
	return o.whyCoolDown()
}

func (o *Orchestrator) whyCoolDown() string {
	return "other nodes are preferred until " + o.coolDownUntil.Format(time.TimeOnly) + ": " + o.lastFailure
}

func (o *Orchestrator) endCoolDown(reason string) {
	o.emitStep(EventCoolDownEnded, o.local, "no other node can be primary: "+reason)
	o.coolDownUntil = time.Time{}
}
