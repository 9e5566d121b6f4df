package consensus

import (
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"
)

// staggerParts spreads the followers' patience over a twentieth of the heartbeat timeout.
// Otherwise all of them would stand at the same moment and split the vote.
const staggerParts = 20

// detectSilence makes a follower notice in time that its leader is silent.
//
// Raft checks at moments that are one to two heartbeat timeouts apart, so it notices a dead
// leader after 1.5 timeouts on average and 3 at worst. The slower of two followers counts,
// because a node that has not noticed refuses its pre-vote. detectSilence triggers Raft's
// own check when it is due. A check that comes too early changes nothing.
func (c *Consensus) detectSilence() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	var done time.Time // the silence that was already checked
	for {
		select {
		case <-timer.C:
		case <-c.done:
			return
		}
		r := c.Raft() // Restart replaces it
		c.transport.elections.adjustPatience(r)
		timeout := r.ReloadableConfig().HeartbeatTimeout
		last := r.LastContact()
		patience := timeout + time.Duration(rand.Int64N(int64(timeout/staggerParts)+1))
		switch silence := time.Since(last); {
		case r.State() != raft.Follower || last.IsZero() || last.Equal(done):
			timer.Reset(timeout / 2)
		case silence < timeout:
			timer.Reset(patience - silence)
		default:
			done = last
			look(r)
			timer.Reset(timeout / 2)
		}
	}
}

// look makes Raft's main loop compare the leader's silence with the heartbeat timeout now.
// Raft does so when that timeout is shortened, so look lengthens it by a nanosecond first.
func look(r *raft.Raft) {
	is := r.ReloadableConfig()
	longer := is
	longer.HeartbeatTimeout++
	longer.ElectionTimeout++ // must not be shorter than HeartbeatTimeout
	if r.ReloadConfig(longer) == nil {
		_ = r.ReloadConfig(is) // cannot fail: this was the configuration before
	}
}
