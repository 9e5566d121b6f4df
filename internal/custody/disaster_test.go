package custody

import (
	"fmt"
	"slices"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

type ids = []protocol.NodeID

// secondSite returns a disaster in which the voters 1 to 3 are lost. Node 4 has the longer log, and node 5 more data.
func secondSite() Disaster {
	has := func(index uint64, lsn protocol.LSN) Remnant {
		return Remnant{Epoch: 4, LogTerm: 4, Index: index, Copy: &Copy{Position: at(4, lsn), Database: "a"}}
	}
	return Disaster{Facts: Facts{Database: &Database{ID: "a"}, History: protocol.History{{Epoch: 4, NodeID: 1}}},
		Author: 4, Members: ids{1, 2, 3, 4, 5}, Voters: ids{1, 2, 3}, MaxVoters: 15,
		Nodes: map[protocol.NodeID]Remnant{4: has(20, 100), 5: has(19, 110)}}
}

func TestPlanOfADisaster(t *testing.T) {
	edit := func(id protocol.NodeID, change func(*Remnant)) func(*Disaster) {
		return func(d *Disaster) {
			r, there := d.Nodes[id]
			if !there {
				r = Remnant{Copy: &Copy{Position: at(4, 90), Database: "a"}}
			}
			change(&r)
			d.Nodes[id] = r
		}
	}
	runs := func(*Remnant) {}
	later := Side{Recovery: Recovery{Node: 9, Epoch: 1004, Index: 99}}
	for name, c := range map[string]struct {
		changes []func(*Disaster)
		want    string // the plan, or a part of the error
	}{
		"the second site":     {nil, "5 at 4/110, voters [4 5], replicas [], lost [1 2 3], foreign []"},
		"a voter remains too": {[]func(*Disaster){edit(1, runs)}, "voters [1 4 5], replicas [], lost [2 3]"},
		"a majority":          {[]func(*Disaster){edit(1, runs), edit(2, runs)}, "nodes 1, 2 are a majority"},
		"a leader":            {[]func(*Disaster){edit(5, func(r *Remnant) { r.Leader = 2 })}, "node 2 as its leader"},
		"an interrupted recovery": {[]func(*Disaster){edit(1, func(r *Remnant) { r.Leader = 1 }), edit(2, runs),
			edit(5, func(r *Remnant) { r.Pledge = Pledge{1004, 99} })}, "voters [1 2 4 5]"},
		"a witness": {[]func(*Disaster){edit(3, func(r *Remnant) { r.Witness = true })}, "voters [4 5], replicas [3]"},
		"a database that starts": {[]func(*Disaster){edit(5, func(r *Remnant) { r.Copy = nil })},
			"node 5 does not say what it holds"},
		"a database that cannot start": {[]func(*Disaster){edit(5, func(r *Remnant) { r.Copy, r.Emptied = nil, true })},
			"stop node 5 and repeat"},
		"another database": {[]func(*Disaster){edit(5, func(r *Remnant) { r.Copy.Database = "b" })},
			"4 at 4/100, voters [4 5], replicas [], lost [1 2 3], foreign [5]"},
		"no data": {[]func(*Disaster){edit(4, func(r *Remnant) { r.Copy = &Copy{} }),
			edit(5, func(r *Remnant) { r.Copy.Database = "b" })}, "no node that runs has the cluster's database"},
		"a priority": {[]func(*Disaster){edit(5, func(r *Remnant) { r.Copy.Position.LSN, r.Priority = 100, 1 })},
			"5 at 4/100"},
		"no member": {[]func(*Disaster){edit(7, func(r *Remnant) { r.Copy.Position.LSN = 999 })},
			"5 at 4/110, voters [4 5]"},
		"an old side": {[]func(*Disaster){edit(4, func(r *Remnant) { r.Side = later })},
			"voters [4], replicas [], lost [1 2 3 5]"},
		"a later side": {[]func(*Disaster){edit(3, func(r *Remnant) { r.Side, r.Witness = later, true })},
			"node 3 belongs to a later recovery"},
		"too many": {[]func(*Disaster){edit(1, runs), func(d *Disaster) { d.MaxVoters = 2 }}, "voters [4 5], replicas [1]"},
	} {
		d := secondSite()
		for _, change := range c.changes {
			change(&d)
		}
		p, err := d.Plan()
		if err == nil {
			err = fmt.Errorf("%v at %v, voters %v, replicas %v, lost %v, foreign %v", p.Best, p.Position, p.Voters,
				p.Replicas, p.Lost, p.Foreign)
		}
		expect(t, name, err, c.want)
	}
}

func TestOperatorConfirmsThePlan(t *testing.T) {
	p, _ := secondSite().Plan()
	expect(t, "all are named", p.Confirmed(ids{3, 1, 2}, false), "")
	expect(t, "one is not", p.Confirmed(ids{1, 2}, true), "node 3 does not answer")
	expect(t, "one runs", p.Confirmed(ids{1, 2, 3, 5}, true), "node 5 is not lost")
	expect(t, "a typing error", p.Confirmed(ids{1, 2, 3, 33}, true), "node 33 is no member")
	p.Voters, p.Replicas = ids{5}, ids{4}
	expect(t, "a single copy", p.Confirmed(ids{1, 2, 3}, false), "--alone")
	expect(t, "that is accepted", p.Confirmed(ids{1, 2, 3}, true), "")
}

func TestAuthorHasTheBestLog(t *testing.T) {
	later := Side{Recovery: Recovery{Node: 9, Epoch: 1004, Index: 99}}
	for want, nodes := range map[protocol.NodeID]map[protocol.NodeID]Remnant{
		0: {1: {Witness: true}},
		1: {1: {LogTerm: 3, Index: 9}, 2: {LogTerm: 3, Index: 9}, 3: {LogTerm: 4, Witness: true}},
		2: {1: {LogTerm: 3, Index: 9}, 2: {LogTerm: 4, Index: 8}, 3: {LogTerm: 4, Index: 7}},
		3: {1: {LogTerm: 5000}, 3: {Side: later, LogTerm: 1004}, 4: {LogTerm: 5000}},
	} {
		if got := Author(nodes); got != want {
			t.Errorf("node %v of %+v, want %v", got, nodes, want)
		}
	}
}

// Timeline 5 forked from 3/900. The recovery went on from 5/950, and an earlier one had begun at epoch 2.
func TestDataAfterARecovery(t *testing.T) {
	f := Facts{Database: &Database{ID: "a"}, Recovered: 1005, RecoveredFrom: at(5, 950), RecoveredEarlier: 2,
		Permit:  &Permit{Position: at(5, 950)},
		History: protocol.History{{Epoch: 1}, {Epoch: 3, Parent: 1, LSN: 500}, {Epoch: 5, Parent: 3, LSN: 900}}}
	has := func(p protocol.Position) Copy { return Copy{Position: p, Database: "a"} }
	expect(t, "the best node", f.Candidate(1, has(at(5, 950))), "")
	expect(t, "a node behind it", f.Candidate(1, has(at(5, 949))), "has reached timeline 5, LSN 950")
	expect(t, "another database", f.Candidate(1, Copy{Position: at(5, 999), Database: "b"}), "another database")
	expect(t, "left out before", f.Foreign(1, has(at(1, 501))), "a recovery has kept only")

	f.History, f.Permit = append(f.History, protocol.Fork{Epoch: 1006, Parent: 5, LSN: 950}), nil
	expect(t, "after a failed promotion", f.Candidate(1, has(at(5, 949))), "has reached timeline 5, LSN 950")
	for name, c := range map[string]struct {
		copy       Copy
		want       string
		rewindable bool
	}{
		"behind":                    {has(at(5, 940)), "", false},
		"never acknowledged":        {has(at(3, 910)), "", false},
		"left out":                  {has(at(5, 951)), "only the writes up to timeline 5, LSN 950", true},
		"left out before":           {has(at(1, 501)), "a recovery has kept only", true},
		"a later primary":           {has(at(7, 990)), "a recovery has given up", true},
		"crashed":                   {Copy{Database: "a", Unread: 3}, "does not say yet", true},
		"crashed after it followed": {Copy{Database: "a", Unread: 1006}, "", false},
		"a fork after the recovery": {has(at(1007, 990)), "neither written nor adopted", false},
		"another database":          {Copy{Position: at(5, 951), Database: "b"}, "another database", false},
		"changed by hand":           {Copy{Position: at(5, 951), Database: "a", Refusal: "reset"}, "reset", false},
	} {
		expect(t, name, f.Foreign(1, c.copy), c.want)
		spared, before := c.copy, c.copy
		spared.Spared, before.Spared = 1005, 2
		if f.Rewindable(c.copy) != c.rewindable || f.Rewinds(c.copy) || f.Rewinds(before) ||
			f.Rewinds(spared) != c.rewindable {
			t.Errorf("%s: want a rewind %v, and only after a copy for this recovery", name, c.rewindable)
		}
		if c.rewindable && (f.Excluded(1, spared) == nil || f.Dispensable(1, spared, nil)) {
			t.Errorf("%s: while it is rewound, it must not count, and a second order must not discard it", name)
		}
	}
}

func TestOnlyALowerDirectoryReturns(t *testing.T) {
	p := Pledge{Epoch: 1004, Index: 99}
	expect(t, "below", p.Fits(Remnant{Epoch: 1004, Index: 98}), "")
	expect(t, "its epoch", p.Fits(Remnant{Epoch: 1005, Index: 98}), "has reached epoch 1005")
	expect(t, "its log", p.Fits(Remnant{Epoch: 4, Index: 99}), "index 99")
	expect(t, "an incredible epoch", Pledge{Epoch: 1 << 40, Index: 99}.Fits(Remnant{Epoch: 4}), "no recovery can")
}

// site is a state of the model: the nodes 4 to 6 remain, and operators run two recoveries, with any of them in reach.
type site struct {
	nodes [3]survivor
	runs  [2]recoveryRun
}

type survivor struct {
	lsn    protocol.LSN
	index  uint64
	pledge Pledge
	run    int // from 1, whose state it has; 0: that of the old cluster
}

type recoveryRun struct {
	in       [3]bool     // the remaining nodes
	seen     [3]survivor // as the plan has them
	author   int
	pledge   Pledge
	taken    int      // the nodes before this one have been asked
	recovery Recovery // zero until the author has written it
}

func (s site) remnant(n survivor) Remnant {
	r := Remnant{Pledge: n.pledge, Epoch: max(4, n.pledge.Epoch), LogTerm: 4, Index: n.index,
		Copy: &Copy{Position: at(4, n.lsn), Database: "a"}}
	if n.run > 0 {
		r.Recovery = s.runs[n.run-1].recovery
		r.Epoch, r.LogTerm = max(r.Epoch, r.Recovery.Epoch), uint64(r.Recovery.Epoch)
	}
	return r
}

// plan plans with the nodes in reach.
func (s site) plan(reach [3]bool) (d Disaster, p Plan, err error) {
	d = secondSite()
	d.Members, d.Nodes = ids{1, 2, 3, 4, 5, 6}, map[protocol.NodeID]Remnant{}
	for i, n := range s.nodes {
		if reach[i] {
			d.Nodes[protocol.NodeID(4+i)] = s.remnant(n)
		}
	}
	d.Author = Author(d.Nodes)
	if run := s.nodes[d.Author-4].run; run > 0 {
		d.Voters = nil
		for i, in := range s.runs[run-1].in {
			if in {
				d.Voters = append(d.Voters, protocol.NodeID(4+i))
			}
		}
		d.Members = d.Voters
	}
	p, err = d.Plan()
	return d, p, err
}

// step returns the state after the next step of a run that has begun, and false if it has ended.
func (s site) step(r int) (site, bool) {
	run := &s.runs[r]
	switch i := run.taken; {
	case run.pledge == Pledge{} || run.recovery != Recovery{}:
		return s, false
	case i < len(s.nodes):
		if run.taken++; run.in[i] {
			if run.pledge.Takes(s.remnant(run.seen[i]), s.remnant(s.nodes[i])) != nil {
				return s, false
			}
			s.nodes[i].pledge = run.pledge
		}
		return s, true
	}
	d, p, err := s.plan(run.in)
	if err != nil || s.nodes[run.author].pledge != run.pledge || int(d.Author)-4 != run.author {
		return s, false
	}
	run.recovery = Recovery{Node: d.Author, Epoch: run.pledge.Epoch, Index: run.pledge.Index, From: p.Position}.
		After(d.Nodes[d.Author].Recovery)
	s.nodes[run.author] = survivor{lsn: s.nodes[run.author].lsn, index: run.pledge.Index + 1, run: r + 1}
	return s, true
}

func (s site) next() (all []site) {
	for i, n := range s.nodes {
		if grown := s; n.run == 0 && n.pledge == (Pledge{}) && n.lsn < 102 { // the link to the old primary works for a moment
			grown.nodes[i].lsn++
			all = append(all, grown)
		}
		for r, run := range s.runs { // a leader sends its snapshot
			if sent := s; run.recovery != (Recovery{}) && run.in[i] && n.index < run.pledge.Index &&
				n.pledge.Admits(Side{Recovery: run.recovery}) {
				sent.nodes[i] = survivor{lsn: n.lsn, index: run.pledge.Index + 1, run: r + 1}
				all = append(all, sent)
			}
		}
	}
	for r, run := range s.runs {
		if next, goesOn := s.step(r); goesOn {
			all = append(all, next)
		}
		for set := 1; set < 8 && run.pledge == (Pledge{}) && (r == 0 || s.runs[0].pledge != Pledge{}); set++ {
			d, p, err := s.plan([3]bool{set&1 != 0, set&2 != 0, set&4 != 0})
			if begun := s; err == nil {
				begun.runs[r] = recoveryRun{seen: s.nodes, author: int(d.Author) - 4, pledge: p.Pledge}
				for _, id := range p.Remaining() {
					begun.runs[r].in[id-4] = true
					begun.runs[r].seen[id-4].lsn = 0 // it makes no difference, and more states
				}
				all = append(all, begun)
			}
		}
	}
	return all
}

// fault returns the invariant that a state breaks, or "".
func (s site) fault() string {
	a, b := s.runs[0], s.runs[1]
	for i, n := range s.nodes {
		for r, run := range s.runs {
			switch founded := run.recovery != (Recovery{}); {
			case founded && run.in[i] && n.lsn > run.recovery.From.LSN:
				return "a remaining node has writes after the stated position"
			case n.run == r+1 && s.runs[1-r].in[i] && s.runs[1-r].taken > i && n.pledge == (Pledge{}) &&
				s.runs[1-r].pledge.Epoch > run.pledge.Epoch:
				return "a node has gone back to a recovery before the one that it was pledged to"
			}
		}
		if a.recovery != (Recovery{}) && b.recovery != (Recovery{}) && a.in[i] && b.in[i] &&
			max(a.pledge.Epoch, b.pledge.Epoch)-min(a.pledge.Epoch, b.pledge.Epoch) < RecoveryEpochs {
			return "a node votes in two clusters with the same epochs"
		}
	}
	// Whenever the operator repeats the command with all nodes, it is carried out, or each voter gets its state anyway.
	d, p, err := s.plan([3]bool{true, true, true})
	for i, n := range s.nodes {
		id := protocol.NodeID(4 + i)
		if err != nil && slices.Contains(d.Voters, id) && !n.pledge.Admits(d.Nodes[d.Author].Side) ||
			err == nil && slices.Contains(p.Remaining(), id) && p.Pledge.Takes(s.remnant(n), s.remnant(n)) != nil {
			return "a pledged node waits for ever"
		}
	}
	return ""
}

// Two recoveries run in every order of their steps, may stop after any, and may see any of the nodes.
//
//test:long
func TestModelOfDisasters(t *testing.T) {
	first := site{nodes: [3]survivor{{lsn: 101, index: 20}, {lsn: 102, index: 19}, {lsn: 101, index: 19}}}
	seen, both := map[site]bool{first: true}, 0
	for open := []site{first}; len(open) > 0; open = open[1:] {
		s := open[0]
		if fault := s.fault(); fault != "" {
			t.Fatalf("%s: %+v", fault, s)
		}
		if s.runs[0].recovery != (Recovery{}) && s.runs[1].recovery != (Recovery{}) {
			both++
		}
		for _, next := range s.next() {
			if !seen[next] {
				seen[next], open = true, append(open, next)
			}
		}
	}
	if t.Logf("%d states, %d of them after two recoveries", len(seen), both); both == 0 {
		t.Error("the model never completes both recoveries")
	}
}
