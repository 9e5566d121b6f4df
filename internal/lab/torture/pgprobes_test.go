package torture

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/term"
)

// A primary stops committing while /primary goes on succeeding. That fails the run if it lasts longer than the bound.
func TestOutageUnderAGreenProbeFailsTheRun(t *testing.T) {
	for outage, fails := range map[time.Duration]bool{MaxWrongProbe: false, MaxWrongProbe + trialEvery: true} {
		seen := &nodeWatch{answers: map[string][]answer{}}
		for at := time.Duration(0); at < 10*sec; at += trialEvery {
			seen.answers[api.ProbePrimary] = append(seen.answers[api.ProbePrimary], answer{at, true})
			if at <= sec || at >= sec+outage {
				seen.committed = append(seen.committed, at)
			}
		}
		r := &run{injector: newInjector(term.NewStory(io.Discard, term.Style{}, false), nil)}
		r.judgeProbes(1, seen)
		if found := strings.Join(r.violations, "\n"); strings.Contains(found, "/primary of node 1 succeeded") != fails {
			t.Errorf("an outage of %v: %q", outage, found)
		}
	}
}

// A node waits 1.5 s and 16 round trips for WAL, and looks every 200 ms. It cannot tell slow-net from a layout.
func TestSlowNetCountsAsDistanceForProbes(t *testing.T) {
	const promised = 1700*time.Millisecond + 16*(slowDelay+slowJitter)
	for _, c := range []struct {
		outage time.Duration
		fault  Disruption
		fails  bool
	}{
		{promised, Disruption{Kind: Slow, To: 5 * sec}, false},
		{promised, Disruption{Kind: Slow, From: 5 * sec, To: 9 * sec}, true},
		{promised, Disruption{Kind: Cut, To: 5 * sec}, true},
		{5 * sec / 2, Disruption{Kind: Slow, To: 5 * sec}, true},
	} {
		seen := &nodeWatch{answers: map[string][]answer{}}
		for at := sec; at <= sec+c.outage; at += trialEvery {
			seen.answers[api.ProbeReplica] = append(seen.answers[api.ProbeReplica], answer{at, true})
		}
		r := &run{injector: newInjector(term.NewStory(io.Discard, term.Style{}, false), nil)}
		r.disruptions = []Disruption{c.fault}
		if r.judgeProbes(1, seen); len(r.violations) > 0 != c.fails {
			t.Errorf("%+v: %q", c, r.violations)
		}
	}
}
