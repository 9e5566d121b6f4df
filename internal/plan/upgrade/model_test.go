package upgrade

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	modelNodes  = 3
	firstEpoch  = 1
	old, fresh  = "old", "new"
	modelSource = 0
	maxWorlds   = 600_000
)

var (
	modelIDs    = []protocol.NodeID{1, 2, 3}
	modelQuorum = protocol.NewWriteQuorum(modelIDs, nil)
	errTask     = errors.New("it fails")

	modelFaults = flag.Int("faults", 1, "how many faults TestModelOfUpgrades combines")
)

// stored is an Order that can be compared.
type stored struct {
	phase  Phase
	end    protocol.LSN
	new    string
	stages [modelNodes]Stage
}

func (s stored) order() Order {
	o := Order{ID: 1, Request: Request{Version: 18}, Phase: s.phase, Source: modelSource + 1, Epoch: firstEpoch, Old: old,
		New: s.new}
	if s.end != 0 {
		o.End = protocol.Position{Timeline: firstEpoch, LSN: s.end}
	}
	for i, stage := range s.stages {
		o.Nodes = append(o.Nodes, Node{ID: modelIDs[i], Stage: stage})
	}
	return o
}

func store(o Order) stored {
	s := stored{phase: o.Phase, end: o.End.LSN, new: o.New}
	for i, n := range o.Nodes {
		s.stages[i] = n.Stage
	}
	return s
}

// machine is one node. Its rows are the number of writes that its tables have, and position is what it claims. A
// replica that was linked from stale files claims more than it has.
type machine struct {
	database       string // "": its data was set aside
	rows, position protocol.LSN
	staged         protocol.LSN // the rows of the new data beside the old; 0: there is none
	down           bool

	// Lost in a crash:
	sealed   bool
	did      Task
	finished Task // its outcome is not committed yet
	failed   bool
}

// world is a cluster with an order. A promotion has two steps, because the order can change between them.
type world struct {
	order       stored
	nodes       [modelNodes]machine
	leader      int // -1: none
	newTerm     bool
	primary     int // -1: none
	candidate   int // it has passed its checks, and commits its fork next; -1: none
	epoch       protocol.Epoch
	established protocol.Epoch
	lastPrimary int
	acked       protocol.LSN
	faults      int // that may still happen
	wrong       string
}

func (w *world) database() string {
	if (Order{Phase: w.order.phase}).Replaces() {
		return fresh
	}
	return old
}

func (w *world) view(i int) View {
	v := View{Order: w.order.order(), Local: modelIDs[i], Leads: w.leader == i, Serves: w.primary == i,
		Last: protocol.Fork{Epoch: w.epoch, NodeID: modelIDs[w.lastPrimary]}, Established: w.established,
		Database: w.database(), Quorum: modelQuorum, Members: modelIDs, Did: w.nodes[i].did}
	for j, n := range w.nodes {
		if n.down {
			v.Silent = append(v.Silent, modelIDs[j])
		}
	}
	return v
}

// commit stores an order, and reports whether the leader has accepted it.
func (w *world) commit(o Order) bool {
	term := uint64(firstEpoch)
	if w.newTerm {
		term++
	}
	if w.leader < 0 || !o.MayCommit(w.order.phase, term) {
		return false
	}
	if o.Phase == Switched && w.order.phase != Switched &&
		w.count(func(n machine) bool { return n.staged >= w.acked }) < modelQuorum.Copies {
		w.wrong = "no write quorum has the new data at the point of no return"
	}
	w.order = store(o)
	return true
}

func (w *world) count(meets func(machine) bool) (n int) {
	for _, m := range w.nodes {
		if meets(m) {
			n++
		}
	}
	return n
}

// work does a task as an Engine must, and reports whether it has succeeded.
func (w *world) work(i int, t Task) bool {
	n, o := &w.nodes[i], w.order.order()
	links := o.Links(n.database, protocol.Position{Timeline: firstEpoch, LSN: n.position})
	link := func() bool {
		sender := w.count(func(m machine) bool { return !m.down && (m.staged != 0 || m.database == fresh) }) > 0
		if n.staged == 0 && links && sender {
			n.staged = n.rows
		}
		return n.staged != 0
	}
	switch t {
	case Seal:
		n.sealed = w.primary == i
		return n.sealed
	case Convert:
		if n.sealed {
			n.staged = n.rows
		}
		return n.sealed
	case CatchUp:
		return links
	case Link:
		return link()
	case Switch, Finish:
		switch {
		case n.database != old:
		case link():
			n.database, n.rows, n.position, n.staged = fresh, n.staged, o.End.LSN, 0
		case t == Finish:
			n.database, n.rows, n.position = "", 0, 0
		default:
			return false
		}
		w.unseal(i)
	case Undo:
		n.staged = 0
		w.unseal(i)
	}
	return true
}

// unseal lets a sealed node begin a new term.
func (w *world) unseal(i int) {
	if w.nodes[i].sealed && w.primary == i {
		w.primary, w.newTerm = -1, true
	}
	w.nodes[i].sealed = false
}

// next calls visit for each world that can follow. fault marks the steps that a healthy cluster does not take.
func (w world) next(visit func(to world, fault bool, what string, node int)) {
	try := func(fault bool, what string, node int, step func(*world) bool) {
		to := w
		if fault {
			to.faults--
		}
		if to.faults >= 0 && step(&to) && to != w {
			visit(to, fault, what, node+1)
		}
	}
	try(true, "cancel", -1, func(w *world) bool { o, err := w.view(0).Cancel(); return err == nil && w.commit(o) })
	for i, n := range w.nodes {
		if n.down {
			try(false, "start", i, func(w *world) bool { w.nodes[i].down = false; return true })
			continue
		}
		try(true, "kill", i, func(w *world) bool { return w.kill(i) })
		try(w.leader >= 0, "elect", i, func(w *world) bool {
			w.elect(i)
			return w.count(func(m machine) bool { return !m.down }) >= 2
		})
		try(false, "step down", i, func(w *world) bool {
			w.primary = -1
			return w.leader != i && w.newTerm && i == w.lastPrimary
		})
		try(false, "offer the leadership", i, func(w *world) bool {
			may := w.leader >= 0 && w.primary != w.leader && w.candidate < 0 && w.wins(i) && !w.wins(w.leader)
			w.elect(i)
			return may
		})
		try(false, "ballot", i, func(w *world) bool {
			may := w.leader == i && w.newTerm && w.primary != i && !Order{Phase: w.order.phase}.HoldsElections() && w.wins(i)
			w.candidate = i
			return may
		})
		try(false, "fork", i, func(w *world) bool { return w.fork(i) })
		try(false, "write", i, func(w *world) bool {
			w.nodes[i].rows, w.nodes[i].position = n.rows+1, n.position+1
			return w.primary == i && w.leader == i && !n.sealed && n.position < 2
		})
		try(false, "follow", i, func(w *world) bool { return w.follow(i) })
		v := w.view(i)
		if o, due := v.Advance(); due {
			try(false, "advance", i, func(w *world) bool { return w.commit(o) })
		}
		if n.finished != "" {
			try(false, "report", i, func(w *world) bool { return w.report(i) })
		} else if t := v.Task(); t != "" {
			try(false, string(t), i, func(w *world) bool {
				w.nodes[i].failed = !w.work(i, t)
				w.nodes[i].finished = t
				return t == Seal || t == Convert || t == Link || w.report(i) // the others change no decision meanwhile
			})
			try(true, "fail to "+string(t), i, func(w *world) bool {
				w.nodes[i].finished, w.nodes[i].failed = t, true
				return w.report(i)
			})
		}
	}
}

// elect begins a new term. Another node that is primary learns of it later.
func (w *world) elect(i int) {
	if w.leader, w.newTerm, w.candidate = i, true, -1; w.primary == i {
		w.primary = -1
	}
}

func (w *world) kill(i int) bool {
	n := &w.nodes[i]
	n.down, n.sealed, n.did, n.finished, n.failed = true, false, "", "", false
	for _, role := range []*int{&w.primary, &w.candidate, &w.leader} {
		if *role == i {
			*role = -1
		}
	}
	if w.count(func(m machine) bool { return !m.down }) < 2 {
		w.leader, w.candidate = -1, -1
	}
	return true
}

// wins reports whether a majority grants the ballot of a node. Only the cluster's database counts.
func (w *world) wins(i int) bool {
	grants := func(m machine) bool {
		return !m.down && !m.sealed && m.database == w.database() && m.position <= w.nodes[i].position
	}
	return grants(w.nodes[i]) && w.count(grants) >= 2
}

func (w *world) fork(i int) bool {
	if w.candidate != i {
		return false
	}
	w.primary, w.lastPrimary, w.candidate, w.epoch = i, i, -1, firstEpoch+1
	if n := w.nodes[i]; n.rows < w.acked || n.rows != n.position {
		w.wrong = "the primary lacks rows"
	} else if n.database != w.database() || w.order.phase == Converting {
		w.wrong = "the old version is promoted beside the new one"
	}
	return true
}

// follow lets a replica get all that the primary has.
func (w *world) follow(i int) bool {
	if w.primary < 0 || w.primary == i || w.leader != w.primary {
		return false
	}
	p, n := w.nodes[w.primary], &w.nodes[i]
	if p.sealed || n.sealed || n.database != "" && n.database != p.database {
		return false
	}
	missing := n.position - n.rows // no WAL brings those rows
	n.database, n.position, n.rows = p.database, p.position, p.rows-missing
	w.acked, w.established = max(w.acked, p.position), w.epoch
	return true
}

func (w *world) report(i int) bool {
	n := &w.nodes[i]
	var failure error
	if n.failed {
		failure = errTask
	}
	o, differs := w.view(i).Report(n.finished,
		Result{End: protocol.Position{Timeline: firstEpoch, LSN: n.position}, New: fresh}, failure)
	if differs && !w.commit(o) {
		return false
	}
	if n.did = ""; !n.failed && w.view(i).Task() == n.finished { // otherwise it does not matter
		n.did = n.finished
	}
	n.finished, n.failed = "", false
	return true
}

// whole reports whether the order is over, and all nodes serve one version with all rows.
func (w *world) whole() bool {
	return w.order.order().Ended() && w.primary >= 0 &&
		w.order.stages == [modelNodes]Stage{Finished, Finished, Finished} &&
		w.count(func(m machine) bool {
			return !m.down && !m.sealed && m.staged == 0 && m.database == w.database() && m.rows >= w.acked
		}) == modelNodes
}

// Every order of the steps of an upgrade, with writes, lagging replicas, kills, elections, failing tasks and a cancel,
// keeps all acknowledged rows. From every state, the cluster gets to one version on all nodes by itself.
//
//test:long
func TestModelOfUpgrades(t *testing.T) {
	begun, err := View{Last: protocol.Fork{Epoch: firstEpoch, NodeID: modelSource + 1}, Established: firstEpoch,
		Database: old, Members: modelIDs}.Accept(Request{Version: 18})
	if err != nil {
		t.Fatal(err)
	}
	first := world{order: store(begun), candidate: -1, epoch: firstEpoch, established: firstEpoch, acked: 1,
		faults: *modelFaults}
	for i := range first.nodes {
		first.nodes[i] = machine{database: old, rows: 1, position: 1}
	}
	worlds, index := []world{first}, map[world]int{first: 0}
	parents, healthy := []int{-1}, [][]int{nil} // healthy has the worlds that lead to one without a fault
	fail := func(i int, why string) {
		var story []string
		for ; parents[i] >= 0; i = parents[i] {
			var step string
			worlds[parents[i]].next(func(to world, _ bool, what string, node int) {
				if to == worlds[i] {
					step = fmt.Sprint(what, " ", node)
				}
			})
			story = append(story, step)
		}
		slices.Reverse(story)
		t.Fatalf("%s after %q", why, story)
	}
	var ends []int
	outcomes := map[Phase]bool{}
	for i := 0; i < len(worlds); i++ {
		w := worlds[i]
		if len(worlds) > maxWorlds {
			t.Fatalf("over %d states, such as %+v", maxWorlds, w)
		}
		if w.count(func(m machine) bool { return m.database == fresh && m.rows != m.position }) > 0 {
			fail(i, "a stale replica was linked")
		} else if w.count(func(m machine) bool { return m.database != old }) > 0 && w.database() == old {
			fail(i, "the old data is gone before the point of no return")
		} else if w.wrong != "" {
			fail(i, w.wrong)
		} else if w.whole() {
			ends, outcomes[w.order.phase] = append(ends, i), true
		}
		w.next(func(to world, fault bool, _ string, _ int) {
			j, known := index[to]
			if !known {
				j, index[to] = len(worlds), len(worlds)
				worlds, parents, healthy = append(worlds, to), append(parents, i), append(healthy, nil)
			}
			if !fault {
				healthy[j] = append(healthy[j], i)
			}
		})
	}
	recovers := make([]bool, len(worlds))
	for len(ends) > 0 {
		i := ends[len(ends)-1]
		if ends = ends[:len(ends)-1]; !recovers[i] {
			recovers[i], ends = true, append(ends, healthy[i]...)
		}
	}
	if stuck := slices.Index(recovers, false); stuck >= 0 {
		fail(stuck, fmt.Sprintf("the cluster is stuck in %+v", worlds[stuck]))
	}
	if !outcomes[Done] || !outcomes[WentBack] {
		t.Errorf("the upgrades end only as %v", outcomes)
	}
	t.Logf("%d states", len(worlds))
}
