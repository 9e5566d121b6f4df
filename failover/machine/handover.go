package machine

import (
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// offer hands leadership to another node, or to the best one if to is NoNode. It first
// closes the guard for good in this epoch, open or not: the request may reach the other
// node late, whatever Raft reports about it.
func (o *Orchestrator) offer(to protocol.NodeID, why string) {
	if o.epoch != 0 {
		o.closeGuard(o.epoch+1, why)
	}
	if to != protocol.NoNode {
		o.memory.Note(o.now, to, succession.Offer)
	}
	o.phase, o.blocked = offering, why
	o.act(OfferLeadership{Attempt: o.start(), To: to})
}

// offerFailed continues when no other node took over leadership.
//
// A node that may be primary forces a new term for itself. A node in its cool-down does
// so after a second offer, because nobody else can be primary (I6). A node that a rule
// excludes looks at the rules again, and one that shuts down repeats its offer.
func (o *Orchestrator) offerFailed(reason string) {
	o.failures++
	excluded, _ := o.ineligible(nil)
	coolingDown := o.now.Before(o.coolDownUntil)
	switch {
	case o.shuttingDown || excluded != "" || coolingDown && o.failures <= maxReturns:
		if o.failures == 1 {
			o.emit(Event{Name: EventNoEligiblePrimary, Epoch: o.epoch, Detail: "no node to hand over to: " + reason})
		}
		next := plan{do: resumeCommitNoop}
		if o.shuttingDown || coolingDown {
			next = plan{do: resumeOffer, why: o.blocked}
		}
		o.rest(o.backoff(o.failures), o.blocked, next)
	case coolingDown:
		o.endCoolDown(reason)
		why := fmt.Sprintf("trying again: %s; the last promotion failed: %s", reason, o.lastFailure)
		o.rest(o.promotionBackoff(), why, plan{do: resumeNewTerm})
	case o.failures > 1:
		o.rest(o.backoff(o.failures), "trying again: "+reason, plan{do: resumeNewTerm})
	default:
		o.newTerm()
	}
}

// offerAgain offers leadership to a node that was passed over, because it did not take
// over before. Without its grant there is no quorum, and it will not grant, so the
// local node cannot win (I6).
func (o *Orchestrator) offerAgain(to protocol.NodeID, why string) {
	if offers, _ := o.memory.Offers(o.now, to); offers > 1 {
		o.rest(o.backoff(offers-1), why, plan{resumeOffer, to, why})
		return
	}
	o.offer(to, why)
}

// offeredWithin reports whether a node was offered leadership less than d ago, and has not become primary.
func (o *Orchestrator) offeredWithin(id protocol.NodeID, d time.Duration) bool {
	_, last := o.memory.Offers(o.now, id)
	return o.now.Sub(last) < d
}

// newTerm makes this node stand again, in a term above this spent one.
func (o *Orchestrator) newTerm() {
	if o.epoch != 0 {
		o.closeGuard(o.epoch+1, "this node stands for election again")
	}
	o.phase, o.blocked = offering, "standing for election in the next term"
	o.emitStep(EventNewTermAsked, o.local, "this node stands for election in the next term")
	o.act(NewTerm{Attempt: o.start()})
}
