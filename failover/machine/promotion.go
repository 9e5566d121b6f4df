package machine

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/position"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The steps of a promotion that succeeds, in order, except for the ballot. See ballot.go.

func (o *Orchestrator) commitNoop() {
	o.phase, o.blocked = beginning, "waiting for a quorum to commit the leader's first entry"
	o.act(CommitNoop{Attempt: o.start()})
}

func (o *Orchestrator) epochBegun(in EpochBegun) {
	epoch, again := in.Epoch, o.epoch == in.Epoch
	if o.epoch, o.previous = epoch, in.Previous; !again {
		o.emitStep(EventEpochBegun, o.local, fmt.Sprintf("a quorum committed the first entry of epoch %d", epoch))
	}
	o.rulesChanged(in.Rules)
	why, to := o.ineligible(in.Reachable)
	switch {
	case epoch < o.floor:
		o.overtaken(o.floor)
	case why != "":
		o.notEligible(why, to, in.Reachable)
	case epoch <= o.spent:
		// Leadership was lost and regained so quickly that the first report arrived after
		// the second term had begun. It closed the guard in the new epoch.
		o.newTerm()
	default:
		o.prepare()
	}
}

func (o *Orchestrator) prepare() {
	o.phase, o.blocked = preparing, "storing this node's own promise"
	if o.demotionHeld {
		o.demote(Primary{Epoch: o.epoch})
	}
	o.act(Prepare{Attempt: o.start(), Epoch: o.epoch})
}

// awaitLease promotes this node as soon as no earlier primary can hold a lease (I1, I4).
// That is D·(1+ε) after a voter of the quorum last supported that primary, where D is the
// length of that primary's lease and not of this node's. This time has usually passed,
// because it takes longer to notice that a leader is gone.
//
// There is no lease if there was no primary, or if the previous one has answered this
// ballot: it closed its guard first.
func (o *Orchestrator) awaitLease() {
	previous := o.prepared.Previous
	until := o.leaseWait.Until(o.prepared.Lease, o.granted)
	switch waiting := o.phase == awaitingLease; {
	case previous != protocol.NoNode && !o.released && o.now.Before(until):
		if !waiting {
			o.emitStep(EventLeaseAwaited, previous,
				fmt.Sprintf("waiting %v for the lease of node %d to expire", until.Sub(o.now).Round(time.Microsecond), previous))
		}
		o.phase, o.until = awaitingLease, until
		o.blocked = fmt.Sprintf("waiting for the lease of node %d to expire", previous)
		return
	case waiting && o.released:
		o.emitStep(EventLeaseOver, previous, fmt.Sprintf("node %d has closed its guard", previous))
	case waiting:
		o.emitStep(EventLeaseOver, previous, fmt.Sprintf("the lease of node %d has expired", previous))
	}
	o.commitFork()
}

func (o *Orchestrator) commitFork() {
	o.phase, o.blocked = forking, "committing the promotion to the timeline history"
	o.act(CommitFork{Attempt: o.start(), Fork: protocol.Fork{Epoch: o.epoch, NodeID: o.local,
		Parent: o.prepared.Position.Timeline, LSN: o.prepared.Position.LSN, Lease: o.timing.Lease}})
}

func (o *Orchestrator) acquireToken() {
	o.emitStep(EventForkCommitted, o.local, fmt.Sprintf("timeline %d starts after %v", o.epoch,
		position.Text(o.prepared.Position)))
	o.phase, o.blocked = acquiring, "storing the fencing token"
	o.act(AcquireToken{Attempt: o.start(), Epoch: o.epoch})
}

func (o *Orchestrator) promoteDatabase() {
	o.emit(Event{Name: EventElectionWon, Epoch: o.epoch,
		Detail: "the fencing token is stored, and the guard is open"})
	o.phase, o.blocked, o.promoteSent = promoting, "promoting the database", true
	o.quorum, o.confirmed = o.rules.WriteQuorum(o.local, o.prepared.Voters), false
	o.act(Promote{Attempt: o.start(), Epoch: o.epoch, Quorum: o.quorum})
}

// votersCommitted begins a new epoch if the database counts by a write quorum that is no
// longer that of the cluster (I3). This node usually wins it, within milliseconds.
//
// The old quorum is safe until then, because only one voter can have changed: the next
// change waits until the database has confirmed the new quorum; see Status.Confirmed. A
// WriteSet admits no other primary until then.
func (o *Orchestrator) votersCommitted(voters []protocol.NodeID) {
	if o.phase != primary || !slices.Contains(voters, o.local) { // Raft deposes a leader without a vote
		return
	}
	quorum := o.rules.WriteQuorum(o.local, voters)
	gained := func(id protocol.NodeID) bool { return !slices.Contains(o.quorum.Nodes, id) }
	if slices.Equal(voters, o.prepared.Voters) && quorum.Copies == o.quorum.Copies &&
		!slices.ContainsFunc(quorum.Nodes, gained) {
		return
	}
	o.withdraw(fmt.Sprintf("the write quorum has changed to %d of %s", quorum.Copies, listed(quorum.Nodes)))
	o.newTerm()
}

func (o *Orchestrator) promoted() {
	o.phase, o.blocked, o.primarySince = primary, "", o.now
	o.followed, o.followedLost, o.followedAlive = Primary{}, false, false
	o.timesIneligible, o.coolDownUntil = 0, time.Time{}
	o.emit(Event{Name: EventPromotionComplete, Epoch: o.epoch,
		Detail: fmt.Sprintf("promoted: node %d is primary of epoch %d", o.local, o.epoch)})
	o.promotion, o.account = o.account, account{}
	var messages []protocol.DirectedMessage
	for _, id := range o.prepared.Voters {
		if id != o.local {
			messages = append(messages, protocol.DirectedMessage{To: id, Message: protocol.PromoteNotify{
				Epoch: o.epoch, NewPrimaryID: o.local, NewPrimaryAddr: o.prepared.Address}})
		}
	}
	if len(messages) > 0 {
		o.act(Send{Messages: messages})
	}
}

// listed names nodes in a sentence: "node 1", or "nodes 1, 2".
func listed(ids []protocol.NodeID) string {
	if len(ids) == 1 {
		return "node " + ids[0].String()
	}
	var out []string
	for _, id := range ids {
		out = append(out, id.String())
	}
	return "nodes " + strings.Join(out, ", ")
}
