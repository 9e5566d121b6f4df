package sim

import (
	"flag"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

var (
	livenessSeeds = flag.Int("sim.liveness", fewer(9), "how many seeds TestLiveness runs, from -sim.seed on")
	permanent     = flag.String("sim.permanent", strings.Join(survived, ","), "the permanent faults of TestLiveness")
)

// survived lists the permanent faults that a cluster must serve through.
var survived = []string{"crash", "pause", "isolate", "cut", "cutone", "split", "slow", "ail", "stick", "nostart",
	"mute", "absence", "deaf", "lag", "full", "backlog"}

// livenessMixes are the mixes of TestLiveness, used in turn.
var livenessMixes = []Mix{
	{Nodes: 3, Faults: 8, Pace: 600 * time.Millisecond},
	{Nodes: 5, Faults: 8, Pace: 600 * time.Millisecond, Drift: DriftAllowed},
	{Nodes: 3, Faults: 3, Pace: 2 * time.Second, Drift: DriftAllowed},
	{Nodes: 3, Faults: 8, Pace: 600 * time.Millisecond, Replog: true},
	{Nodes: 3, Faults: 8, Pace: time.Second, Witness: true},
	{Nodes: 3, Faults: 8, Pace: time.Second, Members: true, Only: []string{"swap", "wipe", "crash", "isolate", "cut"}},
}

// livenessScript returns the script of TestLiveness for a seed.
func livenessScript(seed uint64) Script {
	mix := livenessMixes[seed%uint64(len(livenessMixes))]
	mix.Permanent = strings.Split(*permanent, ",")
	return Generate(seed, mix)
}

// After random faults a majority is healed, and the faults of the other nodes stay. The cluster must serve.
//
//test:long
func TestLiveness(t *testing.T) {
	judged, failed, longest := 0, 0, time.Duration(0)
	for i := range uint64(*livenessSeeds) {
		seed := *firstSeed + i
		r := Run(t, livenessScript(seed), Options{})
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

// The random scripts of TestLiveness reveal a missing cure. Only those with a fault that needs the cure are run.
func TestLivenessFindsMissingCures(t *testing.T) {
	withoutRaceDetector(t)
	for rule, needed := range map[string]func(Fault) bool{
		"a primary that cannot commit resigns": func(f Fault) bool { return f.Kind == "deaf" && f.A == Primary },
		"a node learns the addresses of all members from Raft's configuration": func(f Fault) bool {
			return f.Kind == "grow"
		},
	} {
		t.Run(rule, func(t *testing.T) {
			m := mutantOf(t, rule)
			for seed := range uint64(5000) {
				if s := livenessScript(seed); slices.ContainsFunc(s.Faults, needed) && m.seen(Run(t, s, m.options())) != "" {
					t.Logf("seed %d reveals it", seed)
					return
				}
			}
			t.Error("no seed reveals it")
		})
	}
}

// Node 3 is needed for a majority, and knows neither of the two nodes that can lead. Frequent checks also meet it
// while it writes the entries with the new voters.
//
//test:long
func TestVoterThatMissedNewMembersElects(t *testing.T) {
	s, err := ParseScript(mutantOf(t, "a node learns the addresses of all members from Raft's configuration").script)
	if err != nil {
		t.Fatal(err)
	}
	if r := Run(t, s, Options{look: 100 * time.Microsecond}); len(r.Violations) > 0 || !r.Liveness.Judged {
		t.Errorf("%+v: %v", r.Liveness, r)
	}
}

// Node 2 gets an old snapshot in which it has a vote. Its replacement is not over then, so no second disk is lost: that
// would leave one of two voters, and take `aiondb-ha recover`.
//
//test:long
func TestReplacementLastsUntilThePrimaryGivesTheVote(t *testing.T) {
	s, err := ParseScript("nodes=3 seed=1283 snapshots joining; 4.55s wipe 2 300ms; 6.076s swap 3 0s; 8.632s wipe p 0s")
	if err != nil {
		t.Fatal(err)
	}
	if r := Run(t, s, Options{}); len(r.Violations) > 0 {
		t.Error(r)
	}
}

// Each script has shown a simulated part that differed from the real one.
//
//test:long
func TestSnapshotsBehaveAsInTheProduct(t *testing.T) {
	for name, script := range map[string]string{
		"a lost request": "nodes=5 seed=4645 rates=1119,1000,1119,1000,1119 snapshots limited joining; 1.315s stop p 1ms; " +
			"1.83s crash p 1ms; 1.953s slow p 100ms 1.564s; 2.853s isolate 3 538ms; 3.979s crash 4 7ms; " +
			"4.323s split 4 1 forever; 4.461s cutone p 2 262ms; 5.163s rough 42 3 45ms 1.676s; 5.872s slow 1 0s 5.52s",
		"an own snapshot ends after the leader's": livenessScript(5247).String(),
	} {
		s, err := ParseScript(script)
		if err != nil {
			t.Fatal(err)
		}
		if r := Run(t, s, Options{}); len(r.Violations) > 0 {
			t.Errorf("%s: %v", name, r)
		}
	}
}

// A handover that begins while its node closes must not disturb the wait for the driver's goroutines.
//
//test:long
func TestHandoverDuringClose(t *testing.T) {
	if r := Run(t, livenessScript(7369), Options{}); len(r.Violations) > 0 {
		t.Error(r)
	}
}

// A node that has won a ballot and completes no commits makes way within half of the bound.
//
//test:long
func TestStalledNodeMakesWay(t *testing.T) {
	for name, script := range map[string]string{
		"no lease":                   "nodes=3 seed=1; 2s lag p 110ms forever",
		"no lease beside a witness":  "nodes=3 seed=1 witness; 2s lag p 110ms forever",
		"no lease and many entries":  "nodes=3 seed=1 snapshots; 2s lag p 110ms forever",
		"a firewall":                 "nodes=3 seed=1 replog; 2s deaf p 2 forever",
		"a firewall on a slow link":  "nodes=3 seed=1; 2s lag p 60ms forever; 2s deaf p 2 forever",
		"a firewall and a cut link":  "nodes=3 seed=1; 1s switch 1; 2s cut 1 2 forever; 4s deaf 1 2 forever",
		"a firewall and a lag limit": "nodes=3 seed=1 limited; 2s deaf p 2 forever",
		"a voter that falls behind":  "nodes=3 seed=1 snapshots; 1s switch 1; 2s cut 1 2 forever; 8s deaf 1 2 forever",
		"a start that never ends":    "nodes=3 seed=1 witness; 1s switch 1; 2s ail 2 1 forever; 2.1s stick 1 3s",
		"a timing and a mute node":   "nodes=3 seed=1 witness; 1s switch 1; 2s mute 2 1 forever; 3s timing 400 1s",
		"a full disk":                "nodes=3 seed=1; 2s full p 1 forever",
		"the replica cools down":     "nodes=3 seed=1 witness; 1s switch 1; 2s stick 1 1s; 4s full 2 1 forever",
		"a backlog":                  "nodes=3 seed=1 witness; 1s switch 1; 2s backlog 2 1m forever; 4s crash 1 1s",
		"a backlog and a cut link": "nodes=3 seed=5016 witness joining; 998.5ms backlog 1 1m46s forever; " +
			"2.0705s cut 1 p forever; 3.086s isolate p 500ms; 8s pause 3 1ms",
		"a slow link between the last two nodes": "nodes=3 seed=224 joining; 3.786s switch 1; " +
			"5.3805s lag 2 100ms forever; 10.144s pause p 13.6s",
		"the witness cannot reach the only complete node": "nodes=3 seed=9847 witness joining; 3.3s isolate 1 300ms; " +
			"8.469s stick p 2.9s; 9.392s crash p 0s; 9.881s pause p 13.8s; 10.451s cutone 3 2 forever",
		"a crash of the database after its ballot": "nodes=3 seed=1697 joining; 2.28s crash p 218ms; 2.911s wipe p 186ms; " +
			"4.212s crash p 54ms; 5.714s wipe p 2.839s; 6.436s isolate 2 100ms; 6.948s isolate 2 344ms; " +
			"8.333s isolate p 146ms; 9.6145s ail p 2 forever; 12.8835s ail 3 1 forever",
		"the best successor is slow to take over": "nodes=3 seed=1798301146361 snapshots limited replog joining; " +
			"3.305s cut 3 1 1.348s; 3.473s crash f 6.916s; 5.425s crash g 11ms; 5.609s deaf 1 2 forever",
		"a round trip is longer than a near client's patience": "nodes=3 seed=1798645532740 witness joining; " +
			"998.5ms lag 1 300ms forever",
		"a node is elected just after its snapshot": "nodes=3 seed=1798645532033 snapshots limited replog joining; " +
			"6.02s cutone 2 3 3.912s; 8.361s deaf p 2 forever; 10.091s cut p 1 forever",
		"a shutdown with a hung database": "nodes=5 seed=1798355982737 rates=881,1119,1000,1000,1119 snapshots joining; " +
			"1.024s crash p 3.395s; 2.288s switch 5; 2.648s isolate p 311ms; 3.384s pause 4 2.7s; 3.875s stop p 0s; " +
			"4.1555s ail p 2 forever",
		"a firewall and a distant replica": "nodes=5 seed=1; 1s switch 1; 2s crash 2 1s; 2s crash 3 1s; " +
			"2.5s deaf 1 1 forever; 5s lag 4 300ms forever; 8s pause 5 1ms",
	} {
		t.Run(name, func(t *testing.T) {
			s, err := ParseScript(script)
			if err != nil {
				t.Fatal(err)
			}
			if s.Seed != 1 { // the search has found it, and only a replay sets its situation up
				needsReplay(t)
			}
			if r := Run(t, s, Options{}); len(r.Violations) > 0 || !r.Liveness.Judged || r.Liveness.Longest > DefaultBound/2 {
				t.Errorf("%+v: %v", r.Liveness, r)
			}
		})
	}
}

// Node 3 alone has adopted a shorter timeout, which is less than its round trips. So it always stands first.
//
//test:long
func TestLeaderWithoutCommitsLetsOthersStand(t *testing.T) {
	withoutRaceDetector(t)
	s, err := ParseScript("nodes=3 seed=1798785386214 snapshots joining; 999ms timing 906 2.1s; 1.954s cut p f 2s; " +
		"3.083s crash f 5.865s; 4.0325s lag 3 200ms forever")
	if err != nil {
		t.Fatal(err)
	}
	if r := Run(t, s, Options{}); len(r.Violations) > 0 || !r.Liveness.Judged {
		t.Errorf("%+v: %v", r.Liveness, r)
	}
}

// The only node that may become primary needs a snapshot, which takes longer than the leader keeps its log.
func TestSuccessorGetsASlowSnapshot(t *testing.T) {
	withoutRaceDetector(t)
	s, err := ParseScript("nodes=3 seed=1798321200784 snapshots limited witness joining; 833ms slow 3 47ms 5.302s; " +
		"932ms cutone 2 p 1.415s; 2.647s isolate 2 24ms; 2.831s slow p 47ms 2.262s; 3.539s crash p 206ms; " +
		"4.389s switch 1; 4.717s full 2 1 forever; 4.742s switch 0; 5.274s cut p f 2s; 6.191s cut p g 1s; " +
		"6.191s crash g 23ms")
	if err != nil {
		t.Fatal(err)
	}
	if r := Run(t, s, Options{transfer: longestTransfer}); len(r.Violations) > 0 || !r.Liveness.Judged {
		t.Errorf("%+v: %v", r.Liveness, r)
	}
}

// A node with a backlog resigns. It does not reach its only successor, which needs a snapshot from the third node.
func TestLastCandidateGetsASlowSnapshot(t *testing.T) {
	withoutRaceDetector(t)
	s, err := ParseScript("nodes=3 seed=1798355982680 rates=1119,1119,1119 snapshots joining; 2.068s stop 2 18ms; " +
		"2.145s rough 57 50 71ms 1.276s; 3.876s crash f 7.408s; 6.82s backlog p 35s forever; 7.13s cutone p 1 forever")
	if err != nil {
		t.Fatal(err)
	}
	for _, transfer := range []time.Duration{time.Second, 2 * time.Second} {
		if r := Run(t, s, Options{transfer: transfer}); len(r.Violations) > 0 || !r.Liveness.Judged {
			t.Errorf("a snapshot of %v: %+v: %v", transfer, r.Liveness, r)
		}
	}
}

// The first successor is paused, and the second resignation comes while it wakes up.
func TestPrimaryResignsUntilAnotherTakesOver(t *testing.T) {
	withoutRaceDetector(t)
	s, err := ParseScript("nodes=3 seed=1798301146353 snapshots limited replog joining; 858ms crash 3 18ms; " +
		"1.838s cut 2 3 503ms; 2.712s cutone 3 2 910ms; 2.797s rough 0 0 100ms 858ms; 3.305s cut 3 1 1.348s; " +
		"3.473s crash f 6.916s; 3.655s isolate p 916ms; 4.089s isolate p 1.614s; 4.512s cut p f 2s; 5.425s cut p g 1s; " +
		"5.425s crash g 11ms; 5.609s deaf 1 2 forever; 6.648s cut p 3 forever; 11.185s pause p 13.127s")
	if err != nil {
		t.Fatal(err)
	}
	if r := Run(t, s, Options{}); len(r.Violations) > 0 || !r.Liveness.Judged {
		t.Errorf("%+v: %v", r.Liveness, r)
	}
}

// A fault of all nodes can look like the primary's from each of them, and yet the primacy does not rotate.
func TestSharedFaultChangesThePrimaryAtMostTwice(t *testing.T) {
	withoutRaceDetector(t)
	for name, f := range map[string]Fault{
		"firewalls":  {Kind: "deaf", N: int(databaseService)},
		"slow links": {Kind: "lag", D: 52 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, 3, func(t *testing.T, s *testCluster, _ *process) {
				*f.length() = 10 * time.Minute
				for _, f.A = range []Who{"1", "2", "3"} {
					s.inject(f)
				}
				time.Sleep(*f.length())
				if changes := s.ledger.soFar().Failovers; changes > 2 {
					t.Errorf("the primary has changed %d times", changes)
				}
				s.await("a write after the fault", func() bool { p := s.primary(); return p != nil && s.write(p, 1) == 1 })
			})
		})
	}
}

// The leader's database never ends its start, and only the witness hears the other node.
func TestStartingLeaderMakesWayThroughTheWitness(t *testing.T) {
	withoutRaceDetector(t)
	s, err := ParseScript("nodes=3 seed=1 witness; 1s switch 1; 2s cut 1 2 forever; 2.6s ail 1 3 forever")
	if err != nil {
		t.Fatal(err)
	}
	r := Run(t, s, Options{})
	if len(r.Violations) > 0 || !r.Liveness.Judged || r.Liveness.Longest > DefaultBound*3/4 {
		t.Errorf("%+v: %v", r.Liveness, r)
	}
}

// The only node that can win opens no connections, so Raft cannot elect it. Each offer to it would use an epoch.
func TestNoEpochIsUsedWhileNoNodeCanWin(t *testing.T) {
	withoutRaceDetector(t)
	for name, witness := range map[string]protocol.NodeID{"the leader is a witness": 3, "the leader is behind": 0} {
		t.Run(name, func(t *testing.T) {
			withClusterOf(t, 3, Options{witness: witness}, func(t *testing.T, s *testCluster) {
				first := s.primaryAfter(0, 10*time.Second)
				s.settledOn(first)
				mute, leader := s.others(first.id)[0], s.node(s.others(first.id)[1])
				s.net.way(first.id, leader.id, 1)
				s.net.way(leader.id, first.id, 1)
				if s.write(first, 3) != 3 {
					t.Fatal("the writes that one node lacks were not acknowledged")
				}
				s.inject(Fault{Kind: "mute", A: Who(mute.String()), D: 3 * time.Minute})
				s.crash(first.id)
				time.Sleep(time.Minute)
				_, before := leader.Consensus.Leader()
				time.Sleep(2 * time.Minute)
				if _, after := leader.Consensus.Leader(); after > before+4 { // two offers test whether its report is true
					t.Errorf("%d terms in two minutes: %s", after-before, leader.Driver.Status().Blocked)
				}
				s.primaryAfter(0, DefaultBound/2)
			})
		})
	}
}

// A primary in maintenance serves on while its only successor could not be elected.
//
//test:long
func TestNoHandoverToANodeThatHearsNobody(t *testing.T) {
	withClusterOf(t, 3, Options{witness: 3}, func(t *testing.T, s *testCluster) {
		first := s.primaryAfter(0, 10*time.Second)
		s.settledOn(first)
		s.inject(Fault{Kind: "mute", A: Who(s.others(first.id)[0].String()), N: int(haService), D: 20 * time.Second})
		time.Sleep(3 * time.Second)
		epoch := first.epoch()
		s.rule(fsm.MaintenanceCommand(fsm.NodeMark{NodeID: first.id}))
		if time.Sleep(15 * time.Second); s.primary() != first || first.epoch() != epoch {
			t.Errorf("it has given up epoch %d: %+v", epoch, first.Driver.Status())
		}
		s.primaryAfter(epoch, DefaultBound)
	})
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
//
//test:long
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

// The primary has the best position, and cannot commit. Node 1 has every acknowledged write, but misses its first offer
// because it needs a snapshot. Node 2 is behind both, and alone hears both.
func TestPassedOverVotersTakeTurns(t *testing.T) {
	withoutRaceDetector(t)
	s, err := ParseScript("nodes=3 seed=1798645532033 snapshots replog joining; 1s cutone 2 3 3.9s; " +
		"3.341s deaf p 2 forever; 5.071s cut p 1 forever")
	if err != nil {
		t.Fatal(err)
	}
	// No write is possible before the snapshot has arrived, so a drawn length of that would decide the result.
	for transfer, bound := range map[time.Duration]time.Duration{time.Second: DefaultBound / 2,
		longestTransfer: DefaultBound/2 + longestTransfer - time.Second} {
		var snapshots atomic.Int32
		r := Run(t, s, Options{transfer: transfer, Verbose: func(line string) {
			stamp, text, _ := strings.Cut(strings.TrimSpace(line), " ")
			at, _ := time.ParseDuration(stamp)
			if at < 25*time.Second && strings.Contains(text, "Installed remote snapshot") { // before the faults end
				snapshots.Add(1)
			}
		}})
		// In some orders of events, the node that was cut first needs a snapshot too. The primary does not resign for it
		// during a long one, so the two transfers follow each other.
		if snapshots.Load() > 1 && transfer == longestTransfer {
			bound += transfer
		}
		t.Logf("with %d snapshots of %v: %+v", snapshots.Load(), transfer, r.Liveness)
		if len(r.Violations) > 0 || !r.Liveness.Judged || r.Liveness.Longest > bound {
			t.Errorf("want at most %v: %v", bound, r)
		}
	}
}
