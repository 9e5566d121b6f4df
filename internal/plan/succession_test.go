package plan

import (
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/election"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// trio is the truth about three nodes, of which node 1 leads. Its arrays are indexed by node.
type trio struct {
	witness  protocol.NodeID
	down     [4]bool
	broken   [4]bool // the node reports an obstacle
	position [4]protocol.LSN
	link     [4][4]string // "" for a quick one, "slow" or "cut"
}

var founders = ids{1, 2, 3}

func anyTrio(r *run, positions ...protocol.LSN) (w trio) {
	w.witness, w.position[1] = choose(r, "witness", protocol.NoNode, 3), 2
	for _, id := range founders[1:] {
		state := choose(r, id, "well", "down", "broken")
		if w.down[id], w.broken[id] = state == "down", state == "broken"; id != w.witness {
			w.position[id] = choose(r, "at", positions...)
		}
	}
	for _, pair := range [][2]int{{1, 2}, {1, 3}, {2, 3}} {
		state := choose(r, pair, "", "slow", "cut")
		w.link[pair[0]][pair[1]], w.link[pair[1]][pair[0]] = state, state
	}
	return w
}

func (w trio) hears(a, b protocol.NodeID) bool {
	return !w.down[a] && !w.down[b] && w.link[a][b] != "cut"
}

// table returns what node 1 can know.
func (w trio) table(second int, surveyed bool) succession.Table {
	t := succession.Table{Now: time.Unix(int64(second), 0), Local: 1, Voters: founders, Surveyed: surveyed, Leased: true,
		Quorum: protocol.NewWriteQuorum(founders, ids{w.witness}), CheckTimeout: time.Second,
		Nodes: map[protocol.NodeID]succession.Node{}}
	for _, id := range founders {
		n := succession.Node{Witness: id == w.witness}
		if w.hears(1, id) {
			n.Alive, n.Hears = true, map[protocol.NodeID]succession.Link{}
			n.Obstacle = map[bool]string{true: "broken"}[w.broken[id]]
			if surveyed || id == 1 {
				n.Answered, n.Position.LSN = true, w.position[id]
			}
			for _, other := range only(without(founders, id), func(other protocol.NodeID) bool { return w.hears(id, other) }) {
				n.Hears[other] = succession.Link{Ready: !w.broken[other],
					RoundTrip: map[string]time.Duration{"slow": time.Second}[w.link[id][other]]}
			}
		}
		t.Nodes[id] = n
	}
	return t
}

// wins holds the real ballot of a node, which passes over all others.
func (w trio) wins(id protocol.NodeID) bool {
	at := func(id protocol.NodeID) protocol.Position { return protocol.Position{LSN: w.position[id]} }
	ballot := election.New(election.Config{Local: id, Voters: founders, Epoch: 1, Position: at(id), Timeout: time.Second,
		PassedOver: without(founders, id)}, time.Unix(0, 0))
	for _, voter := range only(founders, func(voter protocol.NodeID) bool { return w.hears(id, voter) }) {
		ballot.Answer(time.Unix(0, 0), election.Voter{ID: voter, Floor: 1, PromisedTo: id, Position: at(voter)}.
			Decide(protocol.BallotRequest{Epoch: 1, CandidateID: id, Position: at(id)}))
	}
	ballot.Tick(time.Unix(1, 0))
	return id != w.witness && ballot.Outcome().Result == election.Won
}

// serves reports whether a node that node 1 hears would win, keep its lease and find a second copy.
func (w trio) serves(id protocol.NodeID) bool {
	return w.hears(1, id) && !w.broken[id] && w.wins(id) && slices.ContainsFunc(without(founders, id),
		func(other protocol.NodeID) bool { return w.hears(id, other) && w.link[id][other] == "" })
}

// TestModelOfResignations compares the planner of a node that cannot commit with real ballots, in every trio.
//
//test:long
func TestModelOfResignations(t *testing.T) {
	explore(t, func(r *run) {
		w, fault := anyTrio(r, 1, 2, 3), choose(r, "node 1", "is stuck", "has no lease", "replays", "recovers", "works")
		paused, promoting := choose(r, "paused", false, true), fault == "replays" || fault == "recovers"
		var p succession.Planner
		next := func(second int, surveyed bool) succession.Step {
			t := w.table(second, surveyed)
			text := func(of string) string { return map[string]string{of: of}[fault] }
			t.CannotCommit, t.Backlog, t.Recovery = text("is stuck"), text("replays"), text("recovers")
			if t.Paused, t.Leased, t.Promoting = paused, fault != "has no lease", promoting; !promoting {
				t.Primary = 1
			}
			return p.Next(t)
		}
		r.never(next(0, false).Do != "" || next(1, false).Do != "", "it acts too early")
		resigns := next(2, false).Do == succession.Survey && next(2, true).Do == succession.Resign
		hidden := w.witness == 3 && !w.hears(1, 2) && w.hears(1, 3) && w.hears(3, 2) && !w.broken[2]
		if !resigns {
			must := !paused && fault != "works"
			r.never(must && (w.serves(2) || w.serves(3)), "it stays although another node would serve")
			r.never(must && hidden && promoting, "its promotion goes on although the witness hears a ready node")
			return
		}
		r.never(paused || fault == "works", "it resigns without a right to")
		r.never(!w.wins(2) && !w.wins(3), "it resigns although no other node can win")
		r.never(!promoting && !slices.ContainsFunc(founders[1:], func(id protocol.NodeID) bool {
			return id != w.witness && w.hears(1, id) && !w.broken[id] && (w.link[id][1] == "" || w.link[2][3] == "")
		}), "it resigns although no other node could keep a lease")
		way, err := p.Offer(w.table(2, false), protocol.NoNode)
		r.never(err != nil || !w.hears(1, way.To), "its offer cannot arrive")
	})
}

// TestModelOfOffers lets a leader that must not be primary offer leadership once a second, and no offer succeeds. Node
// 2 may hear nobody for a while.
//
//test:long
func TestModelOfOffers(t *testing.T) {
	explore(t, func(r *run) {
		w, muteFor := anyTrio(r, 2), choose(r, "node 2 is mute for", 0, 80)
		var p succession.Planner
		var lastOffer [4]int
		inVain := 0
		for second := 1; second <= muteFor+6; second++ {
			t := w.table(second, false)
			if second <= muteFor {
				clear(t.Nodes[2].Hears)
			}
			way, _ := p.Offer(t, protocol.NoNode) // an error is no offer
			for _, id := range founders[1:] {
				if p.Last(t.Now, id, succession.Offer).Equal(t.Now) {
					lastOffer[id] = second
					r.never(id == w.witness, "a witness is chosen")
					r.never(way.To != id && (w.hears(1, id) || !w.hears(way.To, id)), "the offer takes a wrong way")
				}
			}
			if second <= muteFor && w.hears(1, 2) && lastOffer[2] == second {
				inVain++
			}
			r.never(inVain > 4, "epochs are used for a node that cannot be elected") // after 0, 10, 30 and 70 s
			for _, id := range without(founders[1:], w.witness) {
				third := 5 - id
				reached := w.hears(1, id) || w.hears(1, third) && w.hears(third, id) && !w.broken[id]
				r.never(way.Patient && lastOffer[id] == second && !reached, "it waits for a node that is gone")
				r.never(second > muteFor+3 && reached && second-lastOffer[id] > 1, "a candidate misses its turn")
				r.never(second > muteFor+3 && lastOffer[id] == second && reached && !w.hears(1, way.To), "the offer is lost")
			}
		}
	})
}

// TestModelOfPriorities runs the planner of node 1 for all priorities of nodes 2 and 3. Something stands in the way for
// a while, and handovers fail or succeed. One that fails may begin an epoch.
//
//test:long
func TestModelOfPriorities(t *testing.T) {
	explore(t, func(r *run) {
		priority := [4]int{1: choose(r, "node 1", -1, 1), 2: choose(r, "node 2", -1, 1, 2), 3: choose(r, "node 3", 1, 3)}
		obstacle := choose(r, "obstacle", "none", "replica", "pause", "down", "broken", "maintenance", "witness", "no vote")
		from, result := choose(r, "from second", 0, 5, 15), choose(r, "handovers", "work", "fail", "fail late")
		seconds := 70
		if obstacle == "none" && from == 0 && priority[1] < priority[2] {
			seconds = 2000
		}
		var p succession.Planner
		var epoch protocol.Epoch
		var wanted protocol.NodeID
		var since int
		var wait, rested [4]int
		for second := range seconds {
			now := obstacle
			if second < from || second >= from+20 {
				now = "none"
			}
			w := trio{down: [4]bool{3: now == "down"}, broken: [4]bool{3: now == "broken"}}
			t, eligible := w.table(second, false), ids{1, 2}
			for id, n := range t.Nodes {
				n.Priority, n.Maintenance, n.Witness = priority[id], id == 3 && now == "maintenance", id == 3 && now == "witness"
				t.Nodes[id] = n
			}
			switch t.Primary, t.Epoch = 1, epoch; now {
			case "none":
				eligible = founders
			case "replica": // its planner is not asked, and it is primary of a later epoch afterwards
				epoch, wanted = epoch+1, protocol.NoNode
				continue
			case "pause":
				t.Paused, eligible = true, ids{1}
			case "no vote":
				t.Voters = eligible
			}
			best := slices.MaxFunc(eligible, func(a, b protocol.NodeID) int { return priority[a] - priority[b] })
			if best != wanted {
				wanted, since = best, second
			}
			step, due := p.Next(t), best != 1 && second >= max(since+10, rested[best])
			if step.Do == "" {
				r.never(due, "the preferred node is not asked in time")
				continue
			}
			r.never(step != succession.Step{Do: succession.Prefer, To: best, Spares: ops.Work},
				"it hands over to the wrong node")
			r.never(!due, "it hands over too early")
			if wanted = protocol.NoNode; result != "fail" { // node 1 is elected again at once
				epoch++
			}
			if result == "work" {
				p.HandedOver(1, best)
				continue
			}
			p.Note(t.Now, best, succession.Handover)
			wait[best] = min(max(2*wait[best], 10), 600)
			rested[best] = second + wait[best]
		}
	})
}

// A primary that cannot serve a part of the data leaves only for a ready node that has shown that it can.
func TestModelOfBetterNodes(t *testing.T) {
	explore(t, func(r *run) {
		w, better := anyTrio(r, 2), choose(r, "better", protocol.NoNode, 2, 3)
		paused := choose(r, "paused", false, true)
		var p succession.Planner
		next := func(second int) succession.Step {
			t := w.table(second, false)
			t.Primary, t.Paused, t.Better = 1, paused, ids{better}
			return p.Next(t)
		}
		r.never(next(100).Do != "" || next(109).Do != "", "it acts too early")
		if step := next(110); step.Do != "" {
			r.never(paused || step.Do != succession.Prefer || step.To != better || w.broken[better], "it leaves in vain")
		} else {
			r.never(!paused && better != protocol.NoNode && w.serves(better), "it stays although another node is better")
		}
	})
}
