package sim

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/internal/lab/replay"
	"github.com/aiondb/aiondb-ha/protocol"
)

const ms = time.Millisecond

// transits returns the sorted times that a thousand parcels take from node 1 to node 2, with a pause after each.
func transits(l *links, p parcel, pause time.Duration) (took []time.Duration) {
	for range 1000 {
		took = append(took, l.transit(1, 2, p))
		time.Sleep(pause)
	}
	slices.Sort(took)
	return took
}

func TestLinksDelayAsTCPDoes(t *testing.T) {
	thin := layout.Link{Delay: 10 * ms, BitsPerSecond: 8 * (packetBytes + headerBytes) * 1000, Queue: 300 * ms}
	lossy := layout.Link{Delay: 35 * ms, Loss: 0.1}
	for name, c := range map[string]struct {
		link   layout.Link
		parcel parcel
		pause  time.Duration
		bulk   protocol.NodeID
		want   map[int]time.Duration // by rank among a thousand
		slack  time.Duration
	}{
		"delay": {link: layout.Apart(70 * ms), want: map[int]time.Duration{0: 35 * ms, 999: 35 * ms}},
		"jitter": {link: layout.Link{Delay: 35 * ms, Jitter: 10 * ms}, pause: time.Second, slack: ms,
			want: map[int]time.Duration{0: 35 * ms, 500: 40 * ms, 999: 45 * ms}},
		"a lost packet waits for a timer that doubles": {link: lossy,
			want: map[int]time.Duration{850: 35 * ms, 950: 305 * ms, 996: 845 * ms}},
		"a lost SYN waits for a second": {link: lossy, parcel: parcel{syn: true},
			want: map[int]time.Duration{850: 35 * ms, 950: 1035 * ms}},
		"later packets reveal a loss": {link: lossy, parcel: parcel{bytes: 2 * packetBytes},
			want: map[int]time.Duration{750: 35 * ms, 855: 105 * ms, 940: 305 * ms}},
		"a stream gets the bandwidth": {link: thin, parcel: parcel{bytes: packetBytes, streamed: true}, slack: ms / 10,
			want: map[int]time.Duration{0: 11 * ms, 999: 1010 * ms}},
		"a call waits only for the queue": {link: thin, parcel: parcel{bytes: packetBytes}, slack: ms / 10,
			want: map[int]time.Duration{0: 11 * ms, 100: 111 * ms, 999: 311 * ms}},
		"a bulk load fills the queue": {link: thin, pause: 20 * ms, bulk: 1, slack: 3 * ms,
			want: map[int]time.Duration{0: 160 * ms, 500: 235 * ms, 990: 310 * ms}},
		"but not that of the way back": {link: thin, pause: 20 * ms, bulk: 2, slack: ms,
			want: map[int]time.Duration{999: 10 * ms}},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newLinks(1, layout.Even(c.link))
			l.load(1)
			l.loadFrom(c.bulk)
			took := transits(l, c.parcel, c.pause)
			for rank, want := range c.want {
				if (took[rank] - want).Abs() > c.slack {
					t.Errorf("%s: parcel %d of 1000 takes %v, want %v", name, rank, took[rank], want)
				}
			}
		})
	}
}

// farCluster runs f with three nodes whose processes run nothing, so that only f uses their connections.
func farCluster(t *testing.T, name string, f func(c *cluster, start func(protocol.NodeID) *process)) {
	replay.Test(t, 1, func(*testing.T) {
		c := newCluster(Script{Nodes: 3, Seed: 1, Layout: name}, Options{})
		defer close(c.tasks.over)
		f(c, func(id protocol.NodeID) *process {
			p := &process{gate: newGate(), id: id, c: c, m: c.machine(id)}
			p.wire = newWire(p)
			c.procs[id-1].Store(p)
			return p
		})
		time.Sleep(time.Minute)
	})
}

// roundTrips returns how many round trips of 100 ms f takes.
func roundTrips(f func()) int {
	began := time.Now()
	f()
	return int(time.Since(began).Round(100*ms) / (100 * ms))
}

func TestDialsCostRoundTrips(t *testing.T) {
	farCluster(t, "100ms", func(_ *cluster, start func(protocol.NodeID) *process) {
		p, there := start(1), start(2)
		call := func(s service, timeout time.Duration) func() {
			return func() {
				_, _ = callUntil(nil, p, 2, s, timeout, parcel{}, func(*process) (any, error) { return nil, nil })
			}
		}
		expect := func(what string, want int, f func()) {
			if got := roundTrips(f); got != want {
				t.Errorf("%s takes %d round trips, want %d", what, got, want)
			}
		}
		message, vote := call(haService, time.Second), call(raftService, time.Second)
		expect("the first message", 4, message)
		expect("the second message", 1, message)
		expect("Raft's first call", 3, vote)
		time.Sleep(messageIdle + time.Second)
		expect("Raft's call after a long pause", 1, vote)
		expect("a message that gives up after a long pause", 2, call(haService, 200*ms))
		time.Sleep(time.Second)
		expect("a message on the connection that it has left", 1, message)
		expect("a call that gives up", 0, call(raftService, 10*ms))
		expect("the call after it", 3, vote)
		expect("a pipeline on an idle connection", 0, func() {
			pipe, _ := p.wire.AppendEntriesPipeline(consensus.ServerID(2), raft.ServerAddress(""))
			_ = pipe.Close()
		})
		expect("the call after it", 3, vote)
		expect("a test of the firewall", 2, func() { _ = peers{p}.dial(context.Background(), 2) })
		close(there.dead)
		expect("a refusal", 1, message)
		start(2)
		expect("a message after a restart", 4, message)
	})
}

func TestLinksChangeForAWhile(t *testing.T) {
	s, err := ParseScript("nodes=3 layout=regions; 0s far 100ms 1s; 0s link 2 1 20ms 2s; 0s lossy 1 3 30 2s; " +
		"0s narrow 1 3 500 40 2s; 3s redraw 7 1s")
	if err != nil {
		t.Fatal(err)
	}
	farCluster(t, s.Layout, func(c *cluster, _ func(protocol.NodeID) *process) {
		expect := func(want ...layout.Link) {
			c.links.mu.Lock()
			defer c.links.mu.Unlock()
			if got := []layout.Link{c.links.between(1, 2), c.links.between(3, 1)}; !slices.Equal(got, want) {
				t.Errorf("after %s the links are %+v, want %+v", c.since(), got, want)
			}
		}
		for _, f := range s.Faults[:4] {
			c.inject(f)
		}
		expect(layout.Apart(150*ms), layout.Link{Delay: 85 * ms, Loss: 0.03, BitsPerSecond: 500e3, Queue: 40 * ms})
		time.Sleep(1500 * ms)
		expect(layout.Apart(50*ms), layout.Link{Delay: 35 * ms, Loss: 0.03, BitsPerSecond: 500e3, Queue: 40 * ms})
		c.inject(s.Faults[4])
		expect(drawLayout(7).Link(1, 2), drawLayout(7).Link(3, 1))
		time.Sleep(2 * time.Second)
		expect(layout.Apart(30*ms), layout.Apart(70*ms))
	})
}

// A commit takes a round trip to the nearest replica. The model's replicas pull, which can take a second one.
//
//test:long
func TestCommitsCrossTheLinks(t *testing.T) {
	for _, database := range []string{"", "replog"} {
		r := runText(t, "nodes=3 seed=1 layout=100ms timeout=800ms "+database+"; 15s crash p 5s", Options{})
		s, killed := &r.Service, 15*time.Second
		if len(s.Downs) != 1 || s.reignAt(killed).Node != s.Downs[0].Node || s.timeoutAt(killed) != 800*ms {
			t.Fatalf("the record has the kills %v, the primaries %v and the timeouts %v", s.Downs, s.Primaries, s.Timeouts)
		}
		next := s.reignAt(r.Virtual)
		first := during(s.Commits, killed, r.Virtual, func(at time.Duration) time.Duration { return at })[0]
		// The timeout counts from the last heartbeat. The pre-vote, the vote, the first entry and the fork follow.
		if next.At < killed+650*ms+4*100*ms || first < next.At+100*ms {
			t.Errorf("%q: killed at %v, promoted at %v, first commit at %v: too fast", database, killed, next.At, first)
		}
	}
}
