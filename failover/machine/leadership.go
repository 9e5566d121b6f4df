package machine

import (
	"fmt"
	"math"
	"time"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/protocol"
)

// lastEpoch is above every epoch that occurs.
const lastEpoch protocol.Epoch = math.MaxUint64

func (o *Orchestrator) gainLeadership(in LeadershipChanged) {
	o.startAccount(in.Campaign.LastContact)
	o.epoch, o.failures, o.failedBallots = 0, 0, 0
	o.leaseWait, o.released = fencing.LeaseWait{}, false
	o.phase = beginning
	o.emitCampaign(in.Campaign)
	if o.followed.Node != protocol.NoNode && !o.followedLost {
		o.followedLost = true
		o.emit(Event{Name: EventPrimaryLost, Epoch: o.followed.Epoch, Node: o.followed.Node,
			Detail: fmt.Sprintf("Raft elected this node in place of node %d", o.followed.Node)})
	}
	o.emit(Event{Name: EventLeadershipGained, Detail: fmt.Sprintf("Raft elected this node in term %d", in.Term)})
	if o.shuttingDown {
		o.offer(protocol.NoNode, whyShuttingDown)
		return
	}
	if why := o.coolingDown(); why != "" {
		o.emit(Event{Name: EventNoEligiblePrimary, Detail: "not promoted: " + why})
		o.offer(protocol.NoNode, why)
		return
	}
	wait := o.notBefore.Sub(o.now)
	if o.failedPromotions > 0 {
		wait = max(wait, o.promotionBackoff())
	}
	if wait > 0 {
		o.rest(wait, "trying again shortly; the last promotion failed: "+o.lastFailure, plan{do: resumeCommitNoop})
		return
	}
	o.commitNoop()
}

func (o *Orchestrator) loseLeadership(planned bool) {
	wasPrimary, epoch := o.phase == primary, o.epoch
	if epoch != 0 {
		o.closeGuard(epoch+1, "this node lost leadership") // before anything else
	}
	if !planned && (wasPrimary || o.phase == promoting) {
		o.deposed()
	}
	o.phase, o.awaited, o.ballot, o.next, o.until = following, 0, nil, plan{}, time.Time{}
	o.blocked = whyNoLeader
	o.emit(Event{Name: EventLeadershipLost, Epoch: epoch, Detail: "this node is no longer Raft's leader"})
	if wasPrimary {
		o.primacyLost(epoch, "it lost leadership")
	}
	// Its own promise may have cut the database off from the primary it followed.
	cutOff := o.followed.Node != protocol.NoNode && o.followed.Epoch < o.floor
	if !o.holdDemotion() && (o.promoteSent || cutOff) {
		o.demote(Primary{Epoch: max(o.floor, epoch)})
	}
	o.epoch = 0
	if o.state() == MonitoringPrimary {
		o.account = account{} // there is a primary, so this was no failover
	}
}

const (
	whyNoLeader     = "waiting for Raft to elect a leader"
	whyShuttingDown = "this node is shutting down"
)

// primacyLost reports the end of this node's primacy, and starts the account of the
// failover that follows.
func (o *Orchestrator) primacyLost(epoch protocol.Epoch, why string) {
	o.account, o.failedPromotions, o.briefPrimacies = account{o.now, o.now}, 0, 0
	o.emit(Event{Name: EventPrimaryLost, Epoch: epoch, Node: o.local, Detail: "this node is no longer primary: " + why})
}

// withdraw ends the primacy or the promotion of this epoch for good. It closes the guard
// before it demotes the database.
func (o *Orchestrator) withdraw(cause string) {
	wasPrimary := o.phase == primary
	o.closeGuard(o.epoch+1, cause)
	o.awaited, o.ballot = 0, nil
	o.phase = resting
	if wasPrimary {
		o.primacyLost(o.epoch, cause)
	}
	if o.promoteSent {
		o.demote(Primary{Epoch: max(o.floor, o.epoch)})
	}
}

func (o *Orchestrator) epochSeen(in EpochSeen) {
	if in.Node == o.local || in.Epoch == 0 {
		return
	}
	o.floor = max(o.floor, in.Epoch)
	o.memory.Stood(o.now, in.Node)
	if o.phase != following {
		// If the epoch of this leadership is not known yet, epochBegun compares it with the
		// floor.
		if o.epoch != 0 && in.Epoch > o.epoch {
			o.overtaken(in.Epoch)
		}
		return
	}
	// The fence cuts the database off from the primary it follows. There is nobody to
	// follow until the history contains the new epoch.
	if o.followed.Epoch < in.Epoch {
		o.blocked = fmt.Sprintf("node %d asks for ballots of epoch %d", in.Node, in.Epoch)
		if in.Node == protocol.NoNode {
			o.blocked = fmt.Sprintf("a recovery has begun epoch %d; %s", in.Epoch, whyNoLeader)
		}
		if o.followed.Node != protocol.NoNode || o.demotionHeld {
			o.demote(Primary{Epoch: in.Epoch})
		}
	}
}

// overtaken gives up this epoch because a higher one has begun. Raft elected the leader
// of that epoch in a term of the same number, so Raft deposes this node as soon as the
// two can talk. Waiting for that does not disturb the new leader.
//
// It may never happen: Raft's state can be lost, or restored from a backup, while the
// floors remain. The machine then forces new terms until Raft's term is above every floor.
func (o *Orchestrator) overtaken(current protocol.Epoch) {
	if o.epoch <= o.spent && o.awaited == 0 && o.phase == resting {
		return // known already
	}
	stale := o.epoch
	if o.phase != offering {
		o.withdraw(fmt.Sprintf("epoch %d has begun", current))
	}
	o.emit(Event{Name: EventStaleEpochDetected, Epoch: current, Node: o.local,
		Detail: fmt.Sprintf("epoch %d of this node is over: epoch %d has begun", stale, current)})
	why := fmt.Sprintf("epoch %d is over, epoch %d has begun; waiting for its leader", stale, current)
	o.rest(o.timing.StepDownTimeout, why, plan{do: resumeNewTerm})
}

// storageStalled gives up leadership, because this node cannot store entries, or its
// database has failed. Raft itself would keep it, since heartbeats need neither.
func (o *Orchestrator) storageStalled(reason string) {
	o.startCoolDown(reason)
	if o.phase == following || o.phase == offering || o.epoch != 0 && o.epoch <= o.spent {
		return
	}
	o.withdraw(reason)
	o.offer(protocol.NoNode, reason)
}

func (o *Orchestrator) shutDown() {
	if o.shuttingDown {
		return
	}
	o.shuttingDown = true
	o.closeGuard(lastEpoch, whyShuttingDown)
	if o.phase != following && o.phase != offering {
		o.withdraw(whyShuttingDown)
		o.offer(protocol.NoNode, whyShuttingDown)
	}
}

func (o *Orchestrator) messageReceived(in MessageReceived) {
	e := Event{Node: in.From}
	switch m := in.Message.(type) {
	case protocol.AppendEntries:
		e.Name, e.Detail = EventAppendEntriesReceived, fmt.Sprintf("%d bytes", len(m.Payload))
	case protocol.AppendEntriesResponse:
		e.Name, e.Detail = EventAppendEntriesResponseReceived, fmt.Sprintf("%d bytes", len(m.Payload))
	default:
		return
	}
	o.emit(e)
}
