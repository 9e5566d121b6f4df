package plan

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

// This file runs a move in every order of its steps, a fault, a failover, and a second order. voters_test.go shows that
// no write is lost meanwhile.

// relocation is a cluster of six members. Nodes 1 to 3 are at the first site.
type relocation struct {
	voters, witnesses, drained, up set
	first, second, to              set // the voters before, those of the first order, and those of the stored one
	pending, cut, calm             bool
	primary                        int
	orders, faults                 int8 // that are left
	violation                      string
}

const firstSite, bothSites set = 0b000111, 0b111111

func (r *relocation) never(bad bool, what string) {
	if bad && r.violation == "" {
		r.violation = what
	}
}

// heard returns the nodes that answer a node.
func (r relocation) heard(n int) set {
	if !r.cut {
		return r.up
	} else if firstSite.has(n) {
		return r.up & firstSite
	}
	return r.up &^ firstSite
}

// serves reports whether a node could be the primary of some voters.
func (r relocation) serves(n int, voters set) bool {
	return (voters & r.up &^ r.witnesses).has(n) && 2*(voters&r.heard(n)).len() > voters.len()
}

func (r relocation) planner() Members {
	m := Members{View: View{Local: protocol.NodeID(r.primary + 1), Primary: true, Voters: r.voters.ids(),
		Listed: bothSites.ids()}}
	m.Rules.Witnesses, m.Rules.Maintenance = r.witnesses.ids(), r.drained.ids()
	for _, id := range (bothSites &^ firstSite).ids() { // they were added, with or without a vote
		m.Changes = append(m.Changes, fsm.MemberChange{NodeID: id, Identity: "d", Removed: true, Revision: 1,
			Replica: !r.first.has(int(id - 1))})
	}
	if r.to != 0 {
		m.Move = fsm.Move{Voters: r.to.ids(), Since: 2, Done: !r.pending}
	}
	return m
}

func (r relocation) steps(next func(relocation, string)) {
	m, serves := r.planner(), r.serves(r.primary, r.voters)
	retiring, handsOver := setOf(m.Retiring()), false
	for n := range bothSites.len() {
		to := r
		switch eligible := r.serves(n, r.voters) && !r.drained.has(n); {
		case eligible && !serves:
			to.primary = n
			next(to, fmt.Sprint("node ", n+1, " takes over"))
		case eligible && retiring.has(r.primary) && !retiring.has(n):
			to.primary, handsOver = n, true
			next(to, fmt.Sprint("a handover to node ", n+1))
		}
		if to = r; r.faults > 0 {
			to.up, to.faults, to.calm = r.up&^(1<<n), r.faults-1, false
			next(to, fmt.Sprint("node ", n+1, " dies"))
		}
	}
	to := r
	if to.cut, to.faults, to.calm = true, r.faults-1, false; r.faults > 0 {
		next(to, "the link is cut")
	}
	to = r
	to.cut, to.up = false, bothSites
	to.never(len(m.Unfinished()) > 0, "an earlier change of a member works against the move")
	to.never(r.voters&^(retiring|r.witnesses|r.drained) == 0, "no voter may become primary")
	to.never(r.pending && r.voters&r.to&^(r.witnesses|r.drained) != 0 && r.voters&^r.to&^retiring != 0,
		"a priority can pull the primary back")
	next(to, "all is repaired")
	if !serves {
		return
	}
	for _, voters := range []set{r.first, r.second} {
		if r.orders > 0 {
			next(r.order(m, voters), fmt.Sprint("an order to move to ", voters))
		}
	}
	if r.pending {
		next(r.advance(m, handsOver))
	}
}

func (r relocation) order(m Members, voters set) relocation {
	silent := voters &^ r.heard(r.primary)
	move, due, err := m.AcceptMove(MoveOrder{Voters: voters.ids(), Silent: silent.ids(), AcceptRisk: true})
	again := r.pending && r.to == voters || !r.pending && r.voters == voters
	safe := silent&^r.voters == 0 && 2*(voters&^silent).len() > voters.len()
	r.never(due != (safe && !again) || (err == nil) != (safe || again), "the order is judged wrongly")
	if r.orders--; due {
		r.calm = r.calm && r.to == 0
		r.to, r.pending = setOf(move.Voters), true
	}
	return r
}

// advance takes the next step, and checks it.
func (r relocation) advance(m Members, handsOver bool) (relocation, string) {
	e, reached, before := Evidence{Index: 1, Answers: Positions{}}, map[protocol.NodeID]uint64{}, r.voters
	for _, id := range (r.heard(r.primary) &^ (1 << r.primary)).ids() {
		e.Answers[id], reached[id] = protocol.Position{}, 1
	}
	step, id, wait := m.NextOfMove(e, reached)
	switch step {
	case GiveVote:
		r.voters |= 1 << (id - 1)
		r.never((r.to&^before)&^r.heard(r.primary) != 0, "a vote is given although the move cannot end")
	case TakeVote:
		r.voters &^= 1 << (id - 1)
		r.never(!r.serves(r.primary, r.to) || r.to&^before != 0, "a vote is taken before the new voters can do without it")
	case FinishMove:
		r.pending = false
		r.never(r.voters != r.to, "the move ends early")
	default:
		r.never(wait == nil || r.up == bothSites && !r.cut && !handsOver, "the move waits without a reason")
		return r, fmt.Sprint("the move waits: ", wait)
	}
	r.never(step != FinishMove && (r.voters^r.to).len() != (before^r.to).len()-1, "the step does not change one vote")
	r.never(!r.serves(r.primary, r.voters), "the step stops the writes")
	r.never(2*(r.voters&^r.witnesses).len() <= r.voters.len(), "too few voters have data")
	r.never(r.calm && handsOver, "the votes go on before the handover")
	r.never(step == GiveVote && r.calm && !r.to.has(r.primary) && (r.witnesses|r.drained).has(int(id-1)),
		"a node that cannot take over gets the first vote")
	if step == TakeVote && before&^r.to&^r.heard(r.primary) != 0 && r.witnesses == 0 {
		r.never(r.heard(r.primary).has(int(id-1)), "a voter that answers loses its vote before a silent one")
	}
	m.Primary = false
	_, _, wait = m.NextOfMove(e, reached)
	r.never(wait == nil, "a replica moves the cluster")
	return r, fmt.Sprint(step, " ", id)
}

//test:long
func TestModelOfMoves(t *testing.T) {
	for name, r := range map[string]relocation{
		"three and three":         {first: 0b000111, second: 0b111000},
		"three and two":           {first: 0b000111, second: 0b011000},
		"one and one":             {first: 0b000001, second: 0b001000},
		"a witness at each site":  {first: 0b000111, second: 0b111000, witnesses: 0b001100},
		"a witness that stays":    {first: 0b100011, second: 0b111000, witnesses: 0b100000},
		"a node in maintenance":   {first: 0b000111, second: 0b111000, drained: 0b001000},
		"the primary's vote goes": {first: 0b011111, second: 0b011110},
		"added voters leave":      {first: 0b011111, second: 0b000111},
	} {
		r.voters, r.up, r.calm, r.orders, r.faults = r.first, bothSites, true, 2, 2
		var violation string
		arrived := false
		trace, states := search(r, func(r *relocation) bool {
			violation, arrived = r.violation, arrived || !r.pending && r.voters == r.second
			return violation != ""
		}, relocation.steps)
		if t.Logf("%s: %d states", name, states); violation != "" || !arrived {
			t.Errorf("%s: arrived: %v; %s:\n%s", name, arrived, violation, strings.Join(trace, "\n"))
		}
	}
}

func TestMoveThatCannotPassMidway(t *testing.T) {
	var many ids
	for id := range protocol.NodeID(16) {
		many = append(many, id+1)
	}
	witnesses := Members{View: View{Voters: ids{1, 2, 3}, Listed: ids{1, 2, 3, 4}}}
	witnesses.Rules.Witnesses = ids{3, 4}
	for why, c := range map[string]struct {
		Members
		to ids
	}{
		"16 voters":        {Members{View: View{Voters: many[:9], Listed: many}}, many[9:]},
		"would be witness": {witnesses, ids{1, 2, 4}},
		"name the nodes":   {witnesses, nil},
	} {
		if _, due, err := c.AcceptMove(MoveOrder{Voters: c.to}); due || !strings.Contains(fmt.Sprint(err), why) {
			t.Errorf("want a refusal with %q: %v", why, err)
		}
	}
}

func (p *player) orderMove(m Members, voters ids) {
	move, due, err := m.AcceptMove(MoveOrder{Voters: voters, Silent: p.nodes("silent"), AcceptRisk: p.is("risk"),
		Pinned: time.Duration(p.number("pinned-ms")) * time.Millisecond, Distances: p.trips("trips")})
	if err != nil {
		p.say("refuse: %v", err)
	} else if due {
		p.say("commit a move to %v", move.Voters)
		move.Since = p.move.Since + 2 // after each stored change
		p.move = move
	}
}

func (p *player) moving(m Members) {
	reached := map[protocol.NodeID]uint64{}
	for _, id := range m.Listed {
		reached[id] = p.number("reached")
	}
	step, id, wait := m.NextOfMove(Evidence{Index: p.number("index"), Position: m.Position, Answers: p.answers()}, reached)
	if retiring := only(m.Retiring(), func(id protocol.NodeID) bool { return slices.Contains(m.Voters, id) }); len(
		retiring) > 0 {
		p.say("voters that must not be primary: %v", retiring)
	}
	switch {
	case wait != nil:
		p.say("wait: %v", wait)
	case step == FinishMove:
		p.say("%s", step)
		p.move.Done = true
	default:
		p.say("node %d: %s", id, step)
	}
}
