package consensus

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestDelaysOfHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		var d delays
		for _, c := range []struct {
			what              string
			term              uint64
			after, took, want time.Duration
			answered          bool
		}{
			{"the first answer", 1, 0, 900, 0, true},
			{"a round trip", 1, 30, 20, 20, true},
			{"a pause of the leader", 1, 190, 20, 160, true},
			{"a lost packet", 1, 0, 220, 220, true},
			{"a failure", 1, 30, 100, 0, false},
			{"the return", 1, 30, 100, 0, true},
			{"another term", 2, 200, 100, 0, true},
		} {
			time.Sleep(c.after * ms)
			asked := time.Now()
			time.Sleep(c.took * ms)
			d.note(ServerID(2), c.term, asked, 50*ms, c.answered)
			if got := d.take()[2]; got != c.want*ms {
				t.Errorf("%s is %v late, want %v", c.what, got, c.want*ms)
			}
		}
	})
}
