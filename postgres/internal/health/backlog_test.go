package health

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

func TestBacklogHasTheAgeOfItsOldestWAL(t *testing.T) {
	var b backlog
	now := time.Unix(0, 0)
	observe := func(own, confirmed protocol.LSN) time.Duration {
		now = now.Add(time.Second)
		return b.observe(now, own, confirmed)
	}
	for _, c := range []struct {
		event          string
		own, confirmed protocol.LSN
		seconds        int
	}{
		{"idle", 10, 10, 0},
		{"a commit", 11, 10, 0},
		{"the next one", 12, 11, 0},
		{"a bulk load", 90, 12, 0},
		{"the replicas advance", 91, 40, 1},
		{"and again", 92, 70, 2},
		{"they have the load, but not what followed", 93, 90, 2},
		{"they have all", 93, 93, 0},
		{"they no longer count", 93, 0, 0},
		{"that lasts", 93, 0, 1},
	} {
		if got := observe(c.own, c.confirmed); got != time.Duration(c.seconds)*time.Second {
			t.Errorf("%s: %v, want %d s", c.event, got, c.seconds)
		}
	}
	for own := protocol.LSN(100); own <= 1000; own++ {
		observe(own, 0)
	}
	if len(b) > maxBacklog || observe(1000, 900) < 100*time.Second || observe(1000, 1000) != 0 {
		t.Errorf("after a long wait it has %d marks", len(b))
	}
}
