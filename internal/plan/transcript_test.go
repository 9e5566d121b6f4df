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

	changes    []fsm.MemberChange
	set        machine.WriteSet
	copies     Copies
	rollout    Rollout
	preference Preference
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
	switch m := (Members{View: v, Changes: p.changes, Registered: p.nodes("registered")}); verb {
	case "":
	case "add", "replace", "remove":
		p.order(m, verb)
	case "members":
		p.members(m)
	case "timing":
		p.timing(v)
	case "copies":
		if _, plans := p.copies.Watch(v); plans {
			if p.set = p.copies.Next(v, p.answers()); !p.set.Equal(v.Rules.WriteSet) {
				p.say("commit %+v", p.set)
			}
		}
	case "priority":
		if to := p.preference.Next(v, p.values("priorities")); to != protocol.NoNode {
			p.preference.Done(p.now, p.try(HandOver, to))
		}
	default:
		p.t.Fatalf("unknown input %q", verb)
	}
}

func (p *player) try(do TimingAction, id protocol.NodeID) bool {
	fails := slices.Contains(p.nodes("silent"), id) || do == HandOver && slices.Contains(p.nodes("declines"), id)
	p.say("node %d: %s%s", id, do, map[bool]string{true: " (fails)"}[fails])
	return !fails
}

func (p *player) timing(v View) {
	p.rollout.Begin(v, Timings{Own: Basis{p.number("adopted"), p.is("reset")}, Revision: p.number("revision"),
		Same: p.facts["committed"] == "same", Shorter: p.facts["committed"] == "shorter", HasLeader: p.is("leader")})
	for step, due := p.rollout.Next(); due; step, due = p.rollout.Next() {
		if p.try(step.Do, step.Node) {
			p.rollout.Done(step)
		}
	}
}

func (p *player) order(m Members, verb string) {
	o := Order{Removes: verb == "remove", Replaces: verb == "replace", Used: p.is("used"), AcceptRisk: p.is("risk")}
	if o.Change.NodeID = protocol.NodeID(p.number("node")); !o.Removes {
		o.Change.Identity, o.Change.Replica = p.facts["directory"], p.is("replica")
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
