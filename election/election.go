package election

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Result is the state of a ballot.
type Result uint8

// The results. All but Pending are final.
const (
	Pending           Result = iota
	Won                      // a quorum has granted, and no voter has a better position
	Lost                     // a voter has a better position or a higher floor
	Timeout                  // no quorum in time
	InsufficientNodes        // fewer voters than a quorum can be reached
)

// String returns the result as text.
func (r Result) String() string {
	switch r {
	case Pending:
		return "pending"
	case Won:
		return "won"
	case Lost:
		return "lost"
	case Timeout:
		return "timeout"
	case InsufficientNodes:
		return "insufficient nodes"
	}
	return "result(" + strconv.Itoa(int(r)) + ")"
}

// Config describes one ballot.
type Config struct {
	Local    protocol.NodeID   // the candidate
	Voters   []protocol.NodeID // all voters, including the candidate
	Epoch    protocol.Epoch
	Position protocol.Position // of the candidate, read after its own promise

	// Timeout is how long the ballot may take, counted from the call of New.
	Timeout time.Duration
	// Grace is how long the candidate waits, once a quorum has answered, for the
	// voters in Alive that have not. With asynchronous replication the longest log
	// may be outside the first quorum. The wait ends early when all have answered.
	Grace time.Duration
	// Alive has the voters that the health monitor considers alive.
	Alive []protocol.NodeID
	// PassedOver has the voters that recently failed to take over the leadership. A
	// better position of theirs does not lose the ballot, and the grace does not
	// wait for them, but they do not count as grants either. A quorum of grants
	// without them still has every acknowledged write.
	PassedOver []protocol.NodeID
	// Complete means that the candidate is known to have every acknowledged write. Then
	// voters in PassedOver with a better position do count as grants.
	Complete bool
}

// Outcome is the result of a ballot and the reasons for it.
type Outcome struct {
	Result Result
	// Best is the voter with the best position above the candidate's, not counting
	// those in PassedOver; NoNode if there is none. BestPosition is its position.
	Best         protocol.NodeID
	BestPosition protocol.Position
	// Floor is the highest floor above the epoch that a voter has reported, and
	// FloorNode is that voter; 0 and NoNode if there is none. With a Floor the
	// ballot is lost and cannot be won in this epoch.
	Floor     protocol.Epoch
	FloorNode protocol.NodeID
	// PassedOver is the voter in Config.PassedOver with the best position above the
	// candidate's, NoNode if there is none. If no quorum grants without it, only
	// this voter or another of Ballot.Ahead can win.
	PassedOver protocol.NodeID
	Granted    []protocol.NodeID // sorted, including the candidate
	Answered   int               // voters that have reported their position, including the candidate
	Needed     int               // quorum
}

// standing is what the candidate knows about a voter. An answer can only raise it,
// so the outcome does not depend on the order of the answers or on repeated ones
// (I7).
type standing uint8

const (
	silent      standing = iota
	unreachable          // it does not answer or could not promise
	granted
	better
	stale
)

type voterState struct {
	standing standing
	position protocol.Position
	floor    protocol.Epoch
}

// Ballot is one ballot from the candidate's point of view. Answers and times go in,
// the Outcome comes out. It is not safe for concurrent use.
type Ballot struct {
	cfg      Config
	voters   map[protocol.NodeID]*voterState
	deadline time.Time
	settled  time.Time // when a quorum had reported its positions; zero before
	outcome  Outcome
}

// New starts a ballot at now. The candidate's own promise and position count
// immediately, so the only voter of a cluster has won when New returns.
func New(cfg Config, now time.Time) *Ballot {
	e := &Ballot{cfg: cfg, voters: map[protocol.NodeID]*voterState{}, deadline: now.Add(cfg.Timeout)}
	for _, id := range cfg.Voters {
		e.voters[id] = &voterState{}
	}
	if own := e.voters[cfg.Local]; own != nil {
		own.standing, own.position = granted, cfg.Position
	}
	e.evaluate(now)
	return e
}

// Answer records the answer of a voter. It ignores answers of other epochs, of
// unknown nodes and of the candidate, and everything after the result.
func (e *Ballot) Answer(now time.Time, a protocol.BallotAnswer) {
	v := e.voters[a.VoterID]
	if v == nil || a.VoterID == e.cfg.Local || a.Epoch != e.cfg.Epoch {
		return
	}
	next := voterState{position: a.Position}
	switch a.Refusal {
	case protocol.BallotStaleEpoch:
		next.standing, next.floor = stale, max(a.Floor, e.cfg.Epoch)
	case protocol.BallotGranted, protocol.BallotBetter:
		switch {
		case a.Position.Compare(e.cfg.Position) > 0:
			next.standing = better // even if the voter granted the ballot
		case a.Granted():
			next.standing = granted
		default:
			next.standing = unreachable // contradictory, so not a grant
		}
	default:
		next.standing = unreachable
	}
	if next.standing > v.standing || next.standing == v.standing && next.floor > v.floor {
		*v = next
	}
	e.evaluate(now)
}

// Unreachable records that a voter will probably not answer. A later answer still
// counts.
func (e *Ballot) Unreachable(now time.Time, id protocol.NodeID) {
	if v := e.voters[id]; v != nil && v.standing == silent {
		v.standing = unreachable
	}
	e.evaluate(now)
}

// Tick evaluates the ballot at now. Call it at the latest at Deadline.
func (e *Ballot) Tick(now time.Time) { e.evaluate(now) }

// Ahead returns the voters that have answered with a better position than the candidate's, ascending.
func (e *Ballot) Ahead() (ahead []protocol.NodeID) {
	for id, v := range e.voters {
		if v.standing == better {
			ahead = append(ahead, id)
		}
	}
	slices.Sort(ahead)
	return ahead
}

// Deadline returns when the next Tick is due: at the end of the grace once a quorum
// has answered, otherwise at the end of the ballot.
func (e *Ballot) Deadline() time.Time {
	if !e.settled.IsZero() && e.graceCounts() {
		if end := e.settled.Add(e.cfg.Grace); end.Before(e.deadline) {
			return end
		}
	}
	return e.deadline
}

// Outcome returns the current outcome. The caller may modify it.
func (e *Ballot) Outcome() Outcome {
	out := e.outcome
	out.Granted = slices.Clone(out.Granted)
	return out
}

// graceCounts reports whether the end of the grace may decide the ballot.
func (e *Ballot) graceCounts() bool {
	return e.outcome.Best != protocol.NoNode || len(e.outcome.Granted) >= e.outcome.Needed
}

func (e *Ballot) evaluate(now time.Time) {
	if e.outcome.Result != Pending {
		return
	}
	out := Outcome{Needed: Quorum(len(e.voters))}
	pending, awaited := 0, false
	var passedOver protocol.Position
	for id, v := range e.voters {
		switch v.standing {
		case silent:
			pending++
			awaited = awaited || slices.Contains(e.cfg.Alive, id) && !slices.Contains(e.cfg.PassedOver, id)
		case granted:
			out.Granted = append(out.Granted, id)
			out.Answered++
		case better:
			out.Answered++
			if slices.Contains(e.cfg.PassedOver, id) {
				if e.cfg.Complete { // it has promised the epoch, as for a grant
					out.Granted = append(out.Granted, id)
					break
				}
				order := v.position.Compare(passedOver)
				if out.PassedOver == protocol.NoNode || cmp.Or(order, cmp.Compare(out.PassedOver, id)) > 0 {
					out.PassedOver, passedOver = id, v.position
				}
				break
			}
			order := v.position.Compare(out.BestPosition)
			if out.Best == protocol.NoNode || cmp.Or(order, cmp.Compare(out.Best, id)) > 0 {
				out.Best, out.BestPosition = id, v.position
			}
		case stale:
			if v.floor > out.Floor || v.floor == out.Floor && id < out.FloorNode {
				out.Floor, out.FloorNode = v.floor, id
			}
		}
	}
	slices.Sort(out.Granted)
	if out.Answered >= out.Needed && e.settled.IsZero() {
		e.settled = now
	}
	e.outcome = out
	e.outcome.Result = e.result(now, pending, awaited)
}

func (e *Ballot) result(now time.Time, pending int, awaited bool) Result {
	out := &e.outcome
	if out.FloorNode != protocol.NoNode {
		return Lost
	}
	timedOut := !now.Before(e.deadline)
	heardAll := pending == 0 || timedOut ||
		!e.settled.IsZero() && (!awaited || !now.Before(e.settled.Add(e.cfg.Grace)))
	switch quorum := len(out.Granted) >= out.Needed; {
	case heardAll && out.Best != protocol.NoNode:
		return Lost
	case heardAll && quorum:
		return Won
	case quorum:
		return Pending // within the grace
	case timedOut:
		return Timeout
	case out.Best == protocol.NoNode && len(out.Granted)+pending < out.Needed:
		return InsufficientNodes
	}
	return Pending
}
