package decide

import (
	"errors"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const ms = time.Millisecond

func TestFarReplicaMovesOnlyIfCommitsGoOnWithoutIt(t *testing.T) {
	for name, c := range map[string]struct {
		nodes     []protocol.NodeID
		roundTrip time.Duration
		want      error
	}{
		"two zones":     {[]protocol.NodeID{1, 2}, 2 * ms, nil},
		"two regions":   {[]protocol.NodeID{1, 2}, 130 * ms, ErrNeeded},
		"one is down":   {[]protocol.NodeID{1, 2, 4}, 130 * ms, ErrNeeded},
		"three regions": {[]protocol.NodeID{1, 2, 3}, 130 * ms, nil},
	} {
		o := TurnState{Serving: true, Idle: true, Wanted: 9, Quorum: protocol.WriteQuorum{Nodes: c.nodes, Copies: 2},
			Distance: pace.Distance(c.roundTrip),
			Flushed:  func(id protocol.NodeID) protocol.LSN { return map[protocol.NodeID]protocol.LSN{1: 9, 2: 9, 3: 9}[id] }}
		if err := Turn(o, 2, Move); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}

func TestRemediesWaitForRoundTrips(t *testing.T) {
	for _, c := range []struct {
		roundTrip, after time.Duration
		way, replica     Step
	}{
		{0, time.Second, FallBack, Await},
		{0, 6 * time.Second, FallBack, Restart},
		{300 * ms, 13 * 300 * ms, Rest, Await},
		{300 * ms, 6 * time.Second, FallBack, Await},
		{300 * ms, 10 * time.Second, FallBack, Restart},
	} {
		p := Progress{Distance: pace.Distance(c.roundTrip), Asking: true, Direct: true, Behind: c.after,
			Fruitless: maxFruitless}
		way, _ := Way(WayState{Progress: p})
		replica := Replica(ReplicaState{Progress: p, Usable: true, Running: true, Named: true, Connected: true,
			Stalled: c.after})
		if way != c.way || replica != c.replica {
			t.Errorf("after %v at %v: %s and %s, want %s and %s", c.after, c.roundTrip, way, replica, c.way, c.replica)
		}
	}
}

func TestRepeatedWALGetsTimeForDistanceButNotForQueues(t *testing.T) {
	for _, c := range []struct {
		path, age time.Duration
		want      bool
	}{{0, 200 * ms, false}, {0, 400 * ms, true}, {300 * ms, 11 * 300 * ms, false}, {300 * ms, 5200 * ms, true}} {
		p := Progress{Distance: pace.Distance(300 * ms), Path: pace.Distance(c.path), Repeats: true, Behind: c.age}
		if StandsStill(p) != c.want {
			t.Errorf("%+v", c)
		}
	}
}

func TestOnlyAnUnusualSilenceMakesAReplicaDialAhead(t *testing.T) {
	now := time.Unix(100, 0)
	for _, c := range []struct {
		silence      time.Duration
		direct, want bool
	}{{1200 * ms, false, false}, {1600 * ms, false, true}, {400 * ms, true, false}, {800 * ms, true, true}} {
		p := Progress{Asking: true, Direct: c.direct, Fed: now.Add(-c.silence), Distance: pace.Distance(150 * ms)}
		if Unfed(p, now) != c.want {
			t.Errorf("%+v", c)
		}
	}
}
