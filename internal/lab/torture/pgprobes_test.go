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
