package consensus

import (
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

const (
	// beatsPerTimeout is how many heartbeats a leader sends within the heartbeat timeout. So a leader can pause for
	// four fifths of it at any moment, and stay leader.
	beatsPerTimeout = 5
	// staggerParts spreads the followers' patience over a sixteenth of the heartbeat timeout. They get their heartbeats
	// at the same moment, so all of them would otherwise stand at once. The first one ends the delay of the others.
	staggerParts = 16
)

// keepTime sends the heartbeats of a leader on the node's tick, and makes a follower notice in time that they end.
//
// Raft checks for silence at moments that are one to two heartbeat timeouts apart, so it notices a dead
// leader after 1.5 timeouts on average and 3 at worst. The slower of two followers counts,
// because a node that has not noticed refuses its pre-vote. keepTime triggers Raft's
// own check when it is due. A check that comes too early changes nothing.
func (c *Consensus) keepTime() {
	t := c.transport
	timer := time.NewTimer(0)
	defer timer.Stop()
	var done time.Time // the silence that was already checked
	for {
		select {
		case <-timer.C:
		case <-t.hurried:
		case <-c.done:
			return
		}
		r, timeout := c.Raft(), time.Duration(t.heartbeat.Load()) // Restart replaces both
		beat := timeout / beatsPerTimeout
		if t.abstain(r, timeout) {
			timer.Reset(beat)
			continue
		}
		if r.State() == raft.Leader {
			t.beat(r, timeout)
			timer.Reset(pace.Next(t.local, t.beatInterval()))
			continue
		}
		t.retune(r, func(is *raft.ReloadableConfig) {
			if is.HeartbeatTimeout != timeout { // this node has led or abstained
				is.HeartbeatTimeout, is.ElectionTimeout = timeout, time.Duration(t.elections.timeout.Load())
			}
		})
		t.elections.adjustPatience(r)
		t.forgetSilentWinner(r, timeout)
		last := r.LastContact()
		switch left, tick := timeout-time.Since(last), pace.Next(t.local, timeout-beat); {
		case r.State() != raft.Follower || last.IsZero() || last.Equal(done):
			timer.Reset(timeout / 2)
		case left > tick: // the node wakes then anyway
			timer.Reset(tick)
		case left > 0:
			timer.Reset(left + rand.N(timeout/staggerParts+1)) //nolint:gosec // G404: no secret
		default:
			done = last
			t.look(r)
			timer.Reset(timeout / 2)
		}
	}
}

// forgetSilentWinner makes a candidate forget a leader that is silent, as Raft does only for a follower.
//
// A node that was told to stand stays a candidate when another one wins that term, and knows the winner as its leader.
// If the winner dies then, it would refuse all votes for ever.
func (h *host) forgetSilentWinner(r *raft.Raft, timeout time.Duration) {
	term := r.CurrentTerm()
	if _, leader := r.LeaderWithID(); leader != "" && r.State() == raft.Candidate &&
		time.Since(r.LastContact()) > timeout {
		h.followNobody(term)
	}
}

// followNobody passes Raft a heartbeat without a sender, which clears its leader and starts its timeout. Raft ignores
// it after that term.
func (h *host) followNobody(term uint64) {
	h.hand(raft.RPC{RespChan: make(chan raft.RPCResponse, 1),
		Command: &raft.AppendEntriesRequest{RPCHeader: header, Term: term}})
}

// beat makes Raft send a heartbeat to every node now.
//
// By itself Raft sends each one a tenth to a fifth of its timeout after the last, which wakes the process for each
// node. With twice the timeout it sends one only if a beat is late. The timeout also limits the pause after a failed
// heartbeat, so it is not doubled while a node is away.
func (t *Transport) beat(leader *raft.Raft, timeout time.Duration) {
	if last := t.replication.absences.lastMiss.Load(); last == nil || time.Since(*last) > pace.Patience {
		timeout *= 2
	}
	t.retune(leader, func(is *raft.ReloadableConfig) {
		is.HeartbeatTimeout, is.ElectionTimeout = timeout, max(timeout, t.elections.patience())
	})
	t.look(leader)
}

// look makes a follower compare its leader's silence with the heartbeat timeout now, and a leader send heartbeats.
// Raft does so when that timeout is shortened, so look lengthens it by a nanosecond first.
func (h *host) look(r *raft.Raft) {
	h.retune(r, func(is *raft.ReloadableConfig) { is.HeartbeatTimeout++; is.ElectionTimeout++ })
	h.retune(r, func(is *raft.ReloadableConfig) { is.HeartbeatTimeout--; is.ElectionTimeout-- })
}

// retune changes a part of Raft's configuration. The election timeout must not become shorter than the heartbeat
// timeout: Raft ignores such a change.
func (h *host) retune(r *raft.Raft, change func(*raft.ReloadableConfig)) {
	h.tuning.Lock()
	defer h.tuning.Unlock()
	is := r.ReloadableConfig()
	change(&is)
	_ = r.ReloadConfig(is)
}
