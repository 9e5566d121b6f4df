package plan

import (
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// handOverTries is how often a primary tries to hand over before it adopts a timing
// itself. Then the cluster has no primary until the next election.
const handOverTries = 3

// Rollout makes all nodes use the same timing. The first primary commits its own settings, and
// operators commit changes. The primary then tells one node after the other to adopt them.
//
// No safety rule depends on that: each primary commits the length of its lease with its fork,
// and the next one waits for that length. The order only avoids elections without a fault. A
// leader with long timeouts sends a message every 25 to 50 ms, which is too seldom for followers
// with the shortest timeouts:
//
//	longer timeouts:  all others adopt them, then the primary hands over
//	shorter timeouts: one node adopts them, the primary hands over to it, then the others do
//
// A gentle change is one that nobody has asked for, so clients must not notice it. The others adopt it at once. The
// primary adopts it when its epoch has ended, and beats for them meanwhile (see BeatFor). It hands over only if its
// lease is in danger. A primary without an heir begins a new epoch instead.
type Rollout struct {
	epoch   protocol.Epoch
	adopted map[protocol.NodeID]uint64 // the revision that each node has adopted, by its answer in this epoch
	members uint64                     // see Timings.Members
	tries   int                        // to hand over

	revision uint64       // of this round
	steps    []TimingStep // that are left of it
}

// Timings compares the timing of a node with the committed one.
type Timings struct {
	Own       Basis
	Revision  uint64 // of the committed timing; 0: there is none
	Same      bool   // all its durations are those of this node
	Shorter   bool   // its health check timeout is shorter
	HasLeader bool
	// Members is the revision of the last change of a member. A new directory lacks what its predecessor has adopted.
	Members uint64

	Automatic bool // the cluster has chosen it
	Gentle    bool // and nobody has asked for that
	Danger    bool // see Choice
	Lapsed    bool // this node is primary, and its lease is not valid now
	Stays     bool // it has no heir; see succession.Table.Heirs
}

// TimingAction is what a TimingStep does.
type TimingAction string

// The actions of a Rollout.
const (
	CommitSettings TimingAction = "commit the settings" // of this node, unless the cluster has a timing
	CommitReset    TimingAction = "commit the reset"    // of this node, in place of Timings.Revision
	Adopt          TimingAction = "adopt"               // the node, which may be this one, adopts the committed timing
	HandOver       TimingAction = "hand over"           // to the node; NoNode: to the best one
)

// TimingStep is an action and the node that it concerns.
type TimingStep struct {
	Do   TimingAction
	Node protocol.NodeID
}

// Begin plans a round, whose steps Next returns.
func (r *Rollout) Begin(v View, t Timings) {
	if v.Epoch != r.epoch || t.Members != r.members || r.adopted == nil { // a node that has just started is in epoch 0
		r.epoch, r.members, r.adopted = v.Epoch, t.Members, map[protocol.NodeID]uint64{}
	}
	if t.Revision != r.revision { // not with each epoch, because a handover that fails can begin one
		r.tries = 0
	}
	r.revision, r.steps = t.Revision, nil
	add := func(do TimingAction, nodes ...protocol.NodeID) {
		for _, id := range nodes {
			r.steps = append(r.steps, TimingStep{do, id})
		}
	}
	switch others := without(v.Voters, v.Local); {
	case t.Own.Commits(t.Revision):
		if t.HasLeader {
			add(CommitReset, v.Local)
		}
	case !v.Primary:
		if t.Automatic && !t.HasLeader && !t.Shorter && t.Own.Adopts(t.Revision) { // nobody else would tell it
			add(Adopt, v.Local)
		}
	case t.Revision == 0:
		add(CommitSettings, v.Local)
	case t.Same && t.Own.Revision != t.Revision:
		add(Adopt, v.Local)
	case t.Same, t.Gentle && (t.Shorter || !t.Danger):
		add(Adopt, others...)
		add(Adopt, without(v.Listed, v.Voters...)...) // they come last, because they cause no election
	case t.Automatic && !t.Shorter && t.Danger:
		add(Adopt, others...)
		inPlace := t.Stays || t.Lapsed // a handover takes a lease
		if !inPlace {
			add(HandOver, protocol.NoNode)
		}
		if r.tries++; inPlace || r.tries >= handOverTries {
			add(Adopt, v.Local)
		}
	default:
		for _, id := range others {
			if add(Adopt, id); t.Shorter {
				add(HandOver, id)
			}
		}
		add(HandOver, others...)
		if r.tries++; r.tries >= handOverTries || len(others) == 0 {
			add(Adopt, v.Local)
		}
	}
}

// BeatFor returns the timeout for which a leader sends its heartbeats: the shortest of the cluster's and of those that
// the nodes report. So no order of changes and adoptions leaves a follower with too few.
func BeatFor(cluster time.Duration, reported ...time.Duration) time.Duration {
	for _, timeout := range reported {
		if timeout > 0 { // an older version reports none
			cluster = min(cluster, timeout)
		}
	}
	return cluster
}

// Next returns the next step of the round, and false at its end. A round also ends when the revision of the committed
// timing has changed: a step can take long, and the next one would interrupt clients for a timing that nobody wants.
func (r *Rollout) Next(committed uint64) (s TimingStep, due bool) {
	for committed == r.revision && len(r.steps) > 0 && !due {
		s, r.steps = r.steps[0], r.steps[1:]
		has := r.adopted[s.Node] == r.revision || s.Node == protocol.NoNode
		due = (s.Do != Adopt || !has) && (s.Do != HandOver || has)
	}
	return s, due
}

// Postponed ends a round whose handover waits for clients or for another operation. That is no failed try.
func (r *Rollout) Postponed() { r.steps, r.tries = nil, max(r.tries-1, 0) }

// Done notes that a step has succeeded.
func (r *Rollout) Done(s TimingStep) {
	switch s.Do {
	case Adopt:
		r.adopted[s.Node] = r.revision
	case HandOver:
		r.steps = nil // the new primary tells the others
	}
}
