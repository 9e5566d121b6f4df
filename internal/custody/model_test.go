package custody

import (
	"flag"
	"fmt"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

// The model has three voters with data. Raft, the lease and the fence are taken as given, so an election is one
// step. A log is a text: a letter for its database, and then the timeline of each record as a digit.
const (
	modelNodes  = 3
	firstEpoch  = 2 // adopted data has timeline 1
	modelEpochs = 3
	foreignLog  = "z22"
)

var modelRecords = flag.Int("model.records", 2, "the longest log in TestModelOfCopies")

type world struct {
	logs      [modelNodes]string
	confirmed [modelNodes]protocol.Position
	follows   [modelNodes]bool
	forks     [modelEpochs]protocol.Fork
	epochs    int
	primary   int // -1: none
	database  Database
	committed bool
	permit    Permit
	acked     string // the log that must survive
	spared    string // what the operator expects to survive the permit
	records   int    // the longest log
	mistakes  int    // that the operator may still make
	violation string
}

// without names the rule that a search leaves out.
type without string

func nodeID(i int) protocol.NodeID { return protocol.NodeID(i + 1) }

func (w world) copy(i int) Copy {
	log := w.logs[i]
	if log == "" {
		return Copy{Identifies: true}
	}
	return Copy{Identifies: true, Database: log[:1],
		Position: protocol.Position{Timeline: protocol.Epoch(log[len(log)-1] - '0'), LSN: protocol.LSN(len(log) - 1)}}
}

func (w world) facts(rule without) Facts {
	f := Facts{History: w.forks[:w.epochs], Confirmed: map[protocol.NodeID]protocol.Position{}}
	for i, p := range w.confirmed {
		if rule != "confirmed positions" {
			f.Confirmed[nodeID(i)] = p
		}
	}
	if w.committed && rule != "the identity of the database" {
		f.Database = &w.database
	}
	if w.permit.Node != protocol.NoNode {
		if f.Permit = &w.permit; rule == "the position in a permit" {
			f.Permit.Position = protocol.Position{}
		}
	}
	return f
}

func commonLog(a, b string) string {
	for !strings.HasPrefix(a, b) || len(b) == 1 {
		b = b[:len(b)-1]
	}
	return b
}

// elect lets i ask one voter. All nodes answer whether they have data.
func (w world) elect(f Facts, rule without, i, voter int) world {
	own := w.copy(i)
	position, err := f.Voter(nodeID(voter), w.copy(voter), own)
	if w.epochs == modelEpochs || position.Compare(own.Position) > 0 || err != nil && rule != "the check of voters" ||
		f.Candidate(nodeID(i), own) != nil && rule != "the check of candidates" {
		return w
	}
	if f.Founds(own) && rule != "the answers of all nodes" {
		copies := map[protocol.NodeID]Copy{1: w.copy(0), 2: w.copy(1), 3: w.copy(2)}
		if _, err := f.First(nodeID(i), []protocol.NodeID{1, 2, 3}, copies); err != nil {
			return w
		}
	}
	if !strings.HasPrefix(w.logs[i], w.acked) && (f.Permit == nil || !strings.HasPrefix(w.logs[i], w.spared)) {
		w.violation = fmt.Sprintf("%q is promoted, and %q was acknowledged", w.logs[i], w.acked)
	}
	epoch := protocol.Epoch(firstEpoch + w.epochs)
	if d := f.Promoting(epoch, own); d != nil {
		w.database, w.committed = *d, true
	}
	w.forks[w.epochs] = protocol.Fork{Epoch: epoch, NodeID: nodeID(i), Parent: own.Position.Timeline,
		LSN: own.Position.LSN}
	w.epochs++
	w.acked = commonLog(w.acked, w.logs[i])
	w.primary, w.follows, w.permit, w.spared = i, [modelNodes]bool{}, Permit{}, ""
	return w
}

func (w world) write(f Facts, i int) world {
	if w.primary != i || len(w.logs[i]) > w.records || w.epochs == modelEpochs {
		return w
	}
	if w.logs[i] == "" {
		w.logs[i] = string(rune('a' + w.epochs))
	}
	w.logs[i] += fmt.Sprint(f.LastEpoch())
	if d := f.Serving(f.LastEpoch(), w.copy(i)); d != nil {
		w.database, w.committed = *d, true
	}
	return w
}

// follow makes i a replica, or copies one more record to it.
func (w world) follow(f Facts, rule without, i int) world {
	if w.primary < 0 || w.primary == i || w.epochs == modelEpochs {
		return w
	}
	source := w.logs[w.primary]
	switch {
	case w.follows[i] && w.logs[i] != source:
		w.logs[i] = source[:max(len(w.logs[i]), 1)+1]
		if w.copy(i).Position.Timeline == f.LastEpoch() && len(w.logs[i]) > len(w.acked) {
			w.acked = w.logs[i]
		}
	case !w.follows[i] && f.Foreign(nodeID(i), w.copy(i)) == nil:
		if f.Lacks(nodeID(i), w.copy(i)) != nil && rule != "catching up with the primary" {
			w.confirmed[i] = Later(w.confirmed[i], w.copy(w.primary).Position)
		}
		if w.logs[i] != "" && !strings.HasPrefix(source, w.logs[i][:1]) {
			w.violation = fmt.Sprintf("%q is overwritten by %q", w.logs[i], source)
		}
		w.logs[i], w.follows[i] = commonLog(w.logs[i], source), true
	}
	return w
}

func (w world) sample(f Facts, i int) world {
	if f.Owns(w.copy(i)) && w.mistakes > 0 {
		w.confirmed[i] = Later(w.confirmed[i], w.copy(i).Position)
	}
	return w
}

// swap gives i another log, if any node can notice that.
func (w world) swap(i int, log string) world {
	next := w
	next.logs[i], next.follows[i] = log, false
	if next.mistakes--; w.primary == i {
		next.primary = -1
	}
	noticed := next.copy(i).Position.Compare(w.facts("").kept(w.confirmed[i])) < 0
	if log == foreignLog {
		noticed = w.database.ID != ""
	}
	if w.mistakes == 0 || !noticed {
		return w
	}
	return next
}

func (w world) givePermit(f Facts, rule without, i int) world {
	term := uint64(f.LastEpoch())
	if w.primary < 0 || rule == "no permit beside a primary" {
		term++
	}
	if w.permit.Node == protocol.NoNode && f.Permissible(term, nodeID(i), w.copy(i)) == nil {
		w.permit, w.spared = Permit{nodeID(i), w.copy(i).Position}, commonLog(w.acked, w.logs[i])
	}
	return w
}

func (w world) successors(rule without) []world {
	f, deposed := w.facts(rule), w
	deposed.primary, deposed.follows = -1, [modelNodes]bool{}
	all := []world{deposed}
	for i := range modelNodes {
		followed := w.follow(f, rule, i)
		if f.Permit != nil && followed.acked != w.acked {
			followed.spared = followed.acked // the operator has not seen this write
		}
		all = append(all, followed, w.write(f, i), w.sample(f, i), w.givePermit(f, rule, i), w.swap(i, ""),
			w.swap(i, foreignLog))
		if w.primary < 0 {
			all = append(all, w.elect(f, rule, i, (i+1)%modelNodes), w.elect(f, rule, i, (i+2)%modelNodes))
		}
		for keep := 2; keep < len(w.logs[i]); keep++ {
			all = append(all, w.swap(i, w.logs[i][:keep]))
		}
	}
	return all
}

// search returns the shortest way to a violation, and the number of states.
func search(rule without, records int) (way string, states int) {
	queue := []world{{primary: -1, mistakes: 1},
		{primary: -1, mistakes: 1, logs: [modelNodes]string{"a11", "a1"}, acked: "a11"},
		{primary: -1, logs: [modelNodes]string{"a11", "y1"}, acked: "both"}}
	from := map[world]int{}
	for i := range queue {
		queue[i].records = records
		from[queue[i]] = -1
	}
	for at := 0; at < len(queue); at++ {
		for _, next := range queue[at].successors(rule) {
			if next.violation != "" {
				for way = next.violation; at >= 0; at = from[queue[at]] {
					way = fmt.Sprintf("%+v\n%s", queue[at], way)
				}
				return way, len(queue)
			}
			symmetric := next.epochs == 1 && next.forks[0].NodeID != 1 && next.forks[0].LSN == 0
			if _, seen := from[next]; !seen && next.epochs < modelEpochs && !symmetric {
				from[next] = at
				queue = append(queue, next)
			}
		}
	}
	return "", len(queue)
}

// No order of elections, writes, permits and wrong disks loses a write that no permit covers, or overwrites
// another database.
//
//test:long
func TestModelOfCopies(t *testing.T) {
	way, states := search("", *modelRecords)
	if t.Logf("%d states", states); way != "" {
		t.Error(way)
	}
}

//test:long
func TestModelNeedsEveryRule(t *testing.T) {
	for _, rule := range []without{"the identity of the database", "the answers of all nodes", "confirmed positions",
		"the check of candidates", "the check of voters", "catching up with the primary", "the position in a permit",
		"no permit beside a primary"} {
		if way, states := search(rule, 2); way == "" {
			t.Errorf("nothing is lost in %d states without %s", states, rule)
		}
	}
}
