package sim

import (
	"flag"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/core"
)

var (
	livenessSeeds = flag.Int("sim.liveness", fewer(9), "how many seeds TestLiveness runs, from -sim.seed on")
	permanent     = flag.String("sim.permanent", strings.Join(survived, ","), "the permanent faults of TestLiveness")
)

// survived lists the permanent faults that a cluster must serve through.
var survived = []string{"crash", "pause", "isolate", "cut", "cutone", "split", "slow", "ail", "stick", "nostart",
	"mute", "absence"}

// livenessMixes are the mixes of TestLiveness, used in turn.
var livenessMixes = []Mix{
	{Nodes: 3, Faults: 8, Pace: 600 * time.Millisecond},
	{Nodes: 5, Faults: 8, Pace: 600 * time.Millisecond, Drift: DriftAllowed},
	{Nodes: 3, Faults: 3, Pace: 2 * time.Second, Drift: DriftAllowed},
	{Nodes: 3, Faults: 8, Pace: 600 * time.Millisecond, Replog: true},
	{Nodes: 3, Faults: 8, Pace: time.Second, Witness: true},
	{Nodes: 3, Faults: 8, Pace: time.Second, Members: true, Only: []string{"swap", "wipe", "crash", "isolate", "cut"}},
}

// After random faults a majority is healed, and the faults of the other nodes stay. The cluster must serve.
func TestLiveness(t *testing.T) {
	judged, failed, longest := 0, 0, time.Duration(0)
	for i := range uint64(*livenessSeeds) {
		seed := *firstSeed + i
		mix := livenessMixes[seed%uint64(len(livenessMixes))]
		mix.Permanent = strings.Split(*permanent, ",")
		r := Run(t, Generate(seed, mix), Options{})
		if r.Liveness.Judged {
			judged, longest = judged+1, max(longest, r.Liveness.Longest)
		}
		if len(r.Violations) > 0 {
			report(t, r, Options{})
			if failed++; failed == 3 {
				t.FailNow()
			}
		}
	}
	t.Logf("%d seeds, %d with a majority that had to serve; longest gap %v", *livenessSeeds, judged, longest)
	if judged < *livenessSeeds/3 {
		t.Error("too few seeds left a majority that could serve, so the test shows nothing")
	}
}

// The liveness phase notices an outage of a cluster that has a primary.
func TestLivenessNoticesAnOutage(t *testing.T) {
	withoutRaceDetector(t)
	s, err := ParseScript("nodes=3 seed=1; 2s crash f forever")
	if err != nil {
		t.Fatal(err)
	}
	if r := Run(t, s, Options{}); len(r.Violations) > 0 || !r.Liveness.Judged {
		t.Errorf("without the outage: %v", r)
	}
	if r := Run(t, s, Options{broken: defects{ackTooLarge: true}}); r.violation("liveness") == "" {
		t.Errorf("a primary that waits for all nodes is not noticed: %v", r)
	}
}

// A node that has founded a cluster alone stops when a cluster that counts on it calls.
func TestMistakenFounderStops(t *testing.T) {
	for _, ignored := range []bool{false, true} {
		// The invariants assume that there is one cluster.
		o := Options{founders: 1, tolerate: []string{"I1", "I2", "I3", "age"}, broken: defects{claimsIgnored: ignored}}
		withClusterOf(t, 3, o, func(t *testing.T, s *testCluster) {
			first := s.primaryAfter(0, 10*time.Second)
			s.await("the new nodes to run", func() bool { return s.write(first, 1) == 1 && len(s.all()) == 3 })
			for _, id := range s.others(1) {
				s.await("the order", func() bool { return s.add(s.machine(id), core.MemberOptions{AcceptRisk: true}) })
			}
			s.awaitVoters(1, 2, 3)
			s.settledOn(s.primaryAfter(0, time.Second))
			s.crash(1, 2, 3)
			s.wipe(1)
			s.restart(1)
			alone := s.node(1)
			s.await("a write in the second cluster", func() bool { return s.write(alone, 1) == 1 })
			s.restart(2)
			time.Sleep(2 * time.Second)
			if acknowledges := s.write(alone, 1) == 1; acknowledges != ignored ||
				!ignored && !strings.Contains(alone.Waiting(), "node replace 1") {
				t.Errorf("claims ignored: %v; node 1 acknowledges: %v, and says %q", ignored, acknowledges, alone.Waiting())
			}
		})
	}
}
