package succession

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// ResignAfter is how long a node must have been unable to commit, while another one was able, before it resigns.
	// A replica that restarts or rewinds is not able, so this only has to outlast a reconnection. It grows with distance.
	ResignAfter = pace.PatienceShort
	// resignBallots is that time in ballot timeouts, for a cluster with long timeouts.
	resignBallots = 2
	// MaxResignations is how many primaries of a cluster resign within Window. A fault that all nodes share looks like
	// the primary's from every node.
	MaxResignations = 2
	// priorityDelay is how long a node with a higher priority must have been ready. An election does not regard
	// priorities, because it has to be fast, and because the preferred node may lack data at that moment.
	priorityDelay = pace.MemoryShort
	// roundTripsPerTimeout is how many round trips to a timely replica fit into the health check timeout.
	roundTripsPerTimeout = 4
)

// Action is what a Step does.
type Action string

// The actions of a node that is primary or being promoted. The empty one is to go on.
const (
	Survey Action = "survey" // ask all voters for their positions and their readiness, and call Next again
	Resign Action = "resign"
	Vacate Action = "vacate" // a switchover, which ends with the maintenance of this node
	Prefer Action = "prefer" // a switchover to a node that serves more data, has a higher priority, or is nearer
)

// Step is the answer of Next.
type Step struct {
	Do  Action
	To  protocol.NodeID // of a switchover; NoNode: Target chooses
	Why string          // of a resignation, and of a switchover that is not for a priority
	// Spares is what a switchover waits for. One that cures a fault, or that an operator has caused, spares nothing.
	Spares ops.Spares
}

// Purpose tells operators what a switchover that waits is for.
func (s Step) Purpose() string {
	if s.Why == "" {
		return fmt.Sprintf("the priority of node %d", s.To)
	}
	return fmt.Sprintf("faster commits on node %d", s.To)
}

// Postponed takes the last Prefer back. It is due again at once if its reason has lasted, so no quiet moment is missed.
func (p *Planner) Postponed() {
	if p.preferred == (streak{}) || p.preferred.epoch == p.proposed.epoch && p.preferred.node == p.proposed.node {
		p.preferred = p.proposed
	}
}

// streak measures for how long something has been true of one node in one epoch.
type streak struct {
	epoch protocol.Epoch
	node  protocol.NodeID
	since time.Time
}

// lasts takes the node of which it is true now, or NoNode. It reports whether that has lasted for length.
func (s *streak) lasts(t Table, id protocol.NodeID, length time.Duration) bool {
	if s.epoch != t.Epoch || s.node != id {
		*s = streak{t.Epoch, id, t.Now}
	}
	return id != protocol.NoNode && t.Now.Sub(s.since) >= length
}

// Next decides whether this node stays primary, or goes on with its promotion. It is called periodically.
func (p *Planner) Next(t Table) Step {
	why, successors := t.stall(), only(t.Candidates(), t.relieves)
	stalled := protocol.NoNode
	if why != "" && !t.Paused && len(successors) > 0 && !t.loaded() {
		stalled = t.Local
	}
	// Its own resignations are no sign of a shared fault: its successor may have died, or not have taken over.
	own := p.Count(t.Now, t.Local, Resignation)
	resigned := min(own, 1) + count(t.resigned, without(slices.Collect(maps.Keys(t.Nodes)), t.Local)...)
	patience := max(t.Distance.Extend(ResignAfter), resignBallots*t.BallotTimeout) << max(own-1, 0)
	if p.stalled.lasts(t, stalled, patience) && resigned < MaxResignations {
		if !t.Surveyed {
			return Step{Do: Survey}
		}
		if count(t.wins, successors...) > 0 { // otherwise leadership would come back, after a restart of the database
			p.Note(t.Now, t.Local, Resignation)
			p.stalled = streak{}
			return Step{Do: Resign, Why: why}
		}
	}
	return p.handover(t)
}

// handover plans the switchover that no operator has asked for, if one is due and no back-off holds it up.
func (p *Planner) handover(t Table) Step {
	if t.Now.Sub(p.before.since) < priorityDelay {
		p.Note(t.Now, p.before.node, Lapse)
		p.before = streak{}
	}
	step, delay := p.better(t, only(t.Candidates(), func(id protocol.NodeID) bool {
		return !t.Paused && t.ready(id) && t.keepsLease(id)
	}))
	if step.Spares == ops.Nothing && t.Running.Step(ops.Handover) != nil { // any other is postponed, with the reason
		step = Step{}
	}
	preferred := step.To
	due := p.preferred.lasts(t, preferred, delay)
	rested := only(t.Candidates(), func(id protocol.NodeID) bool { return !p.backsOff(t.Now, id, Handover) })
	switch ready := only(rested, t.ready); {
	case t.Primary != t.Local || p.backsOff(t.Now, t.Local, Handover):
	case t.Nodes[t.Local].Maintenance && t.Running.Step(ops.Switchover) != nil:
	case t.Nodes[t.Local].Maintenance && len(rested) == len(t.Candidates()):
		return Step{Do: Vacate}
	case t.Nodes[t.Local].Maintenance && len(ready) > 0:
		if withSlots := only(ready, func(id protocol.NodeID) bool { return !t.Nodes[id].Loses }); len(withSlots) > 0 {
			ready = withSlots
		}
		return Step{Do: Vacate, To: p.Best(t, ready)}
	case due && slices.Contains(rested, preferred) && !p.backsOff(t.Now, preferred, Lapse):
		p.proposed, p.preferred = p.preferred, streak{}
		return step
	}
	return Step{}
}

// better returns the switchover to the one of some nodes that should be primary instead of this one, if any. It is due
// when it has been the answer for delay.
func (p *Planner) better(t Table, fit []protocol.NodeID) (step Step, delay time.Duration) {
	own, delay := p.place.judge(t)
	whole := only(fit, func(id protocol.NodeID) bool { return slices.Contains(t.Better, id) })
	if top := t.foremost(whole); len(top) > 0 {
		return Step{Do: Prefer, To: t.nearest(top), Why: "this node cannot serve a part of the data"}, priorityDelay
	}
	top := t.foremost(fit)
	if len(top) == 0 {
		return Step{}, 0
	}
	switch lead := t.Nodes[top[0]].Priority - t.Nodes[t.Local].Priority; {
	case lead > 0:
		return Step{Do: Prefer, To: t.nearest(top), Spares: ops.Work}, priorityDelay
	case lead < 0 || t.Chosen:
		return Step{}, 0
	}
	if to := t.nearest(t.nearer(own, top)); to != protocol.NoNode {
		return Step{Do: Prefer, To: to, Why: t.gain(to), Spares: ops.Work}, delay
	}
	return Step{}, 0
}

// loaded reports whether commits wait for replicas that work off this node's log, or would if it had a lease. That log
// fills the queues of its links, and would fill those of any successor.
func (t Table) loaded() bool {
	moving := only(t.Quorum.Nodes, func(id protocol.NodeID) bool { return t.hears(t.Local, id) && !t.Nodes[id].Still })
	return !t.Promoting && len(moving) >= t.Quorum.Copies && count(t.keepsUp, moving...) < t.Quorum.Copies
}

func (t Table) resigned(id protocol.NodeID) bool { return t.Now.Sub(t.Nodes[id].Resigned) < Window }

// stall returns why this node completes no commits, or no timely ones, although it has won a ballot. Otherwise it
// returns "".
func (t Table) stall() string {
	replicas := only(t.Quorum.Nodes, func(id protocol.NodeID) bool { return t.hears(t.Local, id) })
	moving := only(replicas, func(id protocol.NodeID) bool { return !t.Nodes[id].Still })
	timely := func(nodes []protocol.NodeID) bool {
		return t.near(t.Local, nodes, t.CheckTimeout/roundTripsPerTimeout) >= t.Quorum.Copies
	}
	switch {
	case t.Promoting:
		return cmp.Or(t.Backlog, t.Recovery)
	case t.Primary != t.Local:
		return ""
	case !t.Leased:
		return "the other voters answer too late to renew its lease"
	case t.CannotCommit == "" && len(moving) >= t.Quorum.Copies && !timely(moving) && timely(replicas):
		return "the replicas that answer in time get no log from it"
	}
	return t.CannotCommit
}

// relieves reports whether a node is able to take over, and would find a write quorum.
//
// A primary is no copy for a node that it does not hear: it drops that node from its write set instead. A promotion has
// no such way out, so it leaves that step to its successor.
func (t Table) relieves(id protocol.NodeID) bool {
	follows := func(other protocol.NodeID) bool {
		if other == t.Local {
			return t.hears(t.Local, id) || t.Promoting
		}
		return t.able(other) || t.hears(id, other) && !t.hears(t.Local, other)
	}
	return t.able(id) && count(follows, t.Quorum.Nodes...) >= t.Quorum.Copies
}
