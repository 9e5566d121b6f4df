package machine

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/election"
	"github.com/aiondb/aiondb-ha/internal/position"
	"github.com/aiondb/aiondb-ha/protocol"
)

func (o *Orchestrator) openBallot(in Prepared) {
	o.prepared = in
	if !in.Durable.IsZero() {
		o.emit(Event{Name: EventFloorDurable, Epoch: o.epoch, Node: o.local, Minor: true, At: in.Durable,
			Detail: "this node's own promise is on disk"})
	}
	o.floor = max(o.floor, o.epoch)
	o.leaseWait.Answer(o.now, o.local, in.Age)
	if in.Previous == o.local {
		o.released = true // its own guard is closed, otherwise this epoch would not be here
	}
	passedOver := append(o.rules.NeverPrimary(), in.Unelectable...)
	for _, id := range in.Voters {
		if o.rules.WriteSet.Lacks(id) || o.offeredWithin(id, o.timing.PassOver) {
			passedOver = append(passedOver, id)
		}
	}
	passedOver = sorted(passedOver)
	if in.Sooner != protocol.NoNode && !slices.Contains(passedOver, in.Sooner) && !o.rules.Paused &&
		!o.rules.Permit.Permits(o.local, o.previous.Epoch) {
		o.standAside(in.Sooner, fmt.Sprintf("node %d can serve sooner than this one: %s", in.Sooner, in.Obstacle))
		return
	}
	if in.MaxLag > 0 && in.Lag > in.MaxLag {
		if !o.rules.Permit.Permits(o.local, o.previous.Epoch) || o.rules.Permit.Lossless {
			o.tooFarBehind(in, passedOver)
			return
		}
		o.emitStep(EventLagPermitted, o.local, fmt.Sprintf("an operator accepts the loss: %s", behind(in)))
	}
	if in.MaxLag == 0 { // an operator who sets a limit wants the longest log
		passedOver = sorted(append(passedOver, in.Unready...))
	}
	o.round++
	o.ballot = election.New(election.Config{Local: o.local, Voters: in.Voters, Epoch: o.epoch, Position: in.Position,
		Timeout: o.timing.BallotTimeout, Grace: o.timing.Grace, Alive: in.Reachable, PassedOver: passedOver,
		Complete: slices.Contains(o.rules.WriteSet.Complete, o.local)}, o.now)
	o.phase = balloting
	o.emitStep(EventBallotOpened, o.local, fmt.Sprintf("%d voters; this node is at %v%s",
		len(in.Voters), position.Text(in.Position), o.silence(in.Age)))
	var messages []protocol.DirectedMessage
	for _, id := range in.Voters {
		if id != o.local {
			messages = append(messages, protocol.DirectedMessage{To: id, Message: protocol.BallotRequest{
				Epoch: o.epoch, CandidateID: o.local, Position: in.Position}})
		}
	}
	if len(messages) > 0 {
		o.act(SendBallots{Round: o.round, Messages: messages})
	}
	o.judgeBallot()
}

// ballotAnswered counts a voter's answer. It ignores answers of other epochs (I7). An
// answer to an earlier round of this epoch counts: the voter's promise still holds, and
// its log cannot have grown.
func (o *Orchestrator) ballotAnswered(answer protocol.BallotAnswer) {
	if o.phase != balloting && o.phase != awaitingLease || answer.Epoch != o.epoch ||
		answer.VoterID == o.local || !slices.Contains(o.prepared.Voters, answer.VoterID) {
		return
	}
	detail := ""
	switch answer.Refusal {
	case protocol.BallotGranted:
		detail = fmt.Sprintf("granted by node %d, at %v%s", answer.VoterID, position.Text(answer.Position),
			o.silence(ageOf(answer)))
	case protocol.BallotBetter:
		detail = fmt.Sprintf("refused by node %d, which is ahead at %v", answer.VoterID, position.Text(answer.Position))
	case protocol.BallotStaleEpoch:
		detail = fmt.Sprintf("refused by node %d, which has promised epoch %d", answer.VoterID, answer.Floor)
	default:
		detail = fmt.Sprintf("refused by node %d, which could not store its promise or read its position", answer.VoterID)
	}
	o.emitStep(EventBallotAnswered, answer.VoterID, detail)
	if answer.Refusal == protocol.BallotGranted || answer.Refusal == protocol.BallotBetter {
		o.leaseWait.Answer(o.now, answer.VoterID, ageOf(answer))
	}
	if answer.Refusal != protocol.BallotStaleEpoch { // a voter closes its guard first, even if it cannot grant
		o.released = o.released || answer.VoterID == o.prepared.Previous
	}
	if o.phase == awaitingLease {
		o.awaitLease()
		return
	}
	o.ballot.Answer(o.now, answer)
	o.judgeBallot()
}

func (o *Orchestrator) ballotUnanswered(in BallotUnanswered) {
	if o.phase != balloting || in.Round != o.round {
		return
	}
	o.emitStep(EventBallotUnanswered, in.Node, in.Reason)
	o.ballot.Unreachable(o.now, in.Node)
	o.judgeBallot()
}

// silence returns, for the journal, how long ago a voter heard from an earlier leader.
// Most of a failover's time lies before it begins.
func (o *Orchestrator) silence(age time.Duration) string {
	if o.prepared.Previous == protocol.NoNode || o.prepared.Previous == o.local || age >= maxAge {
		return ""
	}
	return fmt.Sprintf("; last contact with an earlier leader %v ago", rounded(age))
}

// maxAge stands for an infinite age.
const maxAge = math.MaxInt64 / time.Microsecond * time.Microsecond

func ageOf(a protocol.BallotAnswer) time.Duration {
	return time.Duration(min(a.AgeUS, uint64(maxAge/time.Microsecond))) * time.Microsecond
}

// judgeBallot acts on the result of the ballot, if there is one.
func (o *Orchestrator) judgeBallot() {
	outcome := o.ballot.Outcome()
	switch outcome.Result {
	case election.Pending:
		o.blocked = fmt.Sprintf("waiting for voters: %d granted, %d needed", len(outcome.Granted), outcome.Needed)
	case election.Won:
		o.ballot, o.failedBallots = nil, 0
		o.granted = outcome.Granted
		o.emitStep(EventBallotWon, o.local, "granted by "+listed(outcome.Granted))
		o.awaitLease()
	case election.Lost:
		o.ballot = nil
		o.ballotLost(outcome)
	default: // Timeout, InsufficientNodes: the epoch is not spent
		needed := o.nextInTurn(outcome.PassedOver, o.ballot.Ahead())
		o.ballot = nil
		o.noQuorum(outcome, needed)
	}
}

func (o *Orchestrator) ballotLost(outcome election.Outcome) {
	if outcome.FloorNode != protocol.NoNode {
		o.floor = max(o.floor, outcome.Floor)
		o.emit(Event{Name: EventElectionLost, Epoch: o.epoch,
			Detail: fmt.Sprintf("not promoted: node %d has promised epoch %d", outcome.FloorNode, outcome.Floor)})
		o.overtaken(outcome.Floor)
		return
	}
	better := outcome.Best
	o.emit(Event{Name: EventElectionLost, Epoch: o.epoch, Node: better,
		Detail: fmt.Sprintf("not promoted: node %d is ahead at %v; this node is at %v",
			better, position.Text(outcome.BestPosition), position.Text(o.prepared.Position))})
	o.offer(better, fmt.Sprintf("node %d is ahead", better))
}

// nextInTurn returns which of the passed-over voters that are ahead gets the next offer: the one whose last offer is
// oldest, and among equals the best. The best may be unable to commit, while another has every acknowledged write too.
func (o *Orchestrator) nextInTurn(best protocol.NodeID, ahead []protocol.NodeID) protocol.NodeID {
	next, unfit := best, append(o.rules.NeverPrimary(), o.prepared.Unelectable...)
	for _, id := range ahead {
		_, own := o.memory.Offers(o.now, id)
		_, other := o.memory.Offers(o.now, next)
		if best != protocol.NoNode && !slices.Contains(unfit, id) && own.Before(other) {
			next = id
		}
	}
	return next
}

func (o *Orchestrator) noQuorum(outcome election.Outcome, needed protocol.NodeID) {
	o.failedBallots++
	granted := fmt.Sprintf("%d of %d needed votes, from %s",
		len(outcome.Granted), outcome.Needed, listed(outcome.Granted))
	o.emit(Event{Name: EventElectionFailed, Epoch: o.epoch,
		Detail: fmt.Sprintf("not promoted: %s; %v", granted, outcome.Result)})
	switch {
	case needed == protocol.NoNode:
		o.rest(o.backoff(1+(o.failedBallots-1)/ballotsPerBackoff), "no quorum: "+granted+"; asking again",
			plan{do: resumePrepare})
	case slices.Contains(o.rules.barred(), needed):
		o.emit(Event{Name: EventNoEligiblePrimary, Epoch: o.epoch,
			Detail: fmt.Sprintf("no node can be promoted: node %d is ahead, and is in maintenance", needed)})
		o.rest(o.backoff(o.failedBallots),
			fmt.Sprintf("there is no quorum without node %d, which is ahead and is in maintenance; end its maintenance", needed),
			plan{do: resumeCommitNoop})
	case slices.Contains(o.prepared.Unelectable, needed):
		o.rest(o.backoff(o.failedBallots), fmt.Sprintf("there is no quorum without node %d, which is ahead and hears "+
			"too few voters to be elected; check its links", needed), plan{do: resumePrepare})
	default:
		o.offerAgain(needed, fmt.Sprintf("there is no quorum without node %d, which is ahead", needed))
	}
}
