package stream

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestConnectionWaitsOnlyForAServerThatStartsAsPrimary(t *testing.T) {
	const soon, never = 100 * time.Millisecond, time.Hour
	for name, c := range map[string]struct {
		readyAfter, startsFor, waits time.Duration
		admitted                     bool
	}{
		"ready":            {0, 0, 0, true},
		"stopped":          {never, 0, 0, false},
		"starting":         {soon, never, soon, true},
		"starting in vain": {never, soon, soon, false},
		"starting slowly":  {never, never, holdLimit, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			u := OpenUsher(nil, Host{Ready: func() bool { return time.Since(began) >= c.readyAfter },
				Starting: func() bool { return time.Since(began) < c.startsFor }})
			defer u.Close()
			if got := u.awaitServer(t.Context()); got != c.admitted || time.Since(began) != c.waits {
				t.Errorf("%s: admitted %v after %v, want %v after %v", name, got, time.Since(began), c.admitted, c.waits)
			}
		})
	}
}
