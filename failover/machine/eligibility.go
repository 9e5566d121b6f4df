package machine

import (
	"fmt"
	"slices"

	"github.com/aiondb/aiondb-ha/protocol"
)

// ineligible returns the rule that keeps this node from becoming primary, or "". to is the
// node that may become primary instead, one of reachable if possible, NoNode if the rules name none.
func (o *Orchestrator) ineligible(reachable []protocol.NodeID) (why string, to protocol.NodeID) {
	permitted := o.rules.Permit.Node
	if !o.rules.Permit.Permits(permitted, o.previous.Epoch) ||
		o.rules.Permit.Lossless && o.rules.WriteSet.Lacks(permitted) {
		permitted = protocol.NoNode
	}
	if to = permitted; to == protocol.NoNode {
		to = o.complete(reachable)
	}
	switch {
	case slices.Contains(o.rules.Witnesses, o.local):
		return "this node is a witness and has no data", to
	case slices.Contains(o.rules.barred(), o.local) && !o.rules.irreplaceable(o.local):
		return "this node is in maintenance", to
	case permitted == o.local:
		return "", protocol.NoNode
	case o.rules.WriteSet.Lacks(o.local):
		return fmt.Sprintf("this node may lack acknowledged writes. To have a primary, start %s, or permit a failover to "+
			"accept their loss", listed(o.rules.WriteSet.Complete)), to
	case !o.rules.Paused || o.previous.Node == protocol.NoNode || o.previous.Node == o.local:
		return "", protocol.NoNode
	case permitted != protocol.NoNode:
		return fmt.Sprintf("failover is paused, and only node %d is permitted to take over", permitted), permitted
	}
	return fmt.Sprintf("failover is paused, and node %d was primary: resume, or permit a failover to a node",
		o.previous.Node), o.previous.Node
}

// complete returns another node that is complete in the write set, NoNode if there is none. One that is
// reachable and not in maintenance comes first.
func (o *Orchestrator) complete(reachable []protocol.NodeID) (best protocol.NodeID) {
	highest := -1
	for _, id := range o.rules.WriteSet.Complete {
		merit := 0
		if !slices.Contains(o.rules.Maintenance, id) {
			merit += 2
		}
		if slices.Contains(reachable, id) {
			merit++
		}
		if id != o.local && merit > highest {
			best, highest = id, merit
		}
	}
	return best
}

// notEligible hands leadership to a node that may be primary. If none is reachable there
// is no primary, and the rules are checked again after a wait.
func (o *Orchestrator) notEligible(why string, to protocol.NodeID, reachable []protocol.NodeID) {
	o.timesIneligible++
	switch {
	case to != protocol.NoNode && !slices.Contains(reachable, to):
		if o.timesIneligible == 1 {
			o.emit(Event{Name: EventNoEligiblePrimary, Epoch: o.epoch,
				Detail: fmt.Sprintf("%s; node %d is unreachable", why, to)})
		}
		o.rest(o.backoff(o.timesIneligible), why, plan{do: resumeCommitNoop})
	case o.timesIneligible == 1:
		o.standAside(to, why)
	default: // leadership was offered, and is still here or has come back
		o.rest(o.backoff(o.timesIneligible-1), why, plan{resumeStandAside, to, why})
	}
}

func (o *Orchestrator) standAside(to protocol.NodeID, why string) {
	o.emitStep(EventStoodAside, to, "not promoted: "+why)
	o.offer(to, why)
}

// tooFarBehind hands leadership to a node that has lost less. If none is known there is no
// primary: an operator who sets a limit prefers that to the loss.
func (o *Orchestrator) tooFarBehind(in Prepared, passedOver []protocol.NodeID) {
	why := behind(in)
	if permitted := o.rules.Permit.Node; permitted != o.local && o.rules.Permit.Permits(permitted, o.previous.Epoch) {
		in.Successor = permitted
	}
	if in.Successor != protocol.NoNode && !slices.Contains(passedOver, in.Successor) {
		o.emitStep(EventTooFarBehind, in.Successor, "not promoted: "+why)
		o.offer(in.Successor, why)
		return
	}
	if o.failedBallots++; o.failedBallots == 1 {
		o.emit(Event{Name: EventNoEligiblePrimary, Epoch: o.epoch,
			Detail: "no node can be promoted: " + why + ", and no other node is known to be closer"})
	}
	o.rest(o.backoff(o.failedBallots), why+"; permit a failover to a node to accept the loss", plan{do: resumeCommitNoop})
}

func behind(in Prepared) string {
	return fmt.Sprintf("this node is %d LSNs behind the last primary, %d are allowed", in.Lag, in.MaxLag)
}

// rulesChanged takes over the operators' rules and reports what has changed. Promotions
// follow the rules that came with EpochBegun, which are up to date.
func (o *Orchestrator) rulesChanged(rules Rules) {
	if rules.equal(o.rules) {
		return
	}
	resumed := o.rules.Paused && !rules.Paused
	switch {
	case resumed:
		o.emitStep(EventFailoverResumed, protocol.NoNode, "the best node takes over if the primary is lost")
	case rules.Paused != o.rules.Paused:
		o.emitStep(EventFailoverPaused, protocol.NoNode, "no node takes over from the primary")
	}
	for _, id := range rules.Maintenance {
		if !slices.Contains(o.rules.Maintenance, id) {
			o.emitStep(EventMaintenanceBegun, id, fmt.Sprintf("node %d does not become primary", id))
		}
	}
	for _, id := range o.rules.Maintenance {
		if !slices.Contains(rules.Maintenance, id) {
			o.emitStep(EventMaintenanceEnded, id, fmt.Sprintf("node %d may become primary again", id))
		}
	}
	if set := rules.WriteSet; !set.Equal(o.rules.WriteSet) {
		o.emitStep(EventWriteSetChanged, protocol.NoNode, describe(set))
	}
	if p := rules.Permit; p != o.rules.Permit && p.Node != protocol.NoNode {
		o.emitStep(EventFailoverPermitted, p.Node,
			fmt.Sprintf("an operator permits node %d to succeed the primary of epoch %d", p.Node, p.After))
	}
	o.rules = rules
	if resumed && o.demotionHeld && o.phase == following {
		o.demote(Primary{Epoch: o.floor})
	}
	if o.phase == resting && o.timesIneligible > 0 && o.next.do != resumeNothing {
		o.until = o.now // check the new rules at once
	}
}

// holdDemotion keeps the role of the database while failover is paused, and reports
// whether it does. That is safe, because the guard is closed and the database
// acknowledges nothing. The database is demoted when another node claims the primacy,
// when this node is promoted again, or when failover is resumed.
func (o *Orchestrator) holdDemotion() bool {
	if o.promoteSent && o.rules.Paused && !o.shuttingDown {
		o.demotionHeld = true
		o.emitStep(EventDemotionHeld, o.local, "failover is paused: the guard is closed, and the database is not demoted")
	}
	return o.demotionHeld
}

func describe(set WriteSet) string {
	if set.Empty() {
		return "a write needs the usual quorum again"
	}
	return fmt.Sprintf("too few voters with data answer: a write needs %s, and only %s may become primary",
		listed(set.Nodes), listed(set.Complete))
}
