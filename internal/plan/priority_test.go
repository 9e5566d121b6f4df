package plan

import (
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// TestModelOfPriorities runs Preference on node 1 for all priorities of nodes 2 and 3. Something stands in the way for
// a while, and handovers fail or succeed.
func TestModelOfPriorities(t *testing.T) {
	explore(t, func(r *run) {
		priority := [4]int{1: choose(r, "node 1", -1, 1), 2: choose(r, "node 2", -1, 1, 2), 3: choose(r, "node 3", 1, 3)}
		obstacle := choose(r, "obstacle", "none", "replica", "pause", "down", "maintenance", "witness", "no vote")
		from, works := choose(r, "from second", 0, 5, 15), choose(r, "handovers work", true, false)
		seconds := 70
		if obstacle == "none" && from == 0 {
			seconds = 2000
		}
		var p Preference
		var wanted protocol.NodeID
		var due, wait int
		for second := range seconds {
			v := View{Now: time.Unix(int64(second), 0), Local: 1, Primary: true, Voters: ids{1, 2, 3}}
			known, eligible := map[protocol.NodeID]int{1: priority[1], 2: priority[2], 3: priority[3]}, ids{1, 2}
			switch {
			case second < from || second >= from+20 || obstacle == "none":
				eligible = v.Voters
			case obstacle == "replica":
				v.Primary, eligible = false, ids{1}
			case obstacle == "pause":
				v.Rules.Paused, eligible = true, ids{1}
			case obstacle == "down":
				delete(known, 3)
			case obstacle == "maintenance":
				v.Rules.Maintenance = ids{3}
			case obstacle == "witness":
				v.Rules.Witnesses = ids{3}
			default:
				v.Voters = eligible
			}
			best := slices.MaxFunc(eligible, func(a, b protocol.NodeID) int { return priority[a] - priority[b] })
			if best != wanted {
				wanted, due, wait = best, second+10, 10
			}
			to := p.Next(v, known)
			if to == protocol.NoNode {
				r.never(best != 1 && second >= due, "the preferred node is not asked in time")
				continue
			}
			r.never(to != best || to == 1, "it hands over to the wrong node")
			r.never(second < due, "it hands over too early")
			p.Done(v.Now, works)
			wait = min(2*wait, 600)
			if due = second + wait; works { // and node 1 is elected again at once
				wanted = protocol.NoNode
			}
		}
	})
}
