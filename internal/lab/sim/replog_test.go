package sim

import (
	"flag"
	"testing"
)

var replogSeeds = flag.Int("sim.replog", fewer(9), "how many seeds TestReplog runs, from -sim.seed on")

// The real internal/replog runs the scripts of TestFailovers.
//
//test:long
func TestReplog(t *testing.T) {
	var sum Result
	for i := range uint64(*replogSeeds) {
		s := scriptOf(*firstSeed + i)
		s.Replog, s.Early = true, s.Seed%2 == 0
		r := Run(t, s, Options{})
		if sum.add(r); len(r.Violations) > 0 {
			report(t, r, Options{})
			t.FailNow()
		}
	}
	t.Logf("%d failovers, %d writes acknowledged, %d reads, %d copies", sum.Failovers, sum.Acks, sum.Reads, sum.Copies)
	if sum.Acks == 0 || sum.Reads == 0 {
		t.Error("nothing was written or read, so the test shows nothing")
	}
}

// A replica of internal/replog that was away for long gets a copy, and then serves as primary.
//
//test:long
func TestReplogCopy(t *testing.T) {
	s, err := ParseScript("nodes=3 seed=1 snapshots replog; 2s switch 1; 4s crash 2 8s; 15s switch 2; 17s crash 1 2s")
	if err != nil {
		t.Fatal(err)
	}
	if r := Run(t, s, Options{}); len(r.Violations) > 0 || r.Copies == 0 {
		t.Errorf("%d copies: %v", r.Copies, r)
	}
}
