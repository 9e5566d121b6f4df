package overview

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// view returns nodes from a letter each: Primary, replica, x for down, and F or f for a primary
// or replica whose database fails.
func view(letters string) (nodes []api.NodeInfo) {
	for i, c := range letters {
		nodes = append(nodes, api.NodeInfo{NodeID: protocol.NodeID(i + 1), Voter: true, Alive: c != 'x',
			Primary: c == 'P' || c == 'F', Condition: &api.Condition{Serving: c != 'f' && c != 'F'}})
	}
	return nodes
}

func TestNodesAgreeOnTheTimeline(t *testing.T) {
	now := time.Unix(1000, 0)
	nodes := []*history{newHistory(1, now), newHistory(2, now), newHistory(3, now)}
	// pass lets each node see its view for some seconds; "" does not run. Nodes that see each other talk.
	pass := func(epoch protocol.Epoch, views ...string) {
		for range 10 {
			for i, h := range nodes {
				if now = now.Add(observeEvery); views[i] != "" {
					h.observe(now, view(views[i]), epoch)
				}
			}
			for i, h := range nodes {
				for j, c := range views[i] {
					if j != i && c != 'x' {
						h.merge(nodes[j].local, nodes[j].record)
					}
				}
			}
		}
	}
	pass(1, "Prr", "Prr", "Prr")
	pass(2, "", "xPr", "xPr") // node 1 is killed
	nodes[0] = newHistory(1, now)
	pass(2, "rPr", "rPr", "rPr")
	pass(2, "rPx", "rPx", "xxr") // node 3 is cut off
	pass(2, "rPr", "rPr", "rPr")
	pass(3, "rxP", "", "rxP") // node 2 is frozen
	pass(3, "rrP", "rrP", "rrP")
	states := map[protocol.NodeID][]State{}
	for id, lane := range nodes[0].lanes() {
		for _, m := range lane {
			states[id] = append(states[id], m.State)
		}
	}
	const want = "map[1:[primary down replica] 2:[replica primary down replica] 3:[replica waiting replica primary]]"
	if fmt.Sprint(states) != want {
		t.Errorf("got  %v\nwant %s", states, want)
	}
	for _, h := range nodes[1:] {
		if !reflect.DeepEqual(h.lanes(), nodes[0].lanes()) {
			t.Errorf("node %d shows %v, node 1 %v", h.local, h.lanes(), nodes[0].lanes())
		}
	}
}

// A first start is amber, and its nodes wait. The same views are red in a cluster that has served, or after a minute.
func TestFirstStartIsNoOutage(t *testing.T) {
	for _, c := range []struct {
		nodes  string
		start  Start
		uptime time.Duration
		red    bool
	}{
		{"rxx", Start{}, 0, false},
		{"Fff", Start{Epoch: 2}, 0, false},
		{"rxx", Start{}, startPatience, true},
		{"Fff", Start{Epoch: 2, Served: true}, 0, true},
		{"Fff", Start{Epoch: 2, Over: true}, 0, true},
	} {
		r := New(Config{Local: 1, Dir: t.TempDir(), Peers: olderPeer{}, Logger: hclog.NewNullLogger(),
			Status: func() api.Status { return api.Status{Quorum: api.Quorum{Voters: 3, Needed: 2, Reachable: 1}} },
			Nodes:  func() []api.NodeInfo { return view(c.nodes) }, Start: func() Start { return c.start },
			Epoch: func() protocol.Epoch { return 2 }, Journal: func(uint64) []failover.Record { return nil }})
		r.history.StartedMS -= c.uptime.Milliseconds()
		r.history.Lanes[3] = []Mark{{AtMS: r.history.StartedMS - 1, State: Replica}}
		r.Failovers(failover.Failover{Epoch: 2})
		o := r.Overview(t.Context())
		last := o.Lanes[3][len(o.Lanes[3])-1].State
		if (o.Verdict.Tone == findings.Bad) != c.red || (last != Waiting) != c.red || o.Verdict.Next == "" {
			t.Errorf("%+v: %v, and node 3 is %s", c, o.Verdict, last)
		}
		for _, f := range o.Failovers {
			if f.First != (f.Epoch == c.start.Epoch) {
				t.Errorf("%+v: %+v", c, f)
			}
		}
	}
}

func TestRestartThatGossipMisses(t *testing.T) {
	h, nodes := newHistory(1, time.UnixMilli(0)), view("Pr")
	h.observe(time.UnixMilli(0), nodes, 1)
	nodes[1].LastSeenMS = 300
	h.observe(time.UnixMilli(500), nodes, 1)
	h.merge(2, record{StartedMS: 600, Lanes: Lanes{2: {{AtMS: 700, State: Replica}}}})
	if got := fmt.Sprint(h.lanes()[2]); got != "[{0 replica 0} {200 down 0} {700 replica 0}]" {
		t.Error(got)
	}
}

func TestTimelineIsBoundedAndHasOnePrimary(t *testing.T) {
	r, now := rand.New(rand.NewPCG(1, 0)), time.Unix(1000, 0)
	h := newHistory(1, now)
	for epoch := range protocol.Epoch(2000) {
		now = now.Add(time.Second)
		h.observe(now, view([]string{"Prr", "rPr", "rxP"}[r.IntN(3)]), epoch+1)
	}
	if len(h.Progress) > int(Window.Seconds())+1 || len(h.Lanes[1]) > maxMarks {
		t.Errorf("%d samples, %d marks", len(h.Progress), len(h.Lanes[1]))
	}
	for i := range h.Lanes[2] {
		h.Lanes[2][i].AtMS -= 1500 // its clock is late
	}
	lanes := h.lanes()
	for at := now.Add(-Window).UnixMilli(); at < now.UnixMilli(); at += 250 {
		primaries := 0
		for _, lane := range lanes {
			if past := before(lane, at); len(past) > 0 && past[len(past)-1].State == Primary {
				primaries++
			}
		}
		if primaries > 1 {
			t.Fatalf("%d primaries at %d", primaries, at)
		}
	}
}

// olderPeer answers as a version without records does.
type olderPeer struct{}

func (olderPeer) Call(context.Context, protocol.NodeID, protocol.Message) (protocol.Message, error) {
	payload, err := json.Marshal([]failover.Failover{{Epoch: 4, Node: 2, TotalMS: 9, Steps: []failover.Record{{}}}})
	return protocol.ForwardReply{Payload: payload}, err
}

func TestFailoversOfAnOlderPeerSurviveARestart(t *testing.T) {
	cfg := Config{Local: 1, Dir: t.TempDir(), Peers: olderPeer{}, Logger: hclog.NewNullLogger(),
		Status: func() api.Status { return api.Status{} }, Nodes: func() []api.NodeInfo { return view("rP") },
		Epoch: func() protocol.Epoch { return 4 }, Journal: func(uint64) []failover.Record { return nil },
		Start: func() Start { return Start{} }}
	r := New(cfg)
	r.Overview(t.Context())
	if _, answered := r.Answer(protocol.ForwardRequest{Kind: protocol.ForwardFailovers}); answered {
		t.Error("an older peer gets a record, which it cannot read")
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	r.Run(ended)
	if all := New(cfg).Failovers(failover.Failover{Epoch: 4, Node: 2}); len(all) != 1 || all[0].TotalMS != 9 {
		t.Errorf("after a restart: %+v", all)
	}
}
