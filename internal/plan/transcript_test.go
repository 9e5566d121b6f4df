package plan

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

var update = flag.Bool("update", false, "write the output of the planners into the transcripts")

// TestTranscripts replays the scripts in testdata, whose README.txt explains the format.
func TestTranscripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.script")
	if len(files) == 0 {
		t.Fatal("no transcripts", err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			p := &player{t: t, facts: map[string]string{}, now: time.Unix(0, 0)}
			was, err := os.ReadFile(file)
			p.must(err)
			for line := range strings.Lines(string(was)) {
				if !strings.HasPrefix(line, " ") {
					p.out += line
					input, _, _ := strings.Cut(line, "#")
					p.play(strings.Fields(input))
				}
			}
			if *update {
				p.must(os.WriteFile(file, []byte(p.out), 0o644))
			} else if p.out != string(was) {
				t.Errorf("the output has changed; if that is intended, run this test with -update:\n%s", p.out)
			}
		})
	}
}

type player struct {
	t     *testing.T
	facts map[string]string
	now   time.Time
	out   string

	changes []fsm.MemberChange
	move    fsm.Move
	set     machine.WriteSet
	copies  Copies
	rollout Rollout
	chooser Chooser
	chosen  Choice
	planner succession.Planner
}

func (p *player) must(err error) {
	if p.t.Helper(); err != nil {
		p.t.Fatal(err)
	}
}

func (p *player) say(format string, args ...any) {
	p.out += "    " + fmt.Sprintf(format, args...) + "\n"
}

func (p *player) is(fact string) bool { return p.facts[fact] == "yes" }

func (p *player) number(fact string) uint64 {
	n, err := strconv.ParseUint(cmp.Or(p.facts[fact], "0"), 10, 64)
	p.must(err)
	return n
}

// values reads a list like 2:7,3:9. The values may be missing.
func (p *player) values(fact string) map[protocol.NodeID]int {
	all := map[protocol.NodeID]int{}
	for _, item := range strings.Fields(strings.ReplaceAll(p.facts[fact], ",", " ")) {
		var id, value int
		_, err := fmt.Sscanf(item+":0", "%d:%d", &id, &value)
		p.must(err)
		all[protocol.NodeID(id)] = value
	}
	return all
}

func (p *player) nodes(fact string) ids { return slices.Sorted(maps.Keys(p.values(fact))) }

func (p *player) answers() Positions {
	all := Positions{}
	for id, lsn := range p.values("answers") {
		all[id] = protocol.Position{LSN: protocol.LSN(lsn)}
	}
	return all
}

func (p *player) distance() pace.Distance {
	return pace.Distance(p.number("distance-ms")) * pace.Distance(time.Millisecond)
}

// trips reads a list like 1-2:30,1-3:70, in milliseconds.
func (p *player) trips(fact string) Distances {
	all := Distances{}
	for item := range strings.FieldsSeq(strings.ReplaceAll(p.facts[fact], ",", " ")) {
		var a, b protocol.NodeID
		var ms time.Duration
		_, err := fmt.Sscanf(item, "%d-%d:%d", &a, &b, &ms)
		if p.must(err); all[a] == nil {
			all[a] = map[protocol.NodeID]time.Duration{}
		}
		all[a][b] = ms * time.Millisecond
	}
	return all
}

func (p *player) play(words []string) {
	var verb string
	for _, word := range words {
		if fact, value, is := strings.Cut(word, "="); is {
			p.facts[fact] = value
		} else if d, err := time.ParseDuration(word); err == nil {
			p.now = p.now.Add(d)
		} else {
			verb = word
		}
	}
	v := View{Now: p.now, Local: 1, Primary: p.is("primary"), Epoch: protocol.Epoch(p.number("epoch")),
		Position:  protocol.Position{LSN: protocol.LSN(p.number("lsn"))},
		Confirmed: protocol.WriteQuorum{Nodes: p.nodes("confirmed"), Copies: len(p.nodes("confirmed"))},
		Voters:    p.nodes("voters"), Listed: append(p.nodes("voters"), p.nodes("nonvoters")...),
		Rules: machine.Rules{Paused: p.is("paused"), Maintenance: p.nodes("maintenance"),
			Witnesses: p.nodes("witnesses"), WriteSet: p.set}}
	switch m := (Members{View: v, Changes: p.changes, Move: p.move, Registered: p.nodes("registered")}); verb {
	case "":
	case "add", "replace", "remove":
		p.order(m, verb)
	case "members":
		p.members(m)
	case "move":
		p.orderMove(m, p.nodes("to"))
	case "moving":
		p.moving(m)
	case "timing":
		p.timing(v)
	case "choose":
		p.choose(v)
	case "copies":
		p.copies.Distance, p.copies.Silent = p.distance(), map[protocol.NodeID]time.Time{}
		for id, seconds := range p.values("silent-for") {
			p.copies.Silent[id] = p.now.Add(-time.Duration(seconds) * time.Second)
		}
		if _, plans := p.copies.Watch(v); plans {
			if p.set = p.copies.Next(v, p.answers()); !p.set.Equal(v.Rules.WriteSet) {
				p.say("commit %+v", p.set)
			}
		}
	case "lead", "offer", "instead", "target", "sooner", "restart", "stood", "replaced", "failed", "starting", "found",
		"detour":
		p.succeed(verb, p.table(v))
	default:
		p.t.Fatalf("unknown input %q", verb)
	}
}

func (p *player) try(do TimingAction, id protocol.NodeID) bool {
	fails := slices.Contains(p.nodes("silent"), id) || do != Adopt && slices.Contains(p.nodes("declines"), id)
	p.say("node %d: %s%s", id, do, map[bool]string{true: " (fails)"}[fails])
	return !fails
}

// table returns the table of the nodes. Two voters hear each other unless a fact says otherwise.
func (p *player) table(v View) succession.Table {
	has := func(fact string, id protocol.NodeID) bool { return slices.Contains(p.nodes(fact), id) }
	link := func(fact string, a, b protocol.NodeID) bool { // such as cut=1-2,1-3
		pairs := strings.Split(p.facts[fact], ",")
		return slices.Contains(pairs, fmt.Sprint(a, "-", b)) || slices.Contains(pairs, fmt.Sprint(b, "-", a))
	}
	text := func(is bool, text string) string { return map[bool]string{true: text}[is] }
	t := succession.Table{Now: v.Now, Local: 1, Voters: v.Voters, Nodes: map[protocol.NodeID]succession.Node{},
		Epoch: v.Epoch, Paused: v.Rules.Paused, Quorum: v.Rules.WriteQuorum(1, v.Voters),
		Freshest: protocol.NodeID(p.number("freshest")), Last: v.Position, MaxLag: p.number("max-lag"),
		CheckTimeout: 250 * time.Millisecond, BallotTimeout: time.Duration(p.number("ballot-s")) * time.Second,
		Promoting: p.is("promoting"), Leased: !p.is("expired"), CannotCommit: text(p.is("stuck"), "commits wait"),
		Backlog: text(p.is("backlog"), "it replays"), Recovery: text(p.is("recovers"), "it recovers")}
	t.Between, t.Firm, t.Distance = p.trips("trips").Between, p.trips("firm")[1], p.distance()
	t.Chosen, t.Upgrading, t.Pinned = p.is("chosen"), p.is("upgrading"), p.is("pinned")
	if kind := p.facts["running"]; kind != "" {
		t.Running = ops.Running{{Kind: ops.Kind(kind)}}
	}
	if v.Primary {
		t.Primary = 1
	}
	for _, id := range v.Voters {
		n := succession.Node{Witness: has("witnesses", id), Maintenance: has("maintenance", id), Lacks: has("lacks", id),
			Complete: has("complete", id), Priority: p.values("priorities")[id], CoolsDown: has("cooling", id),
			Alive: !has("silent", id) && !link("cut", 1, id), CatchesUp: has("behind", id), Still: has("still", id),
			Obstacle: text(has("unready", id) || has("cooling", id), "it is busy"),
			Fault:    text(has("silent", id), fmt.Sprintf("node %d does not answer", id))}
		n.Trails, n.Loses, n.Slots = has("trails", id), has("loses", id), p.values("slots")[id]
		if minutes, has := p.values("resigned")[id]; has {
			n.Resigned = v.Now.Add(-time.Duration(minutes) * time.Minute)
		}
		if n.Alive && !has("old", id) {
			n.Hears = map[protocol.NodeID]succession.Link{}
		}
		for _, other := range without(v.Voters, append(append(p.nodes("silent"), p.nodes("old")...), id)...) {
			if n.Hears != nil && !has("mute", id) && !link("cut", id, other) {
				n.Hears[other] = succession.Link{Ready: !has("unready", other) && !has("cooling", other),
					RoundTrip: map[bool]time.Duration{true: 200 * time.Millisecond}[link("slow", id, other)]}
			}
		}
		if id == 1 {
			n.Answered, n.Position = true, v.Position
		}
		t.Nodes[id] = n
	}
	return t
}

// survey adds the answers of some nodes to a table.
func (p *player) survey(t succession.Table, nodes ids) succession.Table {
	p.say("survey %v", nodes)
	for _, id := range nodes {
		n := t.Nodes[id]
		if n.Position, n.Answered = p.answers()[id]; !n.Answered || !n.Alive {
			n.Position, n.Answered, n.Silence = protocol.Position{}, false, "does not answer"
		}
		t.Nodes[id] = n
	}
	t.Surveyed = true
	return t
}

func (p *player) succeed(verb string, t succession.Table) {
	switch to := protocol.NodeID(p.number("to")); verb {
	case "lead":
		p.lead(t)
	case "offer":
		if to != protocol.NoNode { // as the machine does
			p.planner.Note(t.Now, to, succession.Offer)
		}
		if way, err := p.planner.Offer(t, to); err != nil {
			p.say("refuse: %v", err)
		} else {
			p.say("transfer %+v", way)
		}
	case "instead":
		p.say("node %d, of the offerable %v", p.planner.Instead(t, to), p.planner.Offerable(t))
	case "stood":
		p.planner.Stood(t.Now, to)
	case "failed":
		p.planner.Note(t.Now, to, succession.Handover)
	case "replaced":
		p.planner.Replaced(t.Now, to)
	case "target":
		if targets, err := t.Targets(to); err != nil {
			p.say("refuse: %v", err)
		} else {
			best, causes := p.planner.Target(p.survey(t, targets), targets)
			p.say("node %d%s", best, causes)
		}
	case "sooner":
		previous := protocol.NodeID(p.number("previous"))
		if !slices.Contains(p.nodes("unready"), 1) {
			p.say("pass over %v", t.Unready(previous))
			if rivals := t.KeeperRivals(previous); len(rivals) > 0 {
				p.say("node %d", p.planner.Keeper(p.survey(t, rivals), previous))
			}
		} else if rivals := t.Rivals(previous); len(rivals) > 0 {
			p.say("node %d", p.planner.Sooner(p.survey(t, rivals)))
		}
	case "starting":
		p.say("node %d", p.planner.Standby(p.survey(t, without(t.Voters, 1))))
	case "found":
		to, why := p.planner.Founder(t)
		p.say("node %d %q", to, why)
	case "detour":
		p.say("%q", t.Detour())
	case "restart":
		risk, of := t.RestartRisk()
		p.say("%q, of node %d", risk, of)
	}
}

func (p *player) lead(t succession.Table) {
	step := p.planner.Next(t)
	if step.Do == succession.Survey {
		step = p.planner.Next(p.survey(t, without(t.Voters, 1)))
	}
	if step.Do == succession.Prefer && step.Why != "" {
		p.say("%s", step.Why)
	}
	switch {
	case step.Do == "":
	case step.Do == succession.Resign:
		p.say("resign: %s", step.Why)
	case step.To == protocol.NoNode:
		p.say("%s", step.Do)
	case p.try(TimingAction(step.Do), step.To):
		p.planner.HandedOver(1, step.To)
	default:
		p.planner.Note(t.Now, step.To, succession.Handover)
	}
}

func (p *player) timing(v View) {
	p.rollout.Begin(v, Timings{Own: Basis{p.number("adopted"), p.is("reset")}, Revision: p.number("revision"),
		Same: p.facts["committed"] == "same", Shorter: p.facts["committed"] == "shorter", HasLeader: p.is("leader"),
		Automatic: p.is("automatic"), Gentle: p.is("gentle"), Danger: p.is("danger"), Lapsed: p.is("expired"),
		Stays: p.is("stays")})
	revision := p.number("revision")
	for step, due := p.rollout.Next(revision); due; step, due = p.rollout.Next(revision) {
		if p.try(step.Do, step.Node) {
			p.rollout.Done(step)
		}
	}
}

// choose runs the Chooser once a second, or 200 times in a longer span, and prints what changes.
func (p *player) choose(v View) {
	const ms = time.Millisecond
	step := max(p.number("seconds")/200, 1)
	for second := uint64(0); second < p.number("seconds"); second += step {
		p.now = p.now.Add(time.Duration(step) * time.Second)
		s := Situation{Measurements: Measurements{Local: 1, Voters: v.Voters, Strains: map[protocol.NodeID]Strain{},
			Distances: Distances{}}, Now: p.now, Primary: protocol.NodeID(p.number("led-by")), Epoch: v.Epoch,
			Timeout: time.Duration(p.number("timeout")) * ms, Own: time.Duration(p.number("own")) * ms,
			Trailing: p.nodes("trailing")}
		for _, id := range v.Voters {
			s.Distances[id] = map[protocol.NodeID]time.Duration{}
			for _, other := range v.Voters {
				s.Distances[id][other] = time.Duration(max(p.values("away")[id], p.values("away")[other], 1)) * ms
			}
			if !slices.Contains(p.nodes("silent"), id) {
				s.Strains[id] = Strain{}
				p.chooser.Beat(s, id, time.Duration(p.values("late")[id])*ms)
			}
		}
		p.chooser.Wrote(s, time.Duration(p.number("write"))*ms)
		s.Strains[1] = p.chooser.Strain(p.now, s.Measurements)
		choice := p.chooser.Next(s)
		if choice.Danger != p.chosen.Danger {
			p.say("%d s: danger %v", second, choice.Danger)
		}
		if p.chosen = choice; choice.Do != "" {
			p.say("%d s: %s %v: %s", second, choice.Do, choice.Timeout, choice.Why)
			p.facts["timeout"] = fmt.Sprint(choice.Timeout.Milliseconds())
		}
	}
}

func (p *player) order(m Members, verb string) {
	o := Order{Removes: verb == "remove", Replaces: verb == "replace", Used: p.is("used"), AcceptRisk: p.is("risk")}
	if o.Change.NodeID = protocol.NodeID(p.number("node")); !o.Removes {
		o.Change.Identity, o.Change.Replica = p.facts["directory"], p.is("replica")
	}
	if voters, moves := m.Revote(o.Change); moves && verb == "add" && o.Used {
		p.orderMove(m, voters)
		return
	}
	c, due, err := m.Accept(o)
	if due {
		err = m.CheckQuorum(o, c, p.nodes("silent"))
	}
	if err != nil {
		p.say("refuse: %v", err)
	} else if due {
		p.store(c)
	}
}

func (p *player) store(c fsm.MemberChange) {
	p.say("commit {Node:%d Identity:%s Removed:%v Replica:%v}", c.NodeID, c.Identity, c.Removed, c.Replica)
	c.Revision = p.move.Since + 1
	p.changes = append(only(p.changes, func(other fsm.MemberChange) bool { return other.NodeID != c.NodeID }), c)
}

func (p *player) members(m Members) {
	for _, c := range m.Unfinished() {
		e := Evidence{Index: p.number("index"), Position: m.Position, Reached: p.number("reached")}
		step, wait := m.Next(c, e)
		if e.Answers = p.answers(); step == AskVoters || step == AskNewcomer {
			p.say("node %d: %s", c.NodeID, step)
			step, wait = m.Next(c, e)
		}
		if wait != nil {
			p.say("node %d waits: %v", c.NodeID, wait)
		} else if p.say("node %d: %s", c.NodeID, step); step == FreeSeat {
			c.Removed = true
			p.store(c)
		}
	}
}
