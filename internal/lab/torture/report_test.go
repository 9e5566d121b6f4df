package torture

import (
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// machinesOf returns machines on which one node each has run.
func machinesOf(nodes int) (all [][]protocol.NodeID) {
	for id := range nodes {
		all = append(all, []protocol.NodeID{protocol.NodeID(id + 1)})
	}
	return all
}

// killed is the record of a run in which the primary of epoch 1 was killed after 4 s,
// without violations.
func killed() record {
	r := record{machines: machinesOf(3), until: 10 * sec}
	for at := 10 * ms; at < 10*sec; at += 10 * ms {
		if at <= 4*sec {
			r.history.Ops = append(r.history.Ops, ack(fmt.Sprint(at), 1, at))
		} else if at >= 4300*ms {
			r.history.Ops = append(r.history.Ops, ack(fmt.Sprint(at), 2, at))
		}
	}
	r.disruptions = []Disruption{{Step: 1, Kind: Down, Node: 1, From: 4 * sec, To: 6 * sec}}
	r.results = []StepResult{{Step: Step{N: 1, Fault: FaultKill, Target: OnPrimary}, Node: 1, From: 4 * sec, To: 6 * sec,
		Whole: 7 * sec}}
	r.history.Faults = faultsOf(r.results)
	r.history.Usable = usable(r.disruptions, []electorate{firstVoters(3)}, 0, r.until)
	return r
}

func TestTimeline(t *testing.T) {
	rec := killed()
	rec.disruptions = append(rec.disruptions, Disruption{Step: 2, Kind: Cut, Node: 2, Peer: 3, From: 7 * sec, To: 8 * sec},
		Disruption{Step: 2, Kind: OneWay, Node: 3, From: 8 * sec})
	rec.history.Ops = append(rec.history.Ops, ack("late", 1, 4500*ms))
	line := draw(rec, localcluster.Judge(rec.history, 10*sec))
	find := func(class, title string) *bar {
		for i := range line.Bars {
			if line.Bars[i].Class == class && strings.Contains(line.Bars[i].Title, title) {
				return &line.Bars[i]
			}
		}
		t.Errorf("no bar of class %q has the title %q", class, title)
		return &bar{}
	}
	for _, want := range [][2]string{
		{"step", "001 +0s kill primary"}, {"epoch n1", "epoch 1: node 1"}, {"epoch n2", "epoch 2: node 2"},
		{"disruption down", "node 1: down\nfrom 4.00 s, for 2000 ms"},
		{"disruption cut", "node 2: cut from node 3"}, {"disruption cut", "node 3: cut from node 2"},
		{"disruption one-way", "node 3: one-way to the clients"}, {"gap", "no acknowledged write for 300 ms"},
		{"dual", "late acknowledged by node 1 in epoch 1"},
	} {
		find(want[0], want[1])
	}
	down, first, second := find("disruption down", ""), find("epoch n1", ""), find("epoch n2", "")
	if want := line.Width * 2 / 10; down.W < want-1 || down.W > want+1 {
		t.Errorf("two of ten seconds have the width %v of %v", down.W, line.Width)
	}
	if first.X+first.W > second.X || first.Y != second.Y {
		t.Errorf("the epochs are not one after the other in a lane: %+v, %+v", first, second)
	}
	for _, b := range line.Bars {
		if b.X < 0 || b.X+b.W > line.Width+minMark || b.Y < 0 || b.Y+b.H > line.Height || b.W < minMark {
			t.Errorf("outside the timeline: %+v", b)
		}
	}
	if !strings.HasPrefix(line.Area, "M0 ") || len(line.Ticks) < 5 || len(line.Lanes) != 6 {
		t.Errorf("area %.20q, %d ticks, %d lanes", line.Area, len(line.Ticks), len(line.Lanes))
	}
}

// An empty run, and one that ended in the middle of a fault, can be drawn too.
func TestTimelineOfAlmostNothing(t *testing.T) {
	for _, rec := range []record{{machines: machinesOf(3)},
		{machines: machinesOf(3), until: 5 * sec, history: localcluster.History{Ops: []localcluster.Op{ack("a", 1, sec)}},
			disruptions: []Disruption{{Kind: Down, Node: 1, From: sec}},
			results:     []StepResult{{Step: Step{N: 1, Fault: FaultKill}, From: sec, Error: "stuck"}}}} {
		line := draw(rec, localcluster.Judge(rec.history, sec))
		if line.Width <= 0 || line.Height <= 0 {
			t.Errorf("timeline of %v by %v", line.Width, line.Height)
		}
	}
}

// The page is one file without references, its drawings are well-formed, and text from
// outside is escaped.
func TestReportStandsAlone(t *testing.T) {
	rec := killed()
	f := localcluster.Judge(rec.history, 10*sec)
	v := Verdict{
		Verdict: localcluster.Verdict{Nodes: 3, Failovers: f.Failovers, Notes: []string{"a & b"}},
		Seed:    99, Faults: map[Fault]int{FaultKill: 1}, Violations: []string{"<script>alert(1)</script>"},
		Script: []string{"001 kill"},
	}
	page := string(report(v, rec, f))
	for _, want := range []string{"seed 99", "&lt;script&gt;", "Something is wrong", "prefers-color-scheme: dark",
		"300.0 ms", "a &amp; b", "<title>epoch 2: node 2"} {
		if !strings.Contains(page, want) {
			t.Errorf("the page lacks %q", want)
		}
	}
	for _, bad := range []string{"<script>", "http://", "https://", "src=", "@import", "ZgotmplZ"} {
		if strings.Contains(page, bad) {
			t.Errorf("the page has %q", bad)
		}
	}
	drawn := page[strings.Index(page, "<svg class=\"names\""):strings.Index(page, "<div class=\"key")]
	dec := xml.NewDecoder(strings.NewReader("<div><div>" + drawn))
	dec.Strict = true
	for {
		if _, err := dec.Token(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			if strings.Contains(err.Error(), "unexpected EOF") {
				break
			}
			t.Fatal(err)
		}
	}
}
