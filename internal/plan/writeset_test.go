package plan

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/protocol"
)

// This file tries every order of writes, elections and changes of the write set in a cluster of two
// nodes with data and a witness, within the bounds below, and looks for a lost write (I3). The rules are
// those of machine.Rules, and the changes those of Copies. As in voters_test.go, the lease is left out.

const (
	copiesEpochs  = 5
	copiesWrites  = 2
	copiesChanges = 4
)

const (
	copiesData   set = 0b011 // the nodes with data
	copiesVoters set = 0b111
)

// term is the primary of one epoch.
type term struct {
	node          int8
	begun, active bool
	nodes         set // that its database counts, of which it needs so many copies
	copies        int8
	fork, acked   records
}

// copyState is a state of the cluster. Epoch e has terms[e-1].
type copyState struct {
	epoch, leader   int8
	nodes, complete set // the write set
	floors          [3]int8
	logs            [3]records
	terms           [copiesEpochs]term
	writes, changes int8
}

func (s *copyState) rules() machine.Rules {
	r := machine.Rules{Witnesses: []protocol.NodeID{3}}
	if s.nodes != 0 {
		r.WriteSet = machine.WriteSet{Nodes: s.nodes.ids(), Complete: s.complete.ids()}
	}
	return r
}

func (s *copyState) promise(node int, epoch int8) {
	s.floors[node] = epoch
	for e := range epoch - 1 {
		if s.terms[e].node == int8(node) {
			s.terms[e].active = false
		}
	}
}

// copyRules are the rules for the write set. A test breaks one of them.
type copyRules struct {
	anyPrimary  bool // a node becomes primary although it may lack writes
	unconfirmed bool // a node is complete before it has confirmed the epoch
	tooFew      bool // the write set is removed when fewer than a usual quorum are complete
	deposed     bool // an earlier primary may replace the write set

	planned map[situation][]machine.WriteSet // the answers of the planner so far
	narrator
}

func (r copyRules) steps(s copyState, next func(copyState, string)) {
	for e := range s.epoch {
		p := s.terms[e]
		if p.begun && s.changes < copiesChanges { // a proposal may outlast its primacy
			r.changes(s, e+1, next)
		}
		if !p.active {
			continue
		}
		log := s.logs[p.node]
		if s.writes < copiesWrites {
			to := s
			to.logs[p.node], to.writes = log.add(int(e+1)), s.writes+1
			next(to, r.say("node %d writes in epoch %d", p.node+1, e+1))
		}
		have := int8(0)
		for n := range 2 {
			if p.nodes.has(n) && s.logs[n].beginsWith(log) {
				have++
			}
			if n != int(p.node) && s.floors[n] <= e+1 && s.logs[n] != log {
				to := s
				to.promise(n, e+1)
				to.logs[n] = log
				next(to, r.say("node %d has the log of node %d", n+1, p.node+1))
			}
		}
		if log != p.acked && log.len() > p.fork.len() && have >= p.copies {
			to := s
			to.terms[e].acked = log
			next(to, r.say("node %d acknowledges in epoch %d", p.node+1, e+1))
		}
	}
	if s.epoch < copiesEpochs {
		for n := range 2 { // the witness hands over
			to := s
			to.epoch, to.leader = s.epoch+1, int8(n)
			to.promise(n, to.epoch)
			next(to, r.say("Raft elects node %d in epoch %d", n+1, to.epoch))
		}
	}
	if !s.terms[s.epoch-1].begun {
		r.ballots(s, next)
	}
}

// changes commits every write set that the primary of an epoch may plan and commit.
func (r copyRules) changes(s copyState, epoch int8, next func(copyState, string)) {
	p := s.terms[epoch-1]
	v := View{Local: protocol.NodeID(p.node + 1), Primary: true, Epoch: protocol.Epoch(epoch), Rules: s.rules()}
	var last protocol.Fork
	for e, t := range s.terms {
		if t.begun {
			last = protocol.Fork{Epoch: protocol.Epoch(e + 1), NodeID: protocol.NodeID(t.node + 1)}
		}
	}
	if v.MayCommit(last, v.Rules.WriteSet) != nil && !r.deposed {
		return
	}
	at := situation{node: p.node, nodes: s.nodes, complete: s.complete}
	if p.acked != 0 || r.unconfirmed {
		at.confirmed, at.copies = p.nodes, p.copies
	}
	if r.planned[at] == nil {
		v.Voters, v.Confirmed = copiesVoters.ids(), protocol.WriteQuorum{Nodes: at.confirmed.ids(), Copies: int(at.copies)}
		if r.tooFew && s.nodes.len() == 1 {
			v.Voters = ids{v.Local}
		}
		r.planned[at] = []machine.WriteSet{afterAWhile(v, nil), afterAWhile(v, copiesData.ids())}
	}
	for _, w := range r.planned[at] {
		if to := s; !w.Equal(v.Rules.WriteSet) {
			to.nodes, to.complete, to.changes = setOf(w.Nodes), setOf(w.Complete), s.changes+1
			next(to, r.say("node %d commits the write set %v, of which %v are complete", v.Local, w.Nodes, w.Complete))
		}
	}
}

// situation is what a write set depends on, apart from the other nodes' positions. No write may depend on those.
type situation struct {
	node, copies               int8
	nodes, complete, confirmed set
}

// afterAWhile returns what Copies plans when some nodes have kept up for long. The others answer from far behind.
func afterAWhile(v View, up ids) machine.WriteSet {
	c, next := new(Copies), v.Rules.WriteSet
	v.Position = protocol.Position{Timeline: 1, LSN: 9}
	for range 10 {
		others, plans := c.Watch(v)
		positions := Positions{}
		for _, id := range others {
			if positions[id] = (protocol.Position{}); slices.Contains(up, id) {
				positions[id] = v.Position
			}
		}
		if v.Now = v.Now.Add(time.Second); plans {
			next = c.Next(v, positions)
		}
	}
	return next
}

// ballots lets the leader stand before every majority.
func (r copyRules) ballots(s copyState, next func(copyState, string)) {
	rules := s.rules()
	candidate := protocol.NodeID(s.leader + 1)
	if rules.WriteSet.Lacks(candidate) && !r.anyPrimary {
		return
	}
	for _, asked := range []set{0b011, 0b101, 0b110} {
		if !asked.has(int(s.leader)) {
			continue
		}
		to, won := s, true
		for n := range 3 {
			if !asked.has(n) || n == int(s.leader) {
				continue
			}
			won = won && s.floors[n] <= s.epoch
			to.promise(n, max(s.epoch, s.floors[n]))
			if s.logs[n].position().Compare(s.logs[s.leader].position()) > 0 && !rules.WriteSet.Lacks(protocol.NodeID(n+1)) {
				won = false
			}
		}
		if won {
			quorum := rules.WriteQuorum(candidate, copiesVoters.ids())
			t := term{node: s.leader, begun: true, active: true, copies: int8(quorum.Copies), fork: s.logs[s.leader]}
			for _, id := range quorum.Nodes {
				t.nodes |= 1 << (id - 1)
			}
			to.terms[s.epoch-1] = t
		}
		next(to, r.say("node %d asks nodes %v in epoch %d and wins: %v", candidate, asked, s.epoch, won))
	}
}

func (s *copyState) lost() bool {
	for later, p := range s.terms {
		for _, earlier := range s.terms[:later] {
			if p.begun && !p.fork.beginsWith(earlier.acked) {
				return true
			}
		}
	}
	return false
}

func (r copyRules) search() (trace []string, states int) {
	r.planned = map[situation][]machine.WriteSet{}
	first := copyState{epoch: 1, floors: [3]int8{1, 1, 1}}
	first.terms[0] = term{begun: true, active: true, nodes: copiesData, copies: 2}
	lost := func(s *copyState) bool {
		r.tracing = s.lost()
		return r.tracing
	}
	return search(first, lost, func(s copyState, next func(copyState, string)) { r.steps(s, next) })
}

//test:long
func TestWriteSetsLoseNoWrite(t *testing.T) {
	trace, states := copyRules{}.search()
	if trace != nil {
		t.Errorf("a write is lost:\n%s", strings.Join(trace, "\n"))
	}
	t.Logf("%d states", states)
}

// Each rule is needed: without it, a write is lost.
//
//test:long
func TestEachRuleForWriteSetsIsNeeded(t *testing.T) {
	for name, r := range map[string]copyRules{
		"only a complete node becomes primary":            {anyPrimary: true},
		"a node is complete when it has confirmed":        {unconfirmed: true},
		"a usual quorum is complete before the set ends":  {tooFew: true},
		"only the primary of the latest epoch changes it": {deposed: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			trace, states := r.search()
			if trace == nil {
				t.Fatalf("no write is lost without it, in %d states", states)
			}
			t.Logf("%d states\n%s", states, strings.Join(trace, "\n"))
		})
	}
}

func TestWhoIsCompleteInTheNextWriteSet(t *testing.T) {
	set := func(nodes ids, complete ...protocol.NodeID) machine.WriteSet {
		return machine.WriteSet{Nodes: nodes, Complete: complete}
	}
	two, three := ids{1, 2}, ids{1, 2, 3}
	for name, c := range map[string]struct {
		from, want machine.WriteSet
		up         ids // the others answer from far behind
		confirmed  protocol.WriteQuorum
	}{
		"at first only the primary":    {up: two, want: set(two, 1)},
		"after a permit, too":          {from: set(two, 2), up: two, want: set(two, 1)},
		"not a node that fell behind":  {from: set(two, 1, 2), up: ids{1}, want: set(ids{1}, 1)},
		"not a node that has returned": {from: set(ids{1}, 1), up: two, want: set(two, 1)},
		"not by some of the copies":    {set(two, 1), set(two, 1), two, protocol.WriteQuorum{Nodes: two, Copies: 1}},
		"not by other nodes":           {set(two, 1), set(two, 1), two, protocol.WriteQuorum{Nodes: three, Copies: 2}},
		"all that have confirmed":      {set(two, 1), set(two, 1, 2), two, protocol.WriteQuorum{Nodes: two, Copies: 2}},
		"a usual quorum needs no set":  {set(three, 1), set(nil), three, protocol.WriteQuorum{Nodes: three, Copies: 3}},
	} {
		v := View{Local: 1, Primary: true, Voters: ids{1, 2, 3, 4, 5}, Confirmed: c.confirmed,
			Rules: machine.Rules{Witnesses: ids{4, 5}, WriteSet: c.from}}
		if got := afterAWhile(v, c.up); !got.Equal(c.want) {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}
