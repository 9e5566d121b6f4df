package sim

import (
	"testing"
	"time"
)

// Each of the two safeguards is broken alone. Without the lease, two primaries may answer
// at the same time, and reads may be stale. Without the promises, writes may be lost. The
// guarantees of the other one must still hold.
func TestDefences(t *testing.T) {
	withoutRaceDetector(t)
	for _, d := range []struct {
		name     string
		broken   defects
		tolerate []string
		shown    string // the expected violations
		mix      Mix
	}{
		{"without the lease no acknowledged write is lost", defects{leaseTooLong: true, ageIgnored: true},
			[]string{"I1", "I4", "stale"}, "I1", Mix{Nodes: 3, Faults: 60, Pace: 400 * time.Millisecond}},
		{"without the lease no acknowledged write is lost, five nodes", defects{leaseTooLong: true, ageIgnored: true},
			[]string{"I1", "I4", "stale"}, "I1", Mix{Nodes: 5, Faults: 60, Pace: 400 * time.Millisecond}},
		{"without the promises there is one primary at a time", defects{fenceIgnored: true, supportAfterPromise: true},
			[]string{"I3", "I5", "I6", "history", "stale"}, "I5", Mix{Nodes: 3, Faults: 60, Pace: 400 * time.Millisecond,
				Drift: DriftAllowed,
				Only:  []string{"fade", "ambush", "pause"}}},
	} {
		t.Run(d.name, func(t *testing.T) {
			t.Parallel()
			shown := 0
			for seed := range uint64(10) {
				r := Run(t, Generate(seed, d.mix), Options{broken: d.broken, tolerate: d.tolerate})
				if shown += r.tolerated[d.shown]; len(r.Violations) > 0 {
					t.Errorf("%v", r)
				}
			}
			// Violations may be rare, so continue until there is one.
			for try := uint64(0); shown == 0 && try < scriptTries; try++ {
				s, err := ParseScript("nodes=3 seed=1; 1s rough 0 0 700ms 1s" + isolations)
				if err != nil {
					t.Fatal(err)
				}
				s.Seed += try
				r := Run(t, s, Options{broken: d.broken, tolerate: d.tolerate})
				if shown += r.tolerated[d.shown]; len(r.Violations) > 0 {
					t.Errorf("%v", r)
				}
			}
			if shown == 0 {
				t.Errorf("%s is never violated: the safeguard is not broken, so the test shows nothing", d.shown)
			}
			t.Logf("%s is violated %d times", d.shown, shown)
		})
	}
}

// A clock that is wrong by far more than the lease allows breaks the lease in the same way.
func TestWildClock(t *testing.T) {
	withoutRaceDetector(t)
	s, err := ParseScript("nodes=3 seed=1; 1s drift p 200 2s; 1.5s isolate p 1s; 4s drift p 100 2s; 4.5s isolate p " +
		"1s; 8s drift p 1 1s; 8.2s pause p 700ms")
	if err != nil {
		t.Fatal(err)
	}
	shown := 0
	for range 10 {
		s.Seed++
		r := Run(t, s, Options{tolerate: []string{"I1", "I4", "stale", "age"}})
		if shown += r.tolerated["I1"]; len(r.Violations) > 0 {
			t.Errorf("%v", r)
		}
	}
	if shown == 0 {
		t.Error("the lease holds although a clock almost stands still, so the test shows nothing")
	}
}
