package plan

import (
	"testing"
	"time"
)

func TestBacklog(t *testing.T) {
	var b Backlog
	for second, step := range []struct {
		end, consumed uint64
		waited        time.Duration
	}{
		{100, 100, 0},
		{200, 100, 0},
		{300, 200, 0}, // busy, and keeps up
		{400, 250, time.Second},
		{500, 250, 2 * time.Second},
		{500, 350, 2 * time.Second},
		{380, 350, 0}, // the log was truncated
		{380, 380, 0},
	} {
		if got := b.Observe(time.Unix(int64(second), 0), step.end, step.consumed); got != step.waited {
			t.Errorf("second %d: waited %v, want %v", second, got, step.waited)
		}
	}
}
