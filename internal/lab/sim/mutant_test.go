package sim

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// mutant is a broken rule of the protocol, with the checks that detect it: a script of
// this package, the model checker in failover/machine, or both.
type mutant struct {
	rule      string // the correct rule
	broken    defects
	script    string // script that reveals it quickly; "": use random scripts of mix
	mix       Mix
	invariant string // the violated invariant; "": only the model checker detects it
	explored  string // its name in the model checker; "": it has no such mutant
}

const isolations = "; 2s isolate p 1s; 4s rough 0 0 700ms 1s; 5s isolate p 1s; 7s rough 0 0 700ms 1s; 8s isolate " +
	"p 1s; 10s rough 0 0 700ms 1s; 11s isolate p 1s"

// switchovers returns n switchovers, 400 ms apart. With delayed messages, a node then often
// gets a ballot of the new leader while messages of the old one are still on their way.
func switchovers(n int) (script string) {
	for i := range n {
		script += fmt.Sprintf("; %v switch 0", 1500*time.Millisecond+time.Duration(i)*400*time.Millisecond)
	}
	return script
}

// leaderships returns n switchovers to node 1. After each, it is cut off together with node 2.
func leaderships(n int) (script string) {
	for i := range n {
		at := 3*time.Second + time.Duration(i)*3*time.Second
		script += fmt.Sprintf("; %v switch 1; %v split 1 2 1s", at, at+time.Second)
	}
	return script
}

// growths returns n elections among three voters of five. Then all nodes vote again, and the
// primary is cut off with one other node.
func growths(n int) (script string) {
	for i := range n {
		at := time.Second + time.Duration(i)*4*time.Second
		script += fmt.Sprintf("; %v demote f 2s; %v demote g 2s; %v switch 0; %v split p %d 700ms", at, at,
			at+time.Second, at+2500*time.Millisecond, i%5+1)
	}
	return script
}

// returns makes one of two nodes with data go on alone n times. The other one returns with a slow disk,
// and counts again after some seconds. The first one crashes at about that time.
func returns(n int) (script string) {
	for i := range n {
		at := time.Duration(i) * 20 * time.Second
		script += fmt.Sprintf("; %v crash f 3s; %v slow f 300ms 9s; %v crash p 3s", at+time.Second, at+4100*time.Millisecond,
			at+9700*time.Millisecond+time.Duration(i)*200*time.Millisecond)
	}
	return script
}

// mutants lists all broken rules. Rows without an invariant are left to the model checker,
// which also tries orders of events that the timing of Raft never produces here.
var mutants = []mutant{
	{rule: "the winner of a ballot waits for the lease that voters report", explored: "age ignored",
		broken: defects{ageIgnored: true}, invariant: "I1",
		script: "nodes=3 seed=1; 1s retime 1 1000 20s; 3s switch 1; 3.1s pause 1 500ms"},
	{rule: "the lease runs from when a message was sent", explored: "stamp at receipt",
		broken: defects{renewedAtReceipt: true}, invariant: "I1",
		script: "nodes=3 seed=1; 1s rough 0 0 250ms 1s; 2s isolate p 1s; 3.5s rough 0 0 250ms 1500ms; 5s isolate p 1s; " +
			"6.5s rough 0 0 250ms 1500ms; 8s isolate p 1s"},
	{rule: "the winner of a ballot waits for the lease length of the earlier primary",
		explored: "waits for its own lease length", broken: defects{ownLease: true}, invariant: "I1",
		script: "nodes=3 seed=1; 1s retime 1 1000 20s; 3s switch 1; 3.1s pause 1 500ms"},
	{rule: "the lease is as long as the primary has committed",
		broken: defects{leaseTooLong: true}, invariant: "I1",
		script: "nodes=3 seed=1; 1s pause p 500ms"},
	{rule: "a lease allows for wrong clocks", explored: "no allowance for drift",
		broken: defects{noDrift: true}, invariant: "I1",
		mix: Mix{Nodes: 3, Faults: 60, Pace: 400 * time.Millisecond, Drift: DriftAllowed,
			Only: []string{"isolate", "pause"}}},
	{rule: "the guard closes for good when an epoch ends", explored: "guard not closed by a ballot",
		broken: defects{guardLate: 500 * time.Millisecond}, invariant: "I1",
		script: "nodes=3 seed=1; 3s isolate p 1s"},
	{rule: "the guard is asked before every acknowledgement", explored: "acknowledged without the guard",
		broken: defects{ackUnguarded: true}, invariant: "I1",
		script: "nodes=3 seed=1; 1s slow f 30ms 19s; 1s slow g 30ms 19s; 2s pause p 600ms; 4s pause p 600ms; 6s pause " +
			"p 600ms; 8s pause p 600ms; 10s pause p 600ms"},
	{rule: "no AppendEntries below the floor succeeds", explored: "help after a ballot",
		broken: defects{supportAfterPromise: true}, invariant: "I5",
		script: "nodes=7 seed=1; 1s rough 0 0 60ms 14s" + switchovers(30)},
	{rule: "TimeoutNow is accepted from the leader only",
		broken: defects{timeoutNowFromAnyone: true}, invariant: "I7",
		script: "nodes=3 seed=1 quiet; 1s rogue f g; 2s rogue g f; 3s rogue f p"},
	{rule: "positions are compared by timeline first", explored: "positions compared by LSN first"},
	{rule: "the promise is durable before a ballot is answered", explored: "answer before the promise",
		broken: defects{answerBeforePromise: true}, invariant: "I2",
		script: "nodes=3 seed=1; 1s slow f 20ms 9s; 1s slow g 20ms 9s; 2s isolate p 1s"},
	{rule: "the floor is durable before the guard opens",
		broken: defects{guardEarly: true}, invariant: "I2", script: "nodes=3 seed=1"},
	{rule: "Raft runs before the driver is started",
		broken: defects{driverBeforeRaft: true}, invariant: "order", script: "nodes=3 seed=1"},
	{rule: "the floor outlives a crash", explored: "floor forgotten in a crash",
		broken: defects{floorForgotten: true}, invariant: "I2",
		script: "nodes=3 seed=1; 1s crash p 200ms"},
	{rule: "the database refuses WAL below the fence", explored: "stale stream taken",
		broken: defects{fenceIgnored: true}, invariant: "I5",
		script: "nodes=3 seed=1; 1s rough 0 0 700ms 1s" + isolations},
	{rule: "a write needs a quorum of the current voters",
		broken: defects{quorumKept: true, votersUnconfirmed: true}, invariant: "I3",
		script: "nodes=5 seed=1" + growths(6)},
	{rule: "the voters change only when a primary has confirmed the write quorum",
		broken: defects{votersUnconfirmed: true}, invariant: "I3",
		mix: Mix{Nodes: 5, Faults: 60, Pace: 100 * time.Millisecond, Members: true,
			Only: []string{"demote", "remove", "split", "isolate", "cut", "slow", "crash"}}},
	{rule: "a node that has lost its disk has no vote",
		broken: defects{strangersVote: true}, invariant: "I3",
		mix: Mix{Nodes: 3, Faults: 60, Pace: 300 * time.Millisecond, Members: true,
			Only: []string{"wipe", "isolate", "cut", "crash"}}},
	{rule: "a node that receives a snapshot hears the others",
		broken: defects{deafToOthers: true}, invariant: "I6",
		script: "nodes=3 seed=1 snapshots; 1s crash f 8s; 3s switch 0; 4s switch 0; 9.2s pause p 11s"},
	{rule: "a state is current when it has the commands that the leader had",
		broken: defects{freshTooEarly: true}, invariant: "age",
		script: "nodes=3 seed=1 snapshots; 1s crash f 3s; 2s switch 0; 3s switch 0"},
	{rule: "a state is current as of the time when a quorum followed the leader",
		broken: defects{freshAlone: true}, invariant: "age",
		script: "nodes=5 seed=1 rates=881,881,1119,1119,1119" + leaderships(5)},
	{rule: "a write is acknowledged when a quorum has it", explored: "write quorum too small",
		broken: defects{ackTooSmall: true}, invariant: "I3",
		script: "nodes=3 seed=1; 1s isolate p 1s"},
	{rule: "without a quorum of the data, only a node that has every acknowledged write becomes primary",
		broken: defects{lackingEligible: true}, invariant: "I3",
		script: "nodes=3 seed=1 witness; 1s crash f 3s; 4100ms slow f 300ms 5s; 4900ms crash p 5s"},
	{rule: "a node is complete when it has confirmed the epoch that it counts in",
		broken: defects{confirmedEarly: true}, invariant: "I3",
		script: "nodes=3 seed=1 witness" + returns(8)},
	{rule: "a replica confirms what it has flushed", explored: "confirmed before it is flushed",
		broken: defects{ackUnflushed: true}, invariant: "I3",
		script: "nodes=3 seed=1; 1s slow f 100ms 5s; 1s slow g 100ms 5s; 2s crash f 1s; 2s crash g 1s; 2s crash p 3s"},
	{rule: "a log that differs is truncated before it is continued", explored: "divergence not cut",
		broken: defects{noTruncation: true}, invariant: "history",
		script: "nodes=3 seed=1; 1s isolate p 1s; 3s isolate p 1s"},
	{rule: "a node learns the addresses of all members from Raft's configuration",
		broken: defects{addressesAtStart: true}, invariant: "liveness",
		script: "nodes=3 seed=1 joining; 1s switch 1; 2s crash 3 8s; 5s grow; 5s grow; 9s crash 1 forever; " +
			"9s crash 2 forever"},
	{rule: "a primary that cannot commit resigns",
		broken: defects{stallUnreported: true}, invariant: "liveness",
		script: "nodes=3 seed=1 replog; 2s deaf p 2 forever"},
	{rule: "internal/replog acknowledges a write when a quorum has it",
		broken: defects{ackTooSmall: true}, invariant: "I3", script: "nodes=3 seed=1 replog; 2s isolate p 1s"},
	{rule: "internal/replog refuses records below the fence",
		broken: defects{fenceIgnored: true}, invariant: "I5",
		script: "nodes=3 seed=1 replog; 1s rough 0 0 700ms 1s" + isolations},
	{rule: "the position is read after the fence", explored: "position read before the fence"},
	{rule: "the fork is where the log ended after the fence", explored: "fork read before the fence"},
	{rule: "a guard that was closed never opens in that epoch again", explored: "guard opens again"},
	{rule: "a ballot is won by a quorum", explored: "ballot quorum too small"},
	{rule: "nothing is truncated for an epoch below the fence", explored: "cut below the fence"},
	{rule: "a promotion is committed to the history first", explored: "fork not committed"},
}

func (m mutant) options() Options { return Options{broken: m.broken, mutant: m.rule} }

// seen returns the violation that reveals the mutant in a run, "" if there is none.
func (m mutant) seen(r *Result) string { return r.violation(m.invariant) }

// mutantOf returns the mutant of a rule.
func mutantOf(t *testing.T, rule string) mutant {
	t.Helper()
	at := slices.IndexFunc(mutants, func(m mutant) bool { return m.rule == rule })
	if at < 0 {
		t.Fatalf("the table mutants has no rule %q", rule)
	}
	return mutants[at]
}

// Any change of the product gives a seed another order of events, so a mutant is tried with several
// seeds. Its script reveals it in one of a few runs, and random scripts in one of about
// thirty. The probability of missing a mutant is below 10^-5.
const (
	scriptTries = 60
	drawnTries  = 500
)

func TestMutants(t *testing.T) {
	withoutRaceDetector(t)
	for _, m := range mutants {
		if m.invariant == "" {
			continue
		}
		t.Run(m.rule, func(t *testing.T) {
			t.Parallel()
			tries, s := drawnTries, Script{}
			if m.script != "" {
				var err error
				if s, err = ParseScript(m.script); err != nil {
					t.Fatal(err)
				}
				tries = scriptTries
			}
			for try := 1; try <= tries; try++ {
				if s.Seed++; m.script == "" {
					s = Generate(uint64(try), m.mix)
				}
				if r := Run(t, s, m.options()); m.seen(r) != "" {
					t.Logf("noticed in try %d: %s\n%s", try, m.seen(r), r.Command)
					return
				}
			}
			t.Errorf("not noticed in %d tries; the last was %s", tries, repeatRun(t, s, m.options()))
		})
	}
}

// TestScriptsHoldOtherwise runs the scripts of the mutants with all rules intact. This
// proves that the violations in TestMutants come from the mutants.
func TestScriptsHoldOtherwise(t *testing.T) {
	withoutRaceDetector(t)
	for _, m := range mutants {
		if m.script == "" {
			continue
		}
		s, err := ParseScript(m.script)
		if err != nil {
			t.Fatal(err)
		}
		for range 3 {
			s.Seed++
			if r := Run(t, s, Options{}); len(r.Violations) > 0 {
				t.Errorf("%s: %v", m.rule, r)
			}
		}
	}
}

// TestTableOfMutants checks that every rule has a mutant somewhere, and that the rows match
// the table of the model checker.
func TestTableOfMutants(t *testing.T) {
	source, err := os.ReadFile("../../../failover/machine/model_mutants_test.go")
	if err != nil {
		t.Fatal(err)
	}
	named := map[string]bool{}
	for line := range strings.Lines(string(source)) {
		if quoted, _, found := strings.Cut(strings.TrimPrefix(strings.TrimSpace(line), "{"), ", mutation{"); found {
			name, err := strconv.Unquote(quoted)
			if err != nil {
				t.Fatal(err)
			}
			named[name] = true
		}
	}
	if len(named) < 10 {
		t.Fatalf("only %d mutants found in the model checker's table", len(named))
	}
	for _, m := range mutants {
		if m.invariant == "" && m.explored == "" {
			t.Errorf("no check detects the mutant of %q", m.rule)
		}
		if m.explored != "" && !named[m.explored] {
			t.Errorf("the model checker has no mutant %q", m.explored)
		}
		delete(named, m.explored)
	}
	for name := range named {
		t.Errorf("the mutant %q of the model checker has no row here", name)
	}
}
