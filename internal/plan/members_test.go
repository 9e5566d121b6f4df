package plan

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
)

// This file runs Members in every order of three commands, one fault, and the steps of the primary and the other
// nodes. voters_test.go shows that no write is lost meanwhile.

// club is a cluster of some founders and blank nodes. Directories are numbers, and 0 is none.
type club struct {
	voters, listed, registered, witnesses, writeSet set
	up, used, hasLog, hasData                       set
	runs                                            [clubNodes]int8 // the directory of each node
	orders                                          [clubNodes]wish
	primary                                         int
	commands, faults                                int8 // that are left
	violation                                       string
}

const clubNodes = 4

// wish is the stored change of a node.
type wish struct {
	revision, directory int8
	free, replica       bool
}

func identity(directory int8) string { return strings.Repeat("d", int(directory)) }

func (c *club) never(bad bool, what string) {
	if bad && c.violation == "" {
		c.violation = what
	}
}

func (c club) planner() Members {
	m := Members{Registered: (c.registered &^ c.witnesses).ids(), Marked: (c.registered & c.witnesses).ids(),
		View: View{Local: protocol.NodeID(c.primary + 1), Primary: true, Voters: c.voters.ids(), Listed: c.listed.ids()}}
	m.Rules.Witnesses, m.Rules.WriteSet.Nodes = m.Marked, c.writeSet.ids()
	for n, w := range c.orders {
		if w.revision > 0 {
			m.Changes = append(m.Changes, fsm.MemberChange{NodeID: protocol.NodeID(n + 1), Identity: identity(w.directory),
				Removed: w.free, Replica: w.replica, Revision: uint64(w.revision)})
		}
	}
	return m
}

// goal returns the voters that the orders ask for, and the nodes whose orders are not fulfilled.
func (c club) goal() (voters, open set) {
	voters = c.voters
	for n, w := range c.orders {
		if w.revision == 0 {
			continue
		}
		if voters &^= 1 << n; w.directory != 0 && !w.replica {
			voters |= 1 << n
		}
		if !w.free || c.voters.has(n) != voters.has(n) || c.listed.has(n) != (w.directory != 0) ||
			w.directory == 0 && c.registered.has(n) {
			open |= 1 << n
		}
	}
	return voters, open
}

func (c club) steps(next func(club, string)) {
	m := c.planner()
	emit := func(to club, n int, what string) {
		if to != c {
			next(to, "node "+strconv.Itoa(n+1)+": "+what)
		}
	}
	_, open := c.goal()
	for _, change := range m.Unfinished() {
		to, step := c.advance(m, change)
		emit(to, int(change.NodeID-1), string(step))
		open ^= setOf(ids{change.NodeID})
	}
	for n := range clubNodes {
		for _, event := range []string{"dies", "loses its disk", "returns", "gets the log", "gets the data",
			"leaves the write set", "takes over"} {
			to := c.happens(n, event)
			to.never(open != 0, "an unfinished change counts as finished, or the reverse")
			emit(to, n, event)
		}
		for _, verb := range []string{"add", "add replica", "replace", "remove"} {
			if c.commands > 0 && (verb == "remove" || c.up.has(n)) {
				emit(c.command(m, n, verb), n, verb)
			}
		}
	}
}

func (c club) happens(n int, event string) club {
	node, w, primary := set(1)<<n, c.orders[n], c.orders[c.primary]
	follows := (c.up & c.listed).has(n) && w.free && w.directory == c.runs[n]
	switch fails := c.faults > 0 && n != c.primary; {
	case event == "dies" && fails:
		c.up, c.faults = c.up&^node, c.faults-1
	case event == "loses its disk" && fails:
		c.used, c.hasLog, c.hasData, c.faults = c.used&^node, c.hasLog&^node, c.hasData&^node, c.faults-1
		c.runs[n]++
	case event == "returns":
		c.up |= node
	case event == "gets the log" && follows:
		c.hasLog, c.used, c.registered = c.hasLog|node, c.used|node, c.registered|node
	case event == "gets the data" && follows && !c.witnesses.has(n):
		c.hasData, c.used = c.hasData|node, c.used|node
	case event == "leaves the write set" && !c.voters.has(n):
		c.writeSet &^= node
	case event == "takes over" && primary.revision > 0 && primary.directory == 0 && (c.voters & c.up & c.hasData).has(n):
		c.primary = n
	}
	return c
}

// command gives an order, and checks that it is refused exactly if it is unsafe.
func (c club) command(m Members, n int, verb string) club {
	node, last, to := set(1)<<n, c.orders[n], c
	o := Order{Change: fsm.MemberChange{NodeID: protocol.NodeID(n + 1)}, Removes: verb == "remove",
		Replaces: verb == "replace"}
	want := wish{revision: last.revision + 1}
	if !o.Removes {
		_, due, _ := m.Accept(o)
		to.never(due, "a node that reports no directory is removed")
		want.directory, want.replica = c.runs[n], verb == "add replica" || o.Replaces && last.replica
		o.Change.Identity, o.Change.Replica = identity(c.runs[n]), verb == "add replica"
		o.Used, o.Witness = c.used.has(n), c.witnesses.has(n)
	}
	known, again := c.listed.has(n) || last.revision > 0, last.revision > 0 && last.directory == want.directory
	valid := again || !known && !o.Used
	if o.Removes {
		valid = known || c.registered.has(n)
	} else if o.Replaces {
		valid = !o.Used && (c.listed.has(n) || last.directory != 0)
	}
	change, due, err := m.Accept(o)
	to.never(valid != (err == nil), "an ID or a directory is used twice, or a valid order is refused")
	to.never(known && m.freeID() <= change.NodeID, "an ID that was used is advised")
	to.never(due != (valid && (!again || last.replica && !want.replica)), "an order is lost, or begins again")
	if !due {
		return to
	}
	want.free = again && last.free
	to.orders[n] = wish{int8(change.Revision + 1), int8(len(change.Identity)), change.Removed, change.Replica}
	to.never(to.orders[n] != want, "another change is stored than was ordered")

	voters, open := to.goal()
	running := voters & c.up & (c.used | open)
	if o.Removes {
		running &^= open
	}
	_, seated, newcomers := m.After(change)
	silent := setOf(seated)&^(c.up&c.used) | setOf(newcomers)&^c.up
	writable := 2*(voters&^(c.witnesses&(c.registered|node))).len() > voters.len()
	for _, spare := range []int{1, 0} {
		o.AcceptRisk = spare == 0
		err = m.CheckQuorum(o, change, silent.ids())
		if !o.Removes && !o.Witness && setOf(seated)&silent != 0 { // it comes for a voter that is down
			spare = 0
		}
		if before, _ := c.goal(); !(c.voters | before | voters).has(n) { // no vote changes
			spare = 0
		}
		to.never((err == nil) != (writable && 2*(running.len()-spare) > voters.len()),
			"an order endangers the quorum, or a safe one is refused")
		early := o.Removes && voters&open != 0 && 2*(running.len()-spare) <= voters.len()
		why := fmt.Sprint(err)
		to.never(strings.Contains(why, "is needed until") != early || strings.Contains(why, "last voter") != (voters == 0),
			"the refusal gives the wrong advice")
	}
	if to.commands--; err != nil && to.violation == "" {
		return c
	}
	return to
}

// advance takes the next step of a change. It checks that the step is safe, and that a wait has a reason.
func (c club) advance(m Members, change fsm.MemberChange) (club, MemberStep) {
	n := int(change.NodeID - 1)
	node, w, before := set(1)<<n, &c.orders[n], c
	e := Evidence{Index: 1, Position: protocol.Position{LSN: 1}, Reached: uint64(c.hasLog >> n & 1)}
	step, wait := m.Next(change, e)
	if asked, asks := map[MemberStep]set{AskVoters: c.voters, AskNewcomer: node}[step]; asks {
		e.Answers = Positions{}
		for _, id := range (asked & c.up & c.used &^ (1 << c.primary)).ids() {
			e.Answers[id] = protocol.Position{LSN: protocol.LSN(c.hasData >> (id - 1) & 1)}
		}
		step, wait = m.Next(change, e)
	}
	others := c.voters &^ node
	safe := map[MemberStep]bool{
		Unlist:   !w.free && c.listed.has(n) && n != c.primary && 2*(others&c.up&c.used).len() > others.len(),
		FreeSeat: !w.free && !(c.listed | c.writeSet).has(n),
		Forget:   w.free && w.directory == 0,
		List:     w.free && w.directory != 0 && !c.listed.has(n),
		GiveVote: w.free && !w.replica && (c.listed & c.hasLog & (c.witnesses | c.hasData&c.up)).has(n),
	}
	switch step {
	case Unlist:
		c.voters, c.listed = others, c.listed&^node
	case FreeSeat:
		w.free = true
	case Forget:
		c.registered &^= node
	case List:
		c.listed |= node
	case GiveVote:
		c.voters |= node
	}
	c.never(wait == nil && (!safe[step] || c == before), "the step is unsafe or useless")
	c.never(wait != nil && slices.Contains(slices.Collect(maps.Values(safe)), true), "the change waits without a reason")
	blind, _ := m.Next(change, Evidence{Answers: e.Answers})
	c.never(blind == GiveVote, "a new primary gives a vote before it knows its own progress")
	empty, _ := m.Next(change, Evidence{Index: 1, Reached: 1, Answers: Positions{}})
	c.never(empty == GiveVote && !c.witnesses.has(n), "an empty primary gives a vote to a silent node")
	if before.orders[n].free { // the old directory counts no more, whatever the write set says
		m.Rules.WriteSet.Nodes = node.ids()
		same, _ := m.Next(change, e)
		c.never(same != step, "a new directory waits for the write set")
	}
	m.Primary = false
	_, wait = m.Next(change, e)
	c.never(wait == nil, "a replica changes members")
	return c, step
}

//test:long
func TestModelOfMembers(t *testing.T) {
	for name, c := range map[string]club{
		"three voters":                             {voters: 0b111},
		"witnesses and a write set":                {voters: 0b111, witnesses: 0b1100, writeSet: 0b11},
		"one voter, and a node of another cluster": {voters: 0b1, used: 0b1000, registered: 0b1000},
	} {
		c.listed, c.hasLog, c.hasData = c.voters, c.voters, c.voters&^c.witnesses
		c.used, c.registered, c.up = c.used|c.voters, c.registered|c.voters, 0b1111
		c.runs, c.commands, c.faults = [clubNodes]int8{1, 1, 1, 1}, 3, 1
		var violation string
		trace, states := search(c, func(c *club) bool { violation = c.violation; return violation != "" }, club.steps)
		if t.Logf("%s: %d states", name, states); violation != "" {
			t.Fatalf("%s:\n%s", violation, strings.Join(trace, "\n"))
		}
	}
}

func TestModelOfGrowth(t *testing.T) {
	m := Members{View: View{Voters: ids{1}}}
	for range 20 {
		if c := (fsm.MemberChange{NodeID: m.freeID(), Identity: "d"}); m.CheckQuorum(Order{AcceptRisk: true}, c, nil) == nil {
			m.Changes = append(m.Changes, c)
		}
	}
	if len(m.Changes) != 14 || m.freeID() != 16 {
		t.Errorf("%d nodes were added to one, and the next ID is %d; want 15 voters", len(m.Changes), m.freeID())
	}
}

// The order would wait for a primary, which perhaps only the old directory of that node could give.
func TestReplacementWithoutPrimaryNeedsConsent(t *testing.T) {
	var m Members
	m.Listed = []protocol.NodeID{1, 2, 3}
	for _, c := range []struct{ noPrimary, risk, accepts bool }{
		{false, false, true}, {true, false, false}, {true, true, true}} {
		_, due, err := m.Accept(Order{Change: fsm.MemberChange{NodeID: 1, Identity: "new"}, Replaces: true,
			NoPrimary: c.noPrimary, AcceptRisk: c.risk})
		if due != c.accepts || (err == nil) != c.accepts {
			t.Errorf("%+v: due is %v: %v", c, due, err)
		}
	}
}
