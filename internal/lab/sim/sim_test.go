package sim

import (
	"flag"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

var (
	failovers = flag.Int("sim.failovers", fewer(150), "how many failovers TestFailovers simulates at least")
	firstSeed = flag.Uint64("sim.seed", 1, "first seed of TestFailovers; 0: a random one")
	members   = flag.Bool("sim.members", false, "TestFailovers changes who has a vote, too")
	verbose   = flag.Bool("sim.verbose", false, "TestScript shows every line that Raft and the drivers log")
	orderSeed = flag.Uint64("sim.order", 0, "seed of the goroutines' order in the tests that play one scenario")
	day       = flag.Duration("sim.day", 0, "how much virtual time TestDay simulates, 24h say")
)

// fewer returns a fifth of n under the race detector.
func fewer(n int) int {
	if raced {
		return n / 5
	}
	return n
}

// mixes are the mixes of TestFailovers, used in turn.
var mixes = []Mix{
	{Nodes: 3, Faults: 60, Pace: 600 * time.Millisecond},
	{Nodes: 3, Faults: 60, Pace: 600 * time.Millisecond, Drift: DriftAllowed},
	{Nodes: 5, Faults: 60, Pace: 600 * time.Millisecond},
	{Nodes: 3, Faults: 80, Pace: 350 * time.Millisecond, Drift: DriftAllowed,
		Only: []string{"cut", "cutone", "crash", "switch"}},
	{Nodes: 5, Faults: 60, Pace: 600 * time.Millisecond, Drift: DriftAllowed},
	{Nodes: 3, Faults: 60, Pace: 500 * time.Millisecond, Drift: DriftAllowed,
		Only: []string{"pause", "isolate", "rough", "stick", "slow"}},
	{Nodes: 7, Faults: 50, Pace: 600 * time.Millisecond, Drift: DriftAllowed},
	{Nodes: 3, Faults: 30, Pace: 3 * time.Second, Drift: DriftAllowed, Witness: true},
	{Nodes: 5, Faults: 60, Pace: time.Second, Drift: DriftAllowed, Witness: true},
}

// scriptOf returns the script of TestFailovers for a seed.
func scriptOf(seed uint64) Script {
	mix := mixes[(seed-1)%uint64(len(mixes))]
	mix.Members = *members
	return Generate(seed, mix)
}

// TestFailovers simulates at least -sim.failovers failovers and checks all invariants.
//
//test:long
func TestFailovers(t *testing.T) {
	seed := *firstSeed
	if seed == 0 {
		seed = rand.Uint64N(1 << 40)
		t.Logf("-sim.seed=%d", seed)
	}
	var mu sync.Mutex
	var sum Result
	scripts, bad := 0, 0
	next := func() (Script, bool) {
		mu.Lock()
		defer mu.Unlock()
		s := scriptOf(seed + uint64(scripts))
		scripts++
		return s, sum.Failovers < *failovers && bad < 3
	}
	began := time.Now()
	t.Run("side by side", func(t *testing.T) {
		for range 2 {
			t.Run("", func(t *testing.T) {
				t.Parallel()
				for s, more := next(); more; s, more = next() {
					r := Run(t, s, Options{})
					mu.Lock()
					sum.add(r)
					if len(r.Violations) > 0 {
						bad++
					}
					mu.Unlock()
					if len(r.Violations) > 0 {
						report(t, r, Options{})
					}
				}
			})
		}
	})
	t.Logf("%d failovers in %d scripts: %d writes acknowledged, %d reads, %v of virtual time in %v, longest gap "+
		"without faults %v; violations in %d scripts",
		sum.Failovers, scripts, sum.Acks, sum.Reads, sum.Virtual.Round(time.Second), time.Since(began).Round(time.Second),
		sum.Longest.Round(time.Millisecond), bad)
	if sum.Acks < sum.Failovers {
		t.Error("too few writes were acknowledged, so the test shows nothing")
	}
}

// TestAilingDatabases simulates databases that fail, recover for long or hang. There is a primary in time
// whenever a quorum of them is well.
//
//test:long
func TestAilingDatabases(t *testing.T) {
	mix := Mix{Nodes: 3, Faults: 6, Pace: 20 * time.Second, Ailing: true, Only: []string{"ail", "crash"}}
	for seed := range fewer(5) {
		if r := Run(t, Generate(uint64(seed), mix), Options{}); len(r.Violations) > 0 {
			report(t, r, Options{})
		}
	}
}

func (r *Result) add(o *Result) {
	r.Acks, r.Reads, r.Copies = r.Acks+o.Acks, r.Reads+o.Reads, r.Copies+o.Copies
	r.Failovers, r.Promotions = r.Failovers+o.Failovers, r.Promotions+o.Promotions
	r.Virtual, r.Longest = r.Virtual+o.Virtual, max(r.Longest, o.Longest)
}

// report fails the test with the smallest script that it can find.
func report(t *testing.T, r *Result, o Options) {
	t.Helper()
	t.Errorf("%v", r)
	if smallest := reduce(t, r, o, 120); smallest != r {
		t.Logf("reduced from %d faults to %d:\n%v", len(r.Script.Faults), len(smallest.Script.Faults), smallest)
	}
}

// reduceSeeds is how many seeds reduce tries for each script. Without one fault, everything after it happens in
// another order, so the same seed may miss the violation.
const reduceSeeds = 4

// reduce returns the run of the smallest script that violates the same invariant as r. It tries at most most scripts.
func reduce(t *testing.T, r *Result, o Options, most int) *Result {
	invariant, _, _ := strings.Cut(r.Violations[0], " ")
	Minimise(r.Script, most, func(s Script) bool {
		for i := range uint64(reduceSeeds) {
			s.Seed = r.Script.Seed + i
			if again := Run(t, s, o); again.violation(invariant) != "" {
				r = again
				return true
			}
		}
		return false
	})
	return r
}

// violation returns the first violation of an invariant, "" if there is none.
func (r *Result) violation(invariant string) string {
	at := slices.IndexFunc(r.Violations, func(v string) bool { return strings.HasPrefix(v, invariant+" ") })
	if at < 0 {
		return ""
	}
	return r.Violations[at]
}

// TestScript runs one script, by default one with a fault of every kind. SIM_MUTANT names a rule to break.
//
//	SIM_SCRIPT='nodes=3 seed=1; 2s crash p 1s' tools/replay ./internal/lab/sim -v -run '^TestScript$'
//
//test:long
func TestScript(t *testing.T) {
	text := os.Getenv("SIM_SCRIPT")
	if text == "" {
		text = "nodes=5 seed=1 rates=951,1049 snapshots limited; 2s crash p 1s; 4s pause p 500ms; 6s isolate p 1s; " +
			"8s switch 0; 9s stick p 3s; 13s slow f 20ms 2s; 14s cut p f 1s; 15s cutone f p 1s; 16s split p g 1s; " +
			"18s rough 30 30 50ms 2s; 21s stop p 1s; 23s rogue f g; 24s drift g 960 1s; 26s demote p 2s; 30s remove f 2s"
	}
	s, err := ParseScript(text)
	if err != nil {
		t.Fatal(err)
	}
	var o Options
	if rule := os.Getenv("SIM_MUTANT"); rule != "" {
		o = mutantOf(t, rule).options()
	}
	if *verbose {
		o.Verbose = func(line string) { t.Log(line) }
	}
	r := Run(t, s, o)
	if t.Log(r); len(r.Violations) > 0 {
		t.Fail()
	}
}

// TestDay simulates mixed faults on five nodes for the time -sim.day.
func TestDay(t *testing.T) {
	if *day == 0 {
		t.Skip("-sim.day is not set; make sim-day sets it")
	}
	const pace = 4 * time.Second
	s := Generate(*firstSeed, Mix{Nodes: 5, Faults: int(*day / pace), Pace: pace, Drift: DriftAllowed, Members: true})
	began := time.Now()
	r := Run(t, s, Options{Think: 150 * time.Millisecond, Limit: 3 * time.Hour,
		Progress: func(at time.Duration, soFar Result) {
			t.Logf("%v of %v: %d failovers, %d writes acknowledged, longest gap without faults %v", at.Round(time.Minute), *day,
				soFar.Failovers, soFar.Acks, soFar.Longest.Round(time.Millisecond))
		}})
	r.Script.Faults = nil // there are thousands
	if t.Logf("%v\nin %v of real time", r, time.Since(began).Round(time.Second)); len(r.Violations) > 0 {
		t.Fail()
	}
}

// TestNoFlapping checks that none of these deposes a primary: late and repeated messages,
// disks that take ten milliseconds more, clocks at the limit of the allowed error,
// snapshots, and requests for elections from followers.
//
//test:long
func TestNoFlapping(t *testing.T) {
	length := time.Duration(fewer(5)) * time.Minute
	for _, text := range []string{"nodes=3 seed=1 rates=951,1049,1000 snapshots quiet",
		"nodes=5 seed=2 rates=1049,951 quiet"} {
		s, err := ParseScript(text)
		if err != nil {
			t.Fatal(err)
		}
		s.Faults = []Fault{
			{At: 2 * time.Second, Kind: "rough", M: 50, D: 30 * time.Millisecond, E: length},
			{At: 2 * time.Second, Kind: "slow", A: Primary, D: 10 * time.Millisecond, E: length},
			{At: 2 * time.Second, Kind: "slow", A: Follower, D: 10 * time.Millisecond, E: length},
		}
		for at := 3 * time.Second; at < length; at += 7 * time.Second {
			s.Faults = append(s.Faults, Fault{At: at, Kind: "rogue", A: Follower, B: Other},
				Fault{At: at + time.Second, Kind: "rogue", A: Other, B: Primary})
		}
		r := Run(t, s, Options{Think: 50 * time.Millisecond})
		if r.Script.Faults = r.Script.Faults[:3]; r.Failovers > 0 || len(r.Violations) > 0 {
			t.Errorf("%v", r)
		}
		t.Logf("%d nodes, %v: %d writes acknowledged, longest gap %v", s.Nodes, r.Virtual.Round(time.Second), r.Acks,
			r.Longest)
	}
}
