package plan

import (
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// atlas is the truth about nodes at three sites. Node 4 is at the site of node 1, and node 5 at that of node 2.
type atlas struct {
	voters  ids
	apart   [3]time.Duration // the sites 1 and 2, 1 and 3, 2 and 3
	queue   time.Duration    // on the links of the primary
	primary protocol.NodeID
	down    protocol.NodeID
}

func (w atlas) path(a, b protocol.NodeID) time.Duration {
	if a, b = (a-1)%3, (b-1)%3; a == b {
		return 0
	}
	return w.apart[a+b-1]
}

// commit returns the round trip of a node's commits in a whole cluster without queues.
func (w atlas) commit(id protocol.NodeID) time.Duration {
	var trips []time.Duration
	for _, other := range w.voters {
		trips = append(trips, w.path(id, other))
	}
	slices.Sort(trips)
	return trips[len(trips)/2]
}

// table returns what the primary knows. It cannot tell a queue from distance.
func (w atlas) table(second int, epoch protocol.Epoch) succession.Table {
	t := succession.Table{Now: time.Unix(int64(second), 0), Local: w.primary, Primary: w.primary, Voters: w.voters,
		Epoch: epoch, Leased: true, Quorum: protocol.NewWriteQuorum(w.voters, nil), CheckTimeout: time.Hour,
		Nodes: map[protocol.NodeID]succession.Node{}}
	t.Between = func(a, b protocol.NodeID) (time.Duration, bool) {
		if a == w.primary || b == w.primary {
			return w.path(a, b) + w.queue, true
		}
		return w.path(a, b), true
	}
	for _, id := range without(w.voters, w.down) {
		n := succession.Node{Alive: true, Hears: map[protocol.NodeID]succession.Link{}}
		for _, other := range without(w.voters, id, w.down) {
			n.Hears[other] = succession.Link{Ready: true}
		}
		t.Nodes[id] = n
	}
	return t
}

// TestModelOfDistance lets the primacy wander among the planners of all nodes, in every layout. A replica may come and
// go, or a load may fill the queues of whichever node is primary.
//
//test:long
func TestModelOfDistance(t *testing.T) {
	const ms, seconds, step = time.Millisecond, 150, 5
	explore(t, func(r *run) {
		w := atlas{voters: choose(r, "voters", founders, ids{1, 2, 3, 4, 5}), primary: choose(r, "primary", founders...)}
		for i := range w.apart {
			w.apart[i] = choose(r, "apart", 1*ms, 4*ms, 30*ms, 150*ms)
		}
		trouble := choose(r, "trouble", "none", "a load", "a node comes and goes")
		var planners [6]succession.Planner
		moves, began := 0, 0
		for second := 0; second < seconds; second += step {
			for _, id := range without(w.voters, w.primary) {
				planners[id].Replaced(time.Time{}, w.primary)
			}
			w.queue, w.down = 0, protocol.NoNode
			if trouble == "a load" && second > began { // the round trips of the last seconds count
				w.queue = 200 * ms
			} else if trouble == "a node comes and goes" && second/45%2 == 1 {
				w.down = without(w.voters, w.primary)[0]
			}
			next := planners[w.primary].Next(w.table(second, protocol.Epoch(moves)))
			if next.Do == "" {
				continue
			}
			r.never(next.Do != succession.Prefer || next.To == w.down, "it takes a wrong step")
			r.never(second-began < 10, "it hands over too early")
			if trouble == "a load" {
				r.never(moves > 0 && w.commit(next.To) >= w.commit(w.primary), "the primacy flees from its own load")
			} else {
				r.never(w.commit(next.To)+5*ms > w.commit(w.primary), "it hands over without a gain")
				r.never(trouble == "none" && second > 10, "it takes too long, or more than one handover")
			}
			w.primary, began, moves = next.To, second+step, moves+1
		}
		for _, id := range w.voters {
			r.never(trouble != "a load" && w.commit(id)+20*ms < w.commit(w.primary), "the primary stays far")
		}
	})
}
