package sim

import (
	"os"
	"strings"
	"testing"
	"time"
)

// TestHunt searches for a script that reveals a mutant, and minimises it:
//
//	SIM_HUNT='lease runs from' tools/replay ./internal/lab/sim -run Hunt -v
func TestHunt(t *testing.T) {
	name := os.Getenv("SIM_HUNT")
	if name == "" {
		t.Skip("SIM_HUNT names no mutant")
	}
	for _, m := range mutants {
		if m.invariant == "" || !strings.Contains(m.rule, name) {
			continue
		}
		began, found := time.Now(), false
		for seed := uint64(1); time.Since(began) < time.Minute && !found; seed++ {
			mix := m.mix
			if mix.Nodes == 0 {
				mix = mixes[int(seed)%2]
			}
			s := Generate(seed, mix)
			s.Quiet = m.invariant == "I7"
			r := Run(t, s, m.options())
			if m.seen(r) == "" {
				continue
			}
			found = true
			t.Logf("%s: seed %d after %v: %v", m.rule, seed, time.Since(began), m.seen(r))
			r.Violations = []string{m.seen(r)}
			r = reduce(t, r, m.options(), 200)
			small := r.Script
			times := 0
			for range 20 {
				if small.Seed++; m.seen(Run(t, small, m.options())) != "" {
					times++
				}
			}
			t.Logf("seen with %d of 20 other seeds: %s", times, r.Command)
		}
		if !found {
			t.Errorf("%s: nothing found", m.rule)
		}
	}
}
