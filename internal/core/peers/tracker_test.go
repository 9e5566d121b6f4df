package peers

import (
	"context"
	"encoding/json"
	"reflect"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

type ids = []protocol.NodeID

// network has what the nodes 2 and 3 report to node 1. Each answers after a millisecond.
type network struct {
	*Tracker
	reports        [4]upkeep.Shared[Readiness]
	refuses, hangs [4]atomic.Bool // new connections
	asked, dialed  [4]atomic.Int32
}

func inNetwork(t *testing.T, test func(*testing.T, *network)) {
	synctest.Test(t, func(t *testing.T) {
		n := new(network)
		n.Tracker = NewTracker(Config{Calls: &Caller{Peers: n, Local: 1, Meter: new(pace.Meter)}, Dial: n.dial,
			Others: func() ids { return ids{2, 3} }, Voters: func() ids { return ids{1, 2, 3} },
			Progress: func() (uint64, protocol.Position) { return 0, protocol.Position{} }, Learn: func(Introduction) {},
			Directory: directory.New(nil, nil), Logger: hclog.NewNullLogger(),
			Health: NewHealth(1, time.Second, 0, nil, func(protocol.NodeID) bool { return false })})
		test(t, n)
	})
}

func (n *network) Call(ctx context.Context, to protocol.NodeID, _ protocol.Message) (protocol.Message, error) {
	n.asked[to].Add(1)
	upkeep.Pause(ctx, time.Millisecond)
	payload, err := json.Marshal(Introduction{Readiness: new(n.reports[to].Load())})
	return protocol.ForwardReply{Status: protocol.ForwardOK, Payload: payload}, err
}

func (n *network) dial(ctx context.Context, to protocol.NodeID) error {
	if n.dialed[to].Add(1); n.hangs[to].Load() {
		<-ctx.Done()
	}
	if n.refuses[to].Load() {
		return failover.ErrNotSent
	}
	return ctx.Err()
}

func (n *network) hears(t *testing.T, id protocol.NodeID, r Readiness) {
	n.reports[id].Store(r)
	if _, err := n.Ask(t.Context(), id); err != nil {
		t.Fatal(err)
	}
}

func (n *network) table(history ...protocol.Fork) succession.Table {
	t := succession.Table{Local: 1, CheckTimeout: time.Second, Nodes: map[protocol.NodeID]succession.Node{}}
	n.Snapshot().Describe(&t, history)
	return t
}

func (n *network) exchangeFor(t *testing.T, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	for range n.Exchange(ctx) {
	}
}

func TestSnapshotDoesNotChange(t *testing.T) {
	inNetwork(t, func(t *testing.T, n *network) {
		n.hears(t, 2, Readiness{Obstacle: "old"})
		before := n.Snapshot()
		n.hears(t, 2, Readiness{Obstacle: "new"})
		n.exchangeFor(t, time.Minute)
		old, _ := before.Report(2)
		now, _ := n.Snapshot().Report(2)
		if _, third := before.Report(3); old.Obstacle != "old" || third || now.Obstacle != "new" {
			t.Errorf("the earlier snapshot has %q (and node 3: %v), and the later one %q", old.Obstacle, third, now.Obstacle)
		}
	})
}

func TestOnlyAFailingLinkIsDialedOften(t *testing.T) {
	inNetwork(t, func(t *testing.T, n *network) {
		n.refuses[2].Store(true)
		n.exchangeFor(t, 2*dialInterval+dialInterval/4)
		if failing, working := n.dialed[2].Load(), n.dialed[3].Load(); failing < 8 || working != 2 {
			t.Errorf("%d connections to the node that refuses them, and %d to the other", failing, working)
		}
	})
}

func TestHungDialDelaysNothingElse(t *testing.T) {
	inNetwork(t, func(t *testing.T, n *network) {
		const rounds = 10
		n.hangs[2].Store(true)
		n.exchangeFor(t, rounds*dialInterval)
		if asked, dialed := n.asked[2].Load(), n.dialed[3].Load(); asked < rounds*int32(dialInterval/Interval) ||
			dialed != rounds {
			t.Errorf("%d questions to the node, and %d connections to the other", asked, dialed)
		}
	})
}

func TestOnlyTheTargetOfASwitchoverIsChosen(t *testing.T) {
	inNetwork(t, func(t *testing.T, n *network) {
		for _, c := range []struct {
			Switchover
			chosen bool
		}{{Switchover{6, 1}, false}, {Switchover{7, 3}, false}, {Switchover{7, 1}, true},
			{Switchover{}, true}, {Switchover{7, protocol.NoNode}, true}, {Switchover{7, 2}, false}} {
			n.hears(t, 2, Readiness{Ordered: c.Switchover})
			if n.table(protocol.Fork{Epoch: 7, NodeID: 2}, protocol.Fork{Epoch: 9, NodeID: 1}).Chosen != c.chosen {
				t.Errorf("node 1 is chosen by %+v: want %v", c.Switchover, c.chosen)
			}
		}
	})
}

func TestReportsFillTheTable(t *testing.T) {
	inNetwork(t, func(t *testing.T, n *network) {
		n.hears(t, 2, Readiness{CoolsDown: true, Peers: ids{1, 3}, Slow: ids{1}, Candidates: ids{3},
			Resigned: []time.Duration{time.Hour, time.Minute}})
		table := n.table()
		want := succession.Node{CoolsDown: true, Resigned: time.Now().Add(-time.Minute),
			Hears: map[protocol.NodeID]succession.Link{1: {RoundTrip: table.CheckTimeout}, 3: {Ready: true}}}
		if !reflect.DeepEqual(table.Nodes[2], want) || table.Nodes[1].Hears[2].RoundTrip != time.Millisecond {
			t.Errorf("got %+v, want node 2 as %+v", table, want)
		}
		time.Sleep(succession.ResignAfter) // it may have died
		if table = n.table(); len(table.Nodes[1].Hears) > 0 || table.Nodes[2].Resigned != want.Resigned {
			t.Errorf("of a silent node, only the resignation counts: %+v", table)
		}
	})
}

func TestDurationsOfReadiness(t *testing.T) {
	for _, c := range []struct {
		why         string
		short, long time.Duration
	}{
		{"a node stays heard although its answer is late", Interval + pace.Near.Answer(), succession.ResignAfter},
		{"a report outlasts the time in which its node counts as heard", succession.ResignAfter, maxReadinessAge},
		{"a node is no successor before it is called unready", successorWait, maxRaftWait},
		{"a resignation waits for several rounds of the planner", 4 * pace.Poll, succession.ResignAfter},
		{"the memory keeps an offer for as long as a ballot passes it over", machine.DefaultPassOver, succession.Window},
		{"a node that has resigned cools down before it is forgotten", machine.DefaultCoolDown, succession.Window},
	} {
		if c.short >= c.long {
			t.Errorf("%s: %v is not shorter than %v", c.why, c.short, c.long)
		}
	}
}
