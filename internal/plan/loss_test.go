package plan

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

func atLSN(lsn int) protocol.Position { return protocol.Position{Timeline: 1, LSN: protocol.LSN(lsn)} }

func TestLosses(t *testing.T) {
	const unknown = -1
	var l Losses
	for _, c := range []struct {
		why                             string
		second, primary, replica, wants int // primary 0: it is silent
	}{
		{"the replica is behind all that is known", 1, 10, 5, unknown},
		{"it has all", 2, 10, 10, 0},
		{"an idle primary leaves nothing to lose", 60, 10, 10, 0},
		{"commits begin after the last look", 61, 20, 10, 1},
		{"the link is cut", 70, 30, 10, 10},
		{"the replica catches up", 71, 40, 20, 10},
		{"it has all again", 72, 40, 40, 0},
		{"a silent primary may go on committing", 90, 0, 40, 18},
		{"the replica has lost its data", 91, 40, 0, unknown},
	} {
		now := time.Unix(int64(c.second), 0)
		if c.primary != 0 {
			l.Primary(now, atLSN(c.primary))
		}
		l.Replicas(Positions{4: atLSN(c.replica)})
		got, known := l.Of(4, now, time.Second)
		if known != (c.wants != unknown) || known && got != time.Duration(c.wants)*time.Second {
			t.Errorf("%s: %v, known: %v; want %d s", c.why, got, known, c.wants)
		}
	}
	if _, known := l.Of(5, time.Unix(91, 0), time.Second); known {
		t.Error("the loss of a node that was never seen is known")
	}
}

// With few marks, the loss is never too short, and too long by a tenth at most.
//
//test:long
func TestLossesOfALongLag(t *testing.T) {
	const seconds = 5000
	var l Losses
	for second := 1; second <= seconds; second++ {
		l.Primary(time.Unix(int64(second), 0), atLSN(second))
	}
	rng := rand.New(rand.NewPCG(1, 1))
	for range 200 {
		has := 1 + rng.IntN(seconds)
		l.Replicas(nil)
		l.Replicas(Positions{4: atLSN(has)})
		got, _ := l.Of(4, time.Unix(seconds, 0), 0)
		if want := time.Duration(seconds-has) * time.Second; got < want || got > want*11/10 || len(l.marks) > maxLossMarks {
			t.Fatalf("a lag of %v is taken for %v, with %d marks", want, got, len(l.marks))
		}
	}
}

// An observer that starts while a replica is stuck knows no upper bound. It still notices that the replica is behind.
func TestLossOfAReplicaThatWasAlwaysBehind(t *testing.T) {
	var l Losses
	began := time.Unix(1000, 0)
	observe := func(second int, replica protocol.LSN) time.Duration {
		now := began.Add(time.Duration(second) * time.Second)
		l.Primary(now, protocol.Position{Timeline: 1, LSN: 100}) // it is idle
		l.Replicas(Positions{4: {Timeline: 1, LSN: replica}})
		return l.AtLeast(4, now)
	}
	got := []time.Duration{observe(0, 7), observe(40, 8), observe(41, 100), observe(50, 0), observe(52, 0)}
	if want := []time.Duration{0, 40 * time.Second, 0, 0, 2 * time.Second}; !slices.Equal(got, want) {
		t.Errorf("the replica lacks at least %v, want %v", got, want)
	}
}
