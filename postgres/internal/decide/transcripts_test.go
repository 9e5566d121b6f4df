package decide

import (
	"io"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

func TestEscalation(t *testing.T) {
	o := ReplicaState{Named: true}
	for _, c := range []struct {
		event  string
		change func()
		want   Step
	}{
		{"a new node", func() {}, CopyAgain},
		{"it has a copy", func() { o.Usable, o.Rejoining = true, true }, Start},
		{"its server runs", func() { o.Running = true }, Await},
		{"the copy is consistent", func() { o.Complete = true }, Admit},
		{"it counts", func() { o.Rejoining = false }, Connect},
		{"the replay is held up", func() { o.Connected = true }, Unblock},
		{"the primary is unreachable", func() { o.Asking, o.Stalled = true, time.Hour }, Await},
		{"the receiver asks for WAL behind a torn record", func() { o.Gap = true }, Restart},
		{"it does so after restarts too", func() { o.Tried.Restarts = maxStuck }, Await},
		{"that is over", func() { o.Gap, o.Tried = false, Attempts{} }, Await},
		{"streams end at once", func() { o.Fruitless, o.Open, o.OnTimeline = maxFruitless, true, true }, Restart},
		{"the restart has not helped", func() { o.Tried.Restarts = 1 }, CopyAgain},
		{"the WAL is gone", func() { o.Tried, o.Refusal = Attempts{}, &pgwire.Error{Code: UndefinedFile} }, CopyAgain},
		{"a stream works", func() { o.Working = true }, Rest},
		{"no receiver starts after an update", func() { o.Superseded = true }, Restart},
		{"the replay stands still", func() { o.Superseded, o.Stuck = false, true }, Restart},
		{"restarts do not help, but the data is needed", func() { o.StuckBefore = maxStuck }, Restart},
		{"a quorum does without it", func() { o.MayReplace = true }, CopyAgain},
		{"the copy works", func() { o.Stuck, o.MayReplace = false, false }, Rest},
		{"the quorum has changed", func() { o.RenewDue = true }, Renew},
		{"the next primary has less", func() { o.Diverged = true }, Await},
		{"a quorum has its timeline", func() { o.MayReplace = true }, Rewind},
		{"rewinds fail", func() { o.Tried.Rewinds = maxRewinds }, CopyAgain},
		{"a rewind has lost its primary", func() {
			o.Diverged, o.MayReplace, o.Tried, o.Orphaned = false, false, Attempts{}, true
		}, CopyAgain},
		{"the data is foreign", func() { o.Foreign = true }, Keep},
	} {
		if c.change(); Replica(o) != c.want {
			t.Errorf("%s: %s, want %s", c.event, Replica(o), c.want)
		}
	}
}

func TestDecisionsKeepData(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	for range 100_000 {
		o := ReplicaState{StuckBefore: random.IntN(4), Stalled: time.Duration(random.IntN(10)) * time.Second,
			Tried:    Attempts{Crashes: random.IntN(5), Restarts: random.IntN(2), Rewinds: random.IntN(10)},
			Progress: Progress{Fruitless: random.IntN(5)}}
		for _, fact := range []*bool{&o.Usable, &o.Foreign, &o.Rejoining, &o.Complete, &o.Rewound, &o.Orphaned, &o.Running,
			&o.Hangs, &o.Limited, &o.Delayed, &o.RenewDue, &o.Asking, &o.Open, &o.Working, &o.Named, &o.Established,
			&o.MayReplace, &o.Diverged, &o.Misled, &o.Connected, &o.OnTimeline, &o.Shared, &o.Restored,
			&o.Stuck, &o.Superseded, &o.Skips, &o.Starting} {
			*fact = random.IntN(2) == 0
		}
		next := Replica(o)
		destroys := next == Rewind || next == CopyAgain
		if destroys && (o.Foreign || !o.Named) || next == Rewind && o.Shared ||
			destroys && o.Usable && !o.Rewound && (!o.Running || o.Diverged && !o.MayReplace) ||
			next == Connect && (o.Diverged || o.Foreign) || next == Admit && !o.Complete {
			t.Fatalf("%s for %+v", next, o)
		}
	}
}

func TestPromotionSteps(t *testing.T) {
	o := PromotionState{Running: true, Ready: true, Unfit: true, Standby: true}
	for _, c := range []struct {
		event  string
		change func()
		want   Step
	}{
		{"the replica counts by another quorum", func() {}, StopServer},
		{"it has stopped", func() { o = PromotionState{Standby: true} }, Start},
		{"it replays", func() { o.Running = true }, Await},
		{"it has met higher limits", func() { o.Running, o.Failures = false, 1 }, Start},
		{"it has replayed all", func() { o.Running, o.Asking = true, true }, Promote},
		{"it was told", func() { o.Told, o.Ready = true, true }, Await},
		{"it hangs", func() { o.Stuck = true }, Abandon},
		{"it is primary, but takes no connection", func() { o.Stuck, o.Primary, o.Ready = false, true, false }, Await},
		{"it takes connections", func() { o.Ready = true }, Rest},
		{"it has died on its new timeline", func() { o = PromotionState{Failures: 1} }, GiveUp},
		{"no server lasts", func() { o = PromotionState{Failures: promoteStarts, Standby: true} }, GiveUp},
	} {
		if c.change(); Promotion(o) != c.want {
			t.Errorf("%s: %s, want %s", c.event, Promotion(o), c.want)
		}
	}
}

func TestChooseWay(t *testing.T) {
	var o WayState
	for _, c := range []struct {
		event  string
		change func()
		want   Step
		reason string
	}{
		{"a new stream", func() {}, Rest, "begins there"},
		{"it works, but the replay lags", func() { o.Working, o.Counted, o.Settled = true, true, true }, Rest, "catch up"},
		{"the replay is delayed", func() { o.KeepsUp, o.Delayed = true, true }, Rest, "delayed"},
		{"it keeps up", func() { o.Delayed = false }, GoDirect, ""},
		{"a direct stream was too slow", func() { o.Repeated, o.Managed = 3<<20, 256<<10 }, Rest, "next WAL file"},
		{"nobody writes", func() { o.Idle = true }, GoDirect, ""},
		{"a new WAL file", func() { o.Idle, o.Repeated = false, 100<<10 }, GoDirect, ""},
		{"the move has failed", func() { o.Failure = "no TLS" }, Rest, "no TLS"},
		{"another system", func() { o.Failure, o.Impossible = "", io.EOF }, Rest, "EOF"},
		{"a misspelled setting", func() { o.Impossible, o.Setting = nil, "relai" }, Rest, `"relai"`},
		{"it is direct, and has got no turn", func() { o.Direct, o.Failure = true, "needed" }, Rest, ""},
		{"it may ask again, but the replay lags", func() { o.Failure, o.KeepsUp = "", false }, Rest, ""},
		{"it keeps up again", func() { o.KeepsUp = true }, GoBack, WaySetting},
		{"its disk is slow", func() { o.Setting, o.Behind, o.OnDisk = DirectWay, math.MaxInt64, true }, Rest, ""},
		{"the network is", func() { o.OnDisk = false }, FallBack, "stood still"},
		{"a new secret, and the replay lags", func() { o.Behind, o.Outdated, o.KeepsUp = 0, true, false }, Rest, ""},
		{"it has caught up", func() { o.KeepsUp = true }, GoBack, "secret"},
	} {
		c.change()
		if next, reason := Way(o); next != c.want || !strings.Contains(reason, c.reason) {
			t.Errorf("%s: %s because %q; want %s because %q", c.event, next, reason, c.want, c.reason)
		}
	}
}
