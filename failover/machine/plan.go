package machine

import "github.com/aiondb/aiondb-ha/protocol"

// plan is what a resting machine does next. It is data rather than a function, so that
// two machines can be compared.
type plan struct {
	do  resumption
	to  protocol.NodeID // resumeStandAside, resumeOffer: the node that is offered leadership
	why string          // of an offer
}

type resumption uint8

const (
	resumeNothing resumption = iota
	resumeCommitNoop
	resumePrepare
	resumeCommitFork
	resumeNewTerm
	resumeStandAside
	resumeOffer
	resumeOfferFailed
)

func (o *Orchestrator) resume(p plan) {
	switch p.do {
	case resumeCommitNoop:
		o.commitNoop()
	case resumePrepare:
		o.prepare()
	case resumeCommitFork:
		o.commitFork()
	case resumeNewTerm:
		o.newTerm()
	case resumeStandAside:
		o.standAside(p.to, p.why)
	case resumeOffer:
		o.offer(p.to, p.why)
	case resumeOfferFailed:
		o.offerFailed("no other node took over leadership")
	}
}
