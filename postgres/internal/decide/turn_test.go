package decide

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

func TestTurns(t *testing.T) {
	flushed, works := map[protocol.NodeID]protocol.LSN{1: 9, 2: 9, 3: 9}, ""
	o := TurnState{Serving: true, Wanted: 9, Quorum: protocol.NewWriteQuorum([]protocol.NodeID{1, 2, 3}, nil),
		Flushed: func(id protocol.NodeID) protocol.LSN { return flushed[id] },
		Works:   func(name string) bool { return name == works }}
	wait, needed := ErrNotItsTurn, ErrNeeded
	for _, c := range []struct {
		event  string
		change func()
		want   [4]error // for node 2: a Move, a Spare, an Insist, and a Handover to it
	}{
		{"both replicas have all", func() {}, [4]error{}},
		{"node 2 has the turn", func() { o.Last.Node = 2 }, [4]error{3: wait}},
		{"node 3 has it, and still has its sender", func() { o.Last.Node = 3 }, [4]error{wait, wait, wait}},
		{"commits need both", func() { o.Quorum.Copies = 3 }, [4]error{wait, wait, wait, wait}},
		{"it has asked for its next sender", func() { o.Last.Next = "next" }, [4]error{wait, wait, wait, wait}},
		{"it is back", func() { works = "next" }, [4]error{1: needed}},
		{"a move would repeat much", func() { o.Repeated = cheapMove + 1 }, [4]error{needed, needed}},
		{"commits need one, and node 3 lags", func() { o.Quorum.Copies, o.Repeated, flushed[3] = 2, 0, 8 },
			[4]error{needed, needed}},
		{"the primary is idle", func() { o.Idle = true }, [4]error{1: needed}},
		{"it does not answer", func() { o.Idle, o.Wanted = false, 0; clear(flushed) }, [4]error{needed, needed}},
		{"it has to restart", func() { o.Outdated, flushed[1], flushed[3] = true, 9, 9 }, [4]error{1: errOutdated}},
		{"a lock keeps logins out", func() { o.Locked = true }, [4]error{errLocked, errLocked, errLocked}},
		{"a handover has begun", func() { o.Serving = false }, [4]error{errNotServing, errNotServing, errNotServing}},
	} {
		c.change()
		for i, purpose := range []Purpose{Move, Spare, Insist, Handover} {
			if err := Turn(o, 2, purpose); !errors.Is(err, c.want[i]) {
				t.Errorf("%s: %s gets %v, want %v", c.event, purpose, err, c.want[i])
			}
		}
	}
}

func TestReceiverThatMakesProgressIsLeftAlone(t *testing.T) {
	letters := map[Step]string{Await: ".", Remind: "r", Kill: "K"}
	for name, c := range map[string]struct {
		works, steps string // a letter for each look; D is a wait for the disk
		stray        bool
	}{
		"it hangs":                 {"aaaaa", ".rrKK", false},
		"the disk hangs":           {"DDDDDD", "......", false},
		"a slow disk":              {"DDDDaDDDaD", "..........", false},
		"it hangs after the disk":  {"aDDDDaaaa", "......rrK", false},
		"it writes or computes":    {"abcdef", "......", false},
		"it works before the kill": {"aaabbbb", ".rr.rrK", false},
		"a stray streams":          {"abcDef", ".rr.rr", true},
	} {
		var h Hang
		steps := ""
		for _, work := range c.works {
			steps += letters[h.Hurry(strings.Trim(string(work), "D"), c.stray)]
		}
		if steps != c.steps {
			t.Errorf("%s: the steps are %s, want %s", name, steps, c.steps)
		}
	}
}

func TestReadsOfAFormerPrimary(t *testing.T) {
	confirmed := false
	o := ReadState{Confirmed: func() bool { return confirmed }}
	for _, c := range []struct {
		event  string
		change func()
		want   bool
	}{
		{"a replica", func() {}, false},
		{"a primary starts as a replica", func() { o.WasPrimary = true }, true},
		{"its server runs", func() { o.WasPrimary, o.Withheld, o.Running = false, true, true }, true},
		{"it follows a primary that may be lost too", func() { o.Connected = true }, true},
		{"a quorum has that timeline", func() { o.Established = true }, false},
		{"it has diverged from the next one", func() { o.Connected = false }, true},
		{"a quorum has all its commits", func() { confirmed = true }, false},
	} {
		if c.change(); Withholds(o) != c.want {
			t.Errorf("%s: want %t", c.event, c.want)
		}
	}
}

func TestOnlyBrokenDataIsCopiedOutOfTurn(t *testing.T) {
	for waits, states := range map[bool][]ReplicaState{
		true: {{Running: true, Stalled: time.Hour}, {Tried: Attempts{Crashes: 1}},
			{Unreadable: true, Progress: Progress{Working: true}}},
		false: {{Unreadable: true}, {Rejoining: true}, {Tried: Attempts{Crashes: MaxCrashes}},
			{Tried: Attempts{FailedStart: true}}},
	} {
		for _, o := range states {
			if o.Ordered, o.Named, o.Usable = true, true, true; CopyNeedsTurn(o) != waits {
				t.Errorf("the copy should wait: %v; %+v", waits, o)
			}
		}
	}
}

func TestCopyThatFilledADiskAwaitsRoom(t *testing.T) {
	before := map[string]float64{"data": 1 << 30, "wal": 3 << 20}
	for name, c := range map[string]struct {
		since time.Duration
		wal   float64
		waits bool
	}{
		"little has changed":      {time.Minute, 4 << 20, true},
		"one disk has more room":  {0, 100 << 20, false},
		"the data may be smaller": {RoomPatience, 3 << 20, false},
	} {
		if CopyAwaitsRoom(c.since, before, map[string]float64{"data": 1 << 30, "wal": c.wal}) != c.waits {
			t.Errorf("%s: want %t", name, c.waits)
		}
	}
}
