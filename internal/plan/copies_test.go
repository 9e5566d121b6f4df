package plan

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/protocol"
)

// copiesWorld is a primary, node 1, that writes one record in each tick. The limits are those of the manual.
type copiesWorld struct {
	*run
	View
	planner  Copies
	reported [6]protocol.LSN // the last position that each node has reported
	lagged   [6]protocol.LSN // when it was last more than a second behind
	slow     bool            // the database confirms no new quorum
	holdsAll set             // the nodes that surely have every acknowledged write
}

const ticksPerSecond = 2

// TestModelOfWriteSets runs Copies in time, in clusters of several shapes. Two periods of faults are followed by
// one without.
//
//test:long
func TestModelOfWriteSets(t *testing.T) {
	const silent = -1
	explore(t, func(r *run) {
		shape := choose(r, "voters and witnesses", [2]set{0b111, 0b100}, [2]set{0b11111, 0b11000},
			[2]set{0b11111, 0b10000}, [2]set{0b111, 0})
		w := copiesWorld{run: r, holdsAll: 1, View: View{Local: 1, Primary: true, Epoch: 2, Voters: shape[0].ids(),
			Now: time.Unix(1, 0), Position: protocol.Position{LSN: 100}, Rules: machine.Rules{Witnesses: shape[1].ids()}}}
		w.pass(1, 0, 0)
		for period := range 2 {
			w.pass(choose(r, "ticks", 4, 14), choose(r, "lag of node 2", 0, 2, 4, 99, silent),
				choose(r, "lag of node 3", 0, silent))
			if period == 0 {
				w.happens(choose(r, "then", "nothing", "a slow database", "a permit",
					"a removal", "no witness", "a time as replica"))
			}
		}
		w.slow = false
		w.pass(8*ticksPerSecond, 0, 0)
		if final := w.Rules.WriteSet; w.data().len()*2 > len(w.Voters) {
			r.never(!final.Empty(), "the write set stays although all keep up")
		} else {
			r.never(setOf(final.Complete) != w.data(), "a node that keeps up never becomes complete")
		}
	})
}

func (w *copiesWorld) data() set { return setOf(w.Voters) &^ setOf(w.Rules.Witnesses) }

func (w *copiesWorld) happens(event string) {
	switch event {
	case "a permit":
		w.Rules.WriteSet, w.holdsAll = machine.WriteSet{Nodes: ids{1, 2}, Complete: ids{2}}, 1
	case "a slow database":
		w.slow = true
	case "a removal":
		w.Voters = (setOf(w.Voters) &^ 0b10).ids()
	case "no witness":
		w.Voters = w.data().ids()
	case "a time as replica":
		w.Primary = false
		w.pass(10, 0, 0)
		w.Primary, w.Voters = true, w.Voters[1:] // and one without a vote
		w.pass(1, 0, 0)
		w.Voters = append(ids{1}, w.Voters...)
	}
}

// pass lets ticks pass in which nodes 2 and 3 are some records behind.
func (w *copiesWorld) pass(ticks, second, third int) {
	for range ticks {
		w.Now, w.Position.LSN = w.Now.Add(time.Second/ticksPerSecond), w.Position.LSN+1
		others, plans := w.planner.Watch(w.View)
		w.never(plans != (w.Primary && w.data().has(0) && (w.data().len() < len(w.Voters) || !w.Rules.WriteSet.Empty())),
			"it plans without need, or not at all")
		if !plans {
			w.reported = [6]protocol.LSN{}
			continue
		}
		w.never(setOf(others) != w.data()&^1, "it asks other nodes than those with data")
		now, positions, up, steady := w.Position.LSN, Positions{}, set(1), set(0)
		for _, id := range others {
			if w.reported[id] == 0 { // a new primary gives each node time
				w.reported[id], w.lagged[id] = now, now
			}
			if lag := [6]int{2: second, 3: third}[id]; lag >= 0 {
				at := now - protocol.LSN(lag)
				if lag < 99 {
					at = max(at, w.reported[id])
				}
				positions[id], w.reported[id] = protocol.Position{LSN: at}, max(at, w.reported[id])
			}
			if now-w.reported[id] > ticksPerSecond {
				w.lagged[id] = now
			}
			if now-w.reported[id] <= 2*ticksPerSecond {
				up |= setOf(ids{id})
			}
			if now-w.lagged[id] >= 5*ticksPerSecond {
				steady |= setOf(ids{id})
			}
		}
		w.commit(w.planner.Next(w.View, positions), up, steady)
		w.never(len(w.planner.marks) > 3*ticksPerSecond, "its memory grows")
	}
}

// commit checks a plan. The database confirms its quorum when the plan stays the same for a tick.
func (w *copiesWorld) commit(next machine.WriteSet, up, steady set) {
	before, usual := w.Rules.WriteSet, len(w.Voters)/2+1
	was, is, complete := setOf(before.Nodes), setOf(next.Nodes), setOf(next.Complete)
	w.never(complete&^(w.holdsAll&is) != 0, "a node is complete although it may lack a write")
	w.never(is == 0 && was != 0 && w.holdsAll.len() < usual, "the write set ends before a usual quorum has all")
	w.never(next.Lacks(1), "the primary is not complete")
	w.never(is&^up != 0 || is == 0 && up.len() < usual, "writes wait for a node that does not keep up")
	w.never(was == 0 && is != 0 && (up.len() >= usual || is != up), "writes get fewer copies without need")
	if was != 0 && is != 0 && !before.Lacks(1) {
		w.never((was&^is|setOf(before.Complete)&^complete)&up != 0, "a node that keeps up is dropped")
		w.never(is&^was&^steady != 0, "a node counts again too early")
		w.never(was&^up == 0 && steady&^is != 0, "a steady node does not count again")
	}
	if !next.Equal(before) {
		own := protocol.Fork{Epoch: w.Epoch, NodeID: 1}
		w.never(w.MayCommit(own, before) != nil, "the primary cannot commit its plan")
		w.never(w.MayCommit(own, next) == nil, "a plan replaces a write set that it has not seen")
		w.never(w.MayCommit(protocol.Fork{Epoch: w.Epoch + 1, NodeID: 1}, before) == nil, "a plan outlasts its epoch")
		w.never(w.MayCommit(protocol.Fork{Epoch: w.Epoch, NodeID: 2}, before) == nil, "another leader commits a plan")
		w.Rules.WriteSet = next
	} else if !w.slow {
		w.Confirmed = w.Rules.WriteQuorum(1, w.Voters)
	}
	if w.holdsAll = 1; w.Confirmed.Copies == len(w.Confirmed.Nodes) {
		w.holdsAll |= setOf(w.Confirmed.Nodes)
	}
}
