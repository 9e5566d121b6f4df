package consensus

import (
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// silenceWindow is how long the longest silence of a leader is remembered at least, and half of
// how long it is remembered at most.
const silenceWindow = 5 * time.Minute

// silences records how long leaders were silent and then continued in the same term. Silences
// that are not much shorter than the heartbeat timeout are failovers that almost happened. The
// zero value is ready to use.
type silences struct {
	epoch           protocol.Epoch
	heard           time.Duration // the last message of the leader of epoch
	began           time.Duration // of the current window
	current, before time.Duration // the longest in the current and in the previous window
	restarted       bool          // Raft was restarted in epoch
}

// heardFrom records a message of the leader of epoch.
func (s *silences) heardFrom(epoch protocol.Epoch, now time.Duration) {
	switch {
	case epoch == s.epoch:
		s.roll(now)
		s.current = max(s.current, now-s.heard)
	case s.restarted: // this leader may be the first to send heartbeats at the new rate
		*s = silences{began: now}
	}
	s.epoch, s.heard = epoch, now
}

// longest returns the longest silence in the last one or two windows.
func (s *silences) longest(now time.Duration) time.Duration {
	s.roll(now)
	return max(s.current, s.before)
}

func (s *silences) roll(now time.Duration) {
	switch passed := now - s.began; {
	case passed >= 2*silenceWindow:
		s.before, s.current, s.began = 0, 0, now
	case passed >= silenceWindow:
		s.before, s.current, s.began = s.current, 0, now
	}
}

// LongestSilence returns for how long a leader has recently been silent without being replaced,
// as seen by this node.
func (c *Consensus) LongestSilence() time.Duration {
	l := c.transport.lease
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.silences.longest(l.clock())
}

// forgetSilences is called when the heartbeat timeout changes.
func (l *lease) forgetSilences() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.silences = silences{epoch: l.silences.epoch, heard: l.clock(), began: l.clock(), restarted: true}
}
