package torture

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestWrongAnswers(t *testing.T) {
	const tick = 500 * time.Millisecond // each character
	for _, c := range []struct{ probe, server, want string }{
		{"++++----", "wwww    ", ""},
		{"++++++++", "ww     w", "true 500ms-3.5s"},
		{"--++++++", "        ", "true 1s-3.5s"},
		{"+++  +++", "        ", "true 0s-1s true 2.5s-3.5s"}, // the node was paused
		{"--------", " wwww ww", "false 500ms-2s"},
		{"++++----", "iiiiiiii", ""}, // a replica without a primary may say either
	} {
		var answers []answer
		var may, must []time.Duration
		for i := range len(c.probe) {
			at := time.Duration(i) * tick
			if c.probe[i] != ' ' {
				answers = append(answers, answer{at, c.probe[i] == '+'})
			}
			if c.server[i] != ' ' {
				may = append(may, at)
			}
			if c.server[i] == 'w' {
				must = append(must, at)
			}
		}
		var got []string
		for _, w := range wrongAnswers(answers, may, must) {
			got = append(got, fmt.Sprintf("%t %v-%v", w.ok, w.From, w.To))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("probe %q, server %q: %q, want %q", c.probe, c.server, got, c.want)
		}
	}
}

func TestSettingsAreDrawnBySeed(t *testing.T) {
	drawn, changed := map[string]bool{}, map[string]bool{}
	for seed := range uint64(30) {
		first, text := drawSettings(seed, 0, 18)
		later, _ := drawSettings(seed, 1, 18)
		old, _ := drawSettings(seed, 0, 15)
		if _, again := drawSettings(seed, 0, 18); again != text || slices.Contains(old, "slot-sync") {
			t.Errorf("seed %d draws %q, then %q, and %q for version 15", seed, text, again, old)
		}
		for _, s := range pgSettings {
			drawn[s.name] = drawn[s.name] || slices.Contains(first, s.name)
			changed[s.name] = changed[s.name] || slices.Contains(first, s.name) != slices.Contains(later, s.name)
		}
	}
	for _, s := range pgSettings {
		if !drawn[s.name] || changed[s.name] == s.restart {
			t.Errorf("%s: drawn is %t, changed within a run %t", s.name, drawn[s.name], changed[s.name])
		}
	}
}
