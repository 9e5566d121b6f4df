package pace

import (
	"math"
	"testing"
	"time"
)

// Each row is a relation that code relies on: the longer duration holds the shorter one that many times.
func TestRelations(t *testing.T) {
	for _, r := range []struct {
		why     string
		times   time.Duration
		shorter time.Duration
		longer  time.Duration
	}{
		{"an urgent poll adds little to a busy one", 10, PollUrgent, PollBusy},
		{"an operation is watched more closely than an idle node", 2, PollBusy, Tick},
		{"one late poll does not end a brief patience", 2, Poll, PatienceBrief},
		{"one late chore does not end a short patience", 2, PollSlow, PatienceShort},
		{"work can outwait a short patience and try again", 2, PatienceShort, Patience},
		{"long work has room for several steps", 4, Patience, PatienceLong},
		{"a failure is remembered until the next attempt has ended", 2, Patience, MemoryShort},
		{"the memory of a failure outlasts the longest attempt", 2, PatienceLong, Memory},
		{"a pattern has room for several slow attempts", 5, RetrySlow.Most, MemoryLong},
		{"an urgent attempt is repeated within a brief patience", 2, RetryUrgent.Most, PatienceBrief},
		{"an attempt is repeated several times within a long patience", 4, Retry.Most, PatienceLong},
		{"clients are not interrupted again while peers work on the last attempt", 2, Near.Work(), RetryRare.First},
		{"a node that asks a peer twice ends within its short patience", 2, Near.Answer(), PatienceShort},
	} {
		if r.times*r.shorter > r.longer {
			t.Errorf("%s: %d times %v exceed %v", r.why, r.times, r.shorter, r.longer)
		}
	}
}

func TestSlowPollsMeetFasterOnes(t *testing.T) {
	if Poll%Tick != 0 || PollSlow%Poll != 0 {
		t.Errorf("%v, %v and %v are not multiples of each other, so each wakes the node", Tick, Poll, PollSlow)
	}
}

// A peer that works for us can ask another peer twice, at any distance.
func TestWaitsForPeersNest(t *testing.T) {
	for _, trip := range []time.Duration{0, time.Millisecond, 40 * time.Millisecond, 300 * time.Millisecond, time.Minute} {
		const dial = 4 // round trips: TCP, TLS and two for the handshake of the HA port
		d := Distance(trip)
		if d.Echo() <= trip || d.Answer() < dial*trip+d.Echo() || d.Work() < 2*d.Answer() {
			t.Errorf("at a round trip of %v: echo %v, answer %v, work %v", trip, d.Echo(), d.Answer(), d.Work())
		}
	}
}

func TestBackoffDoublesUpToItsLimit(t *testing.T) {
	for _, b := range []Backoff{RetryUrgent, Retry, RetrySlow, RetryRare} {
		pause := b.After(0)
		if pause != b.First {
			t.Errorf("%v begins with %v", b, pause)
		}
		for range 100 {
			next := b.After(pause)
			if next != min(2*pause, b.Most) {
				t.Fatalf("%v: %v follows %v", b, next, pause)
			}
			pause = next
		}
		if pause != b.Most || b.After(math.MaxInt64) != b.Most {
			t.Errorf("%v ends with %v, and with %v after a huge pause", b, pause, b.After(math.MaxInt64))
		}
	}
}
