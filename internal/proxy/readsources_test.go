package proxy

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// sourcesBench runs sources in virtual time. Node 1 is primary.
type sourcesBench struct {
	sources
	t        *testing.T
	now      time.Time
	view     view
	unplaced bool
	peers    [5]peer
	states   map[protocol.NodeID]*api.ReadState // of the nodes that report
	counts   map[*source]int
}

func newSourcesBench(t *testing.T, cfg ReadConfig) *sourcesBench {
	b := &sourcesBench{t: t, now: time.Now(), states: map[protocol.NodeID]*api.ReadState{}, counts: map[*source]int{},
		sources: sources{cfg: cfg, log: hclog.NewNullLogger(), replicas: map[protocol.NodeID]*source{}},
		view:    view{belief: belief{epoch: 1, primary: 1, address: "1", phase: api.PhaseServing}, reign: t.Context()}}
	for id := protocol.NodeID(1); id <= 4; id++ {
		b.states[id] = &api.ReadState{Node: id, Address: id.String(), Primary: id == 1, Epoch: 1,
			Visible: protocol.Position{Timeline: 1, LSN: 100}}
	}
	return b
}

func (b *sourcesBench) pass(d time.Duration) {
	for range d / readTick {
		b.now = b.now.Add(readTick)
		for id := protocol.NodeID(1); id <= 4; id++ {
			if state := b.states[id]; state != nil {
				b.hear(&b.peers[id], *state, b.now)
				b.judge(&b.view, b.unplaced)
			}
		}
		b.tick(&b.view, b.counts)
		b.judge(&b.view, b.unplaced)
	}
}

func (b *sourcesBench) expect(id protocol.NodeID, obstacle string) {
	b.t.Helper()
	if got := b.replicas[id].standing.Load().obstacle; got != obstacle {
		b.t.Errorf("node %d has the obstacle %q, want %q", id, got, obstacle)
	}
}

// expectPicks checks how many of twelve new sessions each node gets.
func (b *sourcesBench) expectPicks(want string) {
	b.t.Helper()
	var got [4]int
	for range 12 {
		if s := b.pick(); s != nil {
			got[s.node-1]++
		}
	}
	if fmt.Sprint(got) != want {
		b.t.Errorf("the nodes have got %v sessions, want %s", got, want)
	}
}

func TestNearReplicasComeFirst(t *testing.T) {
	b := newSourcesBench(t, ReadConfig{Fallback: true})
	for id, trip := range map[int]time.Duration{1: 1, 2: 100 * time.Microsecond, 3: 2 * time.Millisecond,
		4: 30 * time.Millisecond} {
		b.peers[id].trip.Store(int64(trip))
	}
	b.pass(readTick)
	b.expectPicks("[0 6 6 0]")
	b.states[2].Fault, b.states[3].Leaving = "down", true
	b.pass(readTick)
	b.expectPicks("[0 0 0 12]")
	b.lose(&b.peers[4])
	b.expectPicks("[12 0 0 0]")
	b.states[2].Fault, b.states[2].Delayed = "", true
	b.pass(readTick)
	b.expectPicks("[0 0 0 12]")
}

func TestSessionsReturnToAReplicaThatHasServedForAWhile(t *testing.T) {
	b := newSourcesBench(t, ReadConfig{})
	b.states[3].Fault, b.states[4].Fault = "down", "down"
	b.pass(steadyTime)
	busy := b.replicas[2]
	b.counts[busy], b.states[3].Fault = 8, ""
	if b.pass(steadyTime / 2); busy.surplus.Load() != 0 {
		t.Error("sessions move to a replica that has just returned")
	}
	if b.pass(steadyTime); busy.surplus.Load() != 4 || b.better(busy, protocol.Position{}) != b.replicas[3] {
		t.Errorf("%d of 8 sessions are to move", busy.surplus.Load())
	}
	b.counts[busy], b.counts[b.replicas[3]] = 55, 45
	if b.pass(readTick); busy.surplus.Load() != 0 {
		t.Error("sessions move for a small difference")
	}
}

func TestLagIsBoundedInTime(t *testing.T) {
	const lags = "may lag by more than 5s"
	b := newSourcesBench(t, ReadConfig{MaxLag: 5 * time.Second})
	b.states[2].Visible.LSN = 99
	b.pass(readTick)
	b.expect(2, lags) // nothing says how old that commit is
	b.expect(3, "")
	b.pass(time.Hour)
	b.expect(3, "") // an idle primary causes no lag
	for range 4 {
		b.states[1].Visible.LSN++
		b.states[4].Visible.LSN++
		b.pass(time.Second)
	}
	b.expect(3, "")
	b.pass(time.Second)
	b.expect(3, lags)
	b.states[3].Visible.LSN += 2
	b.pass(readTick)
	b.expect(3, "")

	primary := b.states[1]
	delete(b.states, 1)
	b.pass(6 * time.Second)
	b.expect(4, "cannot be compared with the primary")
	b.states[1], primary.Visible.LSN = primary, 200
	b.pass(readTick)
	b.expect(4, lags) // the commit may be from the start of the silence
}

func TestSilentReplicaLosesItsSessions(t *testing.T) {
	b := newSourcesBench(t, ReadConfig{})
	b.peers[3].trip.Store(int64(300 * time.Millisecond))
	b.pass(readTick)
	near, far, back := b.replicas[2].standing.Load(), b.replicas[3].standing.Load(), b.states[2]
	delete(b.states, 2)
	delete(b.states, 3)
	b.pass(silenceLimit)
	b.expect(2, "does not answer")
	b.expect(3, "")
	if near.reign.Err() != nil || near.open.Err() == nil {
		t.Error("open transactions end at once, or logins go on")
	}
	if b.pass(frozenLimit - silenceLimit); near.reign.Err() == nil || far.reign.Err() != nil {
		t.Error("requests wait for a frozen replica, or not for a far one")
	}
	b.states[2] = back
	if b.pass(readTick); b.replicas[2].standing.Load().reign.Err() != nil {
		t.Error("the replica gets no links after its return")
	}

	clear(b.states)
	b.pass(time.Hour)
	b.expect(2, "") // no API answers
}

func TestOnlyAServerThatAnswersNothingIsCutOff(t *testing.T) {
	b := newSourcesBench(t, ReadConfig{})
	b.pass(readTick)
	b.states[2].Fault, b.states[3].Visible = "no WAL", protocol.Position{}
	b.states[4].Fault, b.states[4].Visible = "no answer", protocol.Position{}
	b.pass(2 * frozenLimit)
	for id, want := range map[protocol.NodeID]bool{2: false, 3: false, 4: true} {
		if cut := b.replicas[id].standing.Load().reign.Err() != nil; cut != want {
			t.Errorf("the links to node %d are cut: %v", id, cut)
		}
	}
}

func TestReplicaThatIsCutOffGetsNoReads(t *testing.T) {
	b := newSourcesBench(t, ReadConfig{})
	b.view.phase, b.states[2].Epoch = api.PhaseNone, 0
	b.pass(time.Minute)
	b.expect(2, "") // there is no primary to follow
	b.view.phase = api.PhaseServing
	b.pass(silenceLimit)
	b.expect(2, "")
	b.pass(readTick)
	b.expect(2, "does not follow the primary")
}

func TestOwnWritesNeedThePrimaryOnlyForNewCommits(t *testing.T) {
	b := newSourcesBench(t, ReadConfig{OwnWrites: true})
	delete(b.states, 1)
	b.pass(time.Minute)
	b.expect(2, "")
	b.unplaced = true
	b.pass(readTick)
	b.expect(2, "cannot be compared with the primary")
}

func TestSlowReplicaIsBetterThanOneThatStands(t *testing.T) {
	b := newSourcesBench(t, ReadConfig{OwnWrites: true})
	b.states[3].Visible.LSN, b.states[4].Fault = 200, "down"
	b.pass(readTick)
	at := func(lsn protocol.LSN) protocol.Position { return protocol.Position{Timeline: 1, LSN: lsn} }
	b.replicas[2].behind, b.replicas[3].behind = at(300), at(300)
	if b.better(b.replicas[2], at(201)) != nil || b.better(b.replicas[2], at(200)) != b.replicas[3] {
		t.Error("a session does not move to the replica that has its commit, or moves in vain")
	}
}
