package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/replay"
)

func TestScriptsReadAsTheyAreWritten(t *testing.T) {
	for seed := range uint64(200) {
		s := Generate(seed, Mix{Nodes: 3 + 2*int(seed%3), Faults: 40, Pace: time.Second, Drift: DriftAllowed,
			Far: seed%2 == 0, Permanent: append([]string{"absence"}, permanentKinds...)})
		again, err := ParseScript(s.String())
		if err != nil || again.String() != s.String() {
			t.Fatalf("%s\nis read as\n%s\n%v", s, again, err)
		}
	}
	for _, text := range []string{"", "nodes=0", "nodes=10", "nodes=3 seed=x", "nodes=3 rates=0", "nodes=3 speed=1",
		"nodes=3; 1s", "nodes=3; x crash p 1s",
		"nodes=3; 1s fall p 1s", "nodes=3; 1s crash", "nodes=3; 1s crash 4 1s", "nodes=3; 1s crash q 1s",
		"nodes=3; 1s crash p -1s", "nodes=3; 1s rough a 1 1s 1s", "nodes=3; 1s wipe p forever",
		"nodes=3; 1s slow p forever 1s", "nodes=3 layout=moon", "nodes=3 layout=drawn-x", "nodes=3 layout=-1s",
		"nodes=3 timeout=0s", "nodes=3 safety", "nodes=3; 1s far 1s 1s", "nodes=3 layout=zones; 1s bulk forever"} {
		if s, err := ParseScript(text); err == nil {
			t.Errorf("%q is read as %q", text, s)
		}
	}
}

func TestMinimise(t *testing.T) {
	s := Generate(3, Mix{Nodes: 3, Faults: 60, Pace: time.Second, Drift: DriftAllowed})
	needed := []string{s.Faults[7].Kind, s.Faults[31].Kind, s.Faults[58].Kind}
	calls := 0
	small := Minimise(s, 500, func(c Script) bool {
		calls++
		at := 0
		for _, f := range c.Faults {
			if at < len(needed) && f.Kind == needed[at] {
				at++
			}
		}
		return at == len(needed)
	})
	var kinds []string
	for _, f := range small.Faults {
		kinds = append(kinds, f.Kind)
	}
	if !slices.Equal(kinds, needed) || small.Rates != nil {
		t.Errorf("%d calls reduce it to %s; want only %v", calls, small, needed)
	}
	calls = 0
	Minimise(s, 10, func(Script) bool { calls++; return false })
	if calls > 10 {
		t.Errorf("%d calls, 10 were allowed", calls)
	}
}

// A real failure is minimised to its cause.
//
//test:long
func TestMinimiseRun(t *testing.T) {
	s := Generate(1, Mix{Nodes: 3, Faults: 30, Pace: 300 * time.Millisecond, Only: []string{"isolate", "cut", "switch"}})
	o := Options{broken: defects{ackTooSmall: true}}
	r := Run(t, s, o)
	for ; len(r.Violations) == 0; r = Run(t, s, o) {
		if s.Seed++; s.Seed > reduceSeeds {
			t.Fatal("the script shows nothing")
		}
	}
	// The order of goroutines varies with the script, so sometimes an unnecessary fault remains.
	small := reduce(t, r, o, 100)
	if len(small.Script.Faults) > len(s.Faults)/4 {
		t.Errorf("%d faults shrunk to %s", len(s.Faults), small.Script)
	}
	if replay.Exact && !slices.Equal(Run(t, small.Script, o).Violations, small.Violations) {
		t.Errorf("the smallest script does not repeat its violations: %v", small)
	}
}
