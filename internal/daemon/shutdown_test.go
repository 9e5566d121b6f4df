package daemon

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestShutdownFollowsProgress(t *testing.T) {
	const patience, s = 17 * time.Second, time.Second
	type timed struct {
		step
		takes time.Duration
	}
	closed := errors.New("the result of the work")
	for name, c := range map[string]struct {
		steps  []timed
		hungIn string
		ends   time.Duration
		limits []time.Duration
	}{
		"slow steps": {steps: []timed{{step{name: "a"}, 16 * s}, {step{name: "b"}, 16 * s}, {step{"c", 9 * s}, 25 * s}},
			ends: 57 * s, limits: []time.Duration{17 * s, 17 * s, 26 * s}},
		"one hangs": {steps: []timed{{step{"a", 9 * s}, s}, {step{name: "b"}, time.Hour}, {step{name: "c"}, s}},
			hungIn: `for 17s, in the step "b"`, ends: 18 * s, limits: []time.Duration{26 * s, 17 * s}},
		"a circle": {steps: slices.Repeat([]timed{{step{name: "a"}, 2 * s}, {step{name: "b"}, 2 * s}}, 50),
			hungIn: `"b"`, ends: 19 * s, limits: []time.Duration{17 * s, 17 * s}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var limits []time.Duration
				began, returned := time.Now(), make(chan struct{})
				hung, err := followSteps(patience, func(begin func(step)) error {
					defer close(returned)
					for _, next := range c.steps {
						begin(next.step)
						time.Sleep(next.takes)
					}
					return closed
				}, func(limit time.Duration) { limits = append(limits, limit) })
				if took := time.Since(began); took != c.ends || !slices.Equal(limits, c.limits) {
					t.Errorf("it ended after %v with the limits %v, want %v and %v", took, limits, c.ends, c.limits)
				}
				if hung != (c.hungIn != "") || hung == errors.Is(err, closed) || !strings.Contains(err.Error(), c.hungIn) {
					t.Errorf("hung: %v, error: %v", hung, err)
				}
				<-returned // nobody takes its steps any more
			})
		})
	}
}
