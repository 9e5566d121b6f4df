package machine

import "github.com/aiondb/aiondb-ha/protocol"

// unfit continues when the data of this node must not become primary. That spends no epoch, unless another node
// can take over: this one asks again, because a missing node may start, or an operator may permit the loss.
func (o *Orchestrator) unfit(in Failed) {
	if in.Successor != protocol.NoNode {
		o.notEligible(in.Reason, in.Successor, []protocol.NodeID{in.Successor})
		return
	}
	if o.timesIneligible++; o.timesIneligible == 1 {
		o.emit(Event{Name: EventNoEligiblePrimary, Epoch: o.epoch, Detail: in.Reason})
	}
	o.rest(o.backoff(o.timesIneligible), in.Reason, plan{do: resumeCommitNoop})
}
