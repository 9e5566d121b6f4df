package consensus

import (
	"errors"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

var errRestraint = errors.New("this node has led repeatedly without a commit, and lets the others stand first")

// restraint pauses the campaigns of a node that wins elections and commits nothing, as one does whose round trips
// exceed its timeout. Each of its terms resets the timers of the others, so with longer timeouts they would never
// stand.
type restraint struct {
	mu     sync.Mutex
	led    bool   // this node was the last leader
	commit uint64 // the commit index when that ended
	pause  time.Duration
	until  time.Time
}

// lost notes the end of this node's leadership.
func (r *restraint) lost(commit uint64, electionTimeout time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.led && commit == r.commit {
		r.pause = min(2*max(r.pause, electionTimeout), pace.Patience)
	} else {
		r.pause = 0
	}
	r.led, r.commit, r.until = true, commit, time.Now().Add(r.pause)
}

// lift is called when another node leads, or this one has other timeouts.
func (r *restraint) lift() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.led, r.until = false, time.Time{}
}

func (r *restraint) check() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Now().Before(r.until) {
		return errRestraint
	}
	return nil
}
