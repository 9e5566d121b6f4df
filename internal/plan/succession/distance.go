package succession

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// A node is clearly nearer to a write quorum if it saves a third of the round trip, and at least minGain. Zones and
	// racks differ by less.
	minGain = 5 * time.Millisecond
	// steadyDelay is how long a change in the distance of a primary must last before it counts.
	steadyDelay = pace.PatienceLong
	// unknown is the round trip to nodes that are too few, or not measured. It is no gain and no loss.
	unknown time.Duration = math.MaxInt64
)

// clearlyLess reports whether a round trip is so much shorter than another that it is worth a handover.
func clearlyLess(a, b time.Duration) bool { return b != unknown && a <= b-max(minGain, b/3) }

// between returns the measured round trip between two nodes, or unknown.
func (t Table) between(a, b protocol.NodeID) time.Duration {
	if t.Between != nil {
		if trip, measured := t.Between(a, b); measured {
			return trip
		}
	}
	return unknown
}

// gather returns the round trip in which a node has the answers of so many of some nodes. It counts itself.
func gather(id protocol.NodeID, among []protocol.NodeID, needed int,
	trip func(to protocol.NodeID) time.Duration) time.Duration {
	trips := []time.Duration{0}
	for _, other := range without(among, id) {
		trips = append(trips, trip(other))
	}
	if slices.Sort(trips); needed > len(trips) {
		return unknown
	}
	return trips[max(needed, 1)-1]
}

// commitTrip returns the round trip that a commit would take with a node as primary, and the replicas that work now.
func (t Table) commitTrip(id protocol.NodeID) time.Duration {
	replicas := only(t.Quorum.Nodes, func(other protocol.NodeID) bool {
		return t.hears(id, other) && (t.Nodes[other].Obstacle == "" || t.Nodes[other].CoolsDown || t.founding())
	})
	return gather(id, replicas, t.Quorum.Copies, func(to protocol.NodeID) time.Duration { return t.between(id, to) })
}

// founding reports whether no node has data yet, as far as this one knows. No node is ready then.
func (t Table) founding() bool {
	return t.Primary == protocol.NoNode && t.Last == protocol.Position{} && t.Nodes[t.Local].Position == t.Last
}

// ownTrip returns the round trip of this node's commits, and the part of it that is surely distance.
//
// It counts all replicas, also those that are down. So each handover leads to a node that is nearer in a whole cluster
// too, and no node that comes and goes makes the primacy move in a circle.
func (t Table) ownTrip() (measured, firm time.Duration) {
	path := func(to protocol.NodeID) time.Duration { return t.between(t.Local, to) }
	return gather(t.Local, t.Quorum.Nodes, t.Quorum.Copies, path),
		gather(t.Local, t.Quorum.Nodes, t.Quorum.Copies, func(to protocol.NodeID) time.Duration {
			if firm, measured := t.Firm[to]; measured {
				return min(firm, path(to))
			}
			return path(to)
		})
}

func (t Table) keepsUp(id protocol.NodeID) bool { return !t.Nodes[id].Still && !t.Nodes[id].Trails }

// outdone reports whether a rival without a lower priority is clearly nearer to a write quorum than a node.
func (t Table) outdone(id protocol.NodeID, rivals []protocol.NodeID) bool {
	return slices.ContainsFunc(rivals, func(rival protocol.NodeID) bool {
		return t.Nodes[rival].Priority >= t.Nodes[id].Priority && clearlyLess(t.commitTrip(rival), t.commitTrip(id))
	})
}

// nearest returns the first of some nodes that none of the others outdoes, NoNode if there are none. Small changes of
// the round trips do not change it.
func (t Table) nearest(among []protocol.NodeID) protocol.NodeID {
	for _, id := range among {
		if !t.outdone(id, among) {
			return id
		}
	}
	return protocol.NoNode
}

// foremost returns those of some nodes that have the highest priority.
func (t Table) foremost(among []protocol.NodeID) []protocol.NodeID {
	return only(among, func(id protocol.NodeID) bool {
		return count(func(other protocol.NodeID) bool { return t.Nodes[other].Priority > t.Nodes[id].Priority },
			among...) == 0
	})
}

// nearer returns those of some nodes whose commits would take clearly less than own. There are none while this node's
// log fills its links, or while a voter's version cannot tell of an operator's choice.
func (t Table) nearer(own time.Duration, among []protocol.NodeID) []protocol.NodeID {
	return only(among, func(id protocol.NodeID) bool {
		return !t.Upgrading && !t.loaded() && t.keepsUp(id) && clearlyLess(t.commitTrip(id), own)
	})
}

// gain describes what a nearer node would save.
func (t Table) gain(nearer protocol.NodeID) string {
	own, _ := t.ownTrip()
	return fmt.Sprintf("a commit takes %v on node %d, and would take %v on node %d", rounded(own), t.Local,
		rounded(t.commitTrip(nearer)), nearer)
}

func rounded(trip time.Duration) time.Duration {
	return cmp.Or(trip.Round(time.Millisecond), trip.Round(time.Microsecond))
}

// placement is what a primary remembers of its round trip to a write quorum.
type placement struct {
	first    time.Duration // at the start of its primacy
	measured bool          // first is set
	// doubted means that the node has succeeded another, and that its round trip has not yet stayed near first for
	// steadyDelay. What it has grown by is then taken for a queue that follows the primacy.
	doubted bool
	steady  streak
}

// judge returns the round trip of this node that counts against it, and for how long a gain must last.
func (p *placement) judge(t Table) (own, delay time.Duration) {
	now, firm := t.ownTrip()
	if !p.measured && now != unknown && t.Quorum.Copies >= t.majority() { // a write set needs fewer copies
		p.first, p.measured = now, true
	}
	if p.measured && clearlyLess(p.first, now) {
		if p.steady = (streak{}); p.doubted {
			firm = min(firm, p.first)
		}
		return firm, steadyDelay
	}
	p.doubted = !p.steady.lasts(t, t.Local, steadyDelay) && p.doubted
	return firm, priorityDelay
}

// Heirs returns the ready nodes to which this primary may hand over unasked. There are none if it is meant to stay: by
// an operator's choice, by its priority, or because failover is paused.
func (t Table) Heirs() []protocol.NodeID {
	return only(t.Candidates(), func(id protocol.NodeID) bool {
		return !t.Chosen && !t.Paused && t.ready(id) && t.Nodes[id].Priority >= t.Nodes[t.Local].Priority
	})
}

// Founder returns the nearer node for which the first leader of a cluster makes way, and why, or NoNode. It makes one
// such offer, and none if it has data.
func (p *Planner) Founder(t Table) (to protocol.NodeID, why string) {
	offered := func(id protocol.NodeID) bool { offers, _ := p.Offers(t.Now, id); return offers > 0 }
	_, own := t.ownTrip()
	to = t.nearest(t.nearer(own, only(t.Candidates(), func(id protocol.NodeID) bool {
		return t.hears(t.Local, id) && t.keepsLease(id) && t.Nodes[id].Priority >= t.Nodes[t.Local].Priority
	})))
	if to == protocol.NoNode || !t.founding() || count(offered, t.Voters...) > 0 {
		return protocol.NoNode, ""
	}
	return to, t.gain(to)
}

// Detour says what this primary's commits take, and why it stays, if a ready node is clearly nearer to a write quorum.
// Otherwise it returns "".
func (t Table) Detour() string {
	_, own := t.ownTrip()
	to := t.nearest(t.foremost(t.nearer(own, only(t.Candidates(), t.ready))))
	if to == protocol.NoNode || t.Primary != t.Local {
		return ""
	}
	stays := fmt.Sprintf("If node %d does not hand over within a minute, and no load fills its links, run", t.Local)
	switch holder, held := t.Running.Holder(ops.Handover); {
	case t.Nodes[to].Priority < t.Nodes[t.Local].Priority:
		return fmt.Sprintf("%s. Node %d stays for its priority", t.gain(to), t.Local)
	case t.Chosen:
		stays = fmt.Sprintf("Node %d stays, because an operator has chosen it. To go back, run", t.Local)
	case t.Paused:
		stays = fmt.Sprintf("Node %d stays while failover is paused. To move it, run", t.Local)
	case held:
		return fmt.Sprintf("%s. Node %d stays while %v", t.gain(to), t.Local, holder)
	}
	return fmt.Sprintf("%s. %s `aiondb-ha switchover --to %d`", t.gain(to), stays, to)
}

// stranded returns why no primary would last without a voter, although a node that may be primary remains. Otherwise it
// returns "". t.Local is the primary. Nodes that have not reported or measured count as linked and near.
func (t Table) stranded(gone protocol.NodeID) string {
	heirs, best := []protocol.NodeID{t.Primary}, unknown
	if !t.Paused {
		heirs = append(heirs, t.Candidates()...)
	}
	heirs = without(heirs, gone)
	for _, id := range heirs {
		best = min(best, gather(id, without(t.Voters, gone), t.majority(), func(to protocol.NodeID) time.Duration {
			if !t.hears(id, to) && !t.hears(to, id) && t.Nodes[id].Hears != nil && t.Nodes[to].Hears != nil {
				return unknown
			}
			if trip := t.between(id, to); trip != unknown {
				return trip
			}
			return t.Nodes[id].Hears[to].RoundTrip
		}))
	}
	switch {
	case len(heirs) == 0 || best <= t.CheckTimeout/roundTripsPerTimeout:
		return ""
	case best == unknown:
		return fmt.Sprintf("without node %d, no node that may be primary hears a majority: check the links between the "+
			"others", gone)
	}
	cure := "wait until all nodes use the longer one that the cluster chooses"
	if t.Pinned {
		cure = "`aiondb-ha timing auto` lets the cluster choose a longer one"
	}
	return fmt.Sprintf("without node %d, a round trip to a majority takes %v, which is too long for the health check "+
		"timeout of %v: %s", gone, rounded(best), t.CheckTimeout, cure)
}
