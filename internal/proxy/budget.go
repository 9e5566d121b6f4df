package proxy

import (
	"sync"
	"time"
)

// choresPerSecond limits the snapshots and moves of idle sessions that nobody waits for. As many may come at once.
const choresPerSecond = 100

// budget limits the load that the proxy's own statements put on the server, or that refused logins put on the log.
type budget struct {
	mu    sync.Mutex
	spent time.Time // the chores so far are paid for at this time
}

// take reports whether another chore may run now.
func (b *budget) take(now time.Time) bool { return b.takeWithin(now, time.Second) }

// takeSpare is take for a chore that leaves half of the budget to the others.
func (b *budget) takeSpare(now time.Time) bool { return b.takeWithin(now, time.Second/2) }

func (b *budget) takeWithin(now time.Time, credit time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.spent.Before(now) {
		b.spent = now
	}
	if b.spent.Sub(now) >= credit {
		return false
	}
	b.spent = b.spent.Add(time.Second / choresPerSecond)
	return true
}
