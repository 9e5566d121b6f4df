package consensus

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// longestSilence returns the oldest that the last message of the leader has been on a follower, over some time.
func longestSilence(follower *member, over time.Duration) (longest time.Duration) {
	for range over / time.Millisecond {
		<-time.After(time.Millisecond)
		longest = max(longest, time.Since(follower.raft.LastContact()))
	}
	return longest
}

// An idle leader sends five heartbeats within a timeout, to all nodes at its tick.
func TestHeartbeatsKeepToTheTick(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, beat := all[0], time.Duration(all[0].trans.heartbeat.Load())/beatsPerTimeout
		lead(t, leader)
		<-time.After(time.Second)
		if silence := longestSilence(all[1], 2*time.Second); silence > beat {
			t.Errorf("the leader was silent for %v, want at most %v", silence, beat)
		}
		<-time.After(pace.Next(leader.trans.local, beat) + time.Microsecond)
		for range 100 {
			before := leader.valve.answers.Load()
			<-time.After(beat - 2*time.Microsecond)
			between := leader.valve.answers.Load() - before
			<-time.After(2 * time.Microsecond)
			if at := leader.valve.answers.Load() - before - between; between != 0 || at < 2 {
				t.Fatalf("%d heartbeats between two ticks, and %d at the second; want 0 and 2", between, at)
			}
		}
	})
}

// The timeouts that a leader has doubled slow down neither its attempts to reach a node, nor its next election.
func TestOnlyALeaderWithAllNodesDoublesItsTimeout(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, configured := all[0], all[1].raft.ReloadableConfig()
		expect := func(when string, factor time.Duration) {
			t.Helper()
			if got := leader.raft.ReloadableConfig().HeartbeatTimeout; got != factor*configured.HeartbeatTimeout {
				t.Errorf("%s the heartbeat timeout is %v, want %d times %v", when, got, factor, configured.HeartbeatTimeout)
			}
		}
		<-time.After(time.Second)
		expect("with all nodes", 2)
		leader.valve.cut.Store(ServerID(all[2].trans.local))
		<-time.After(configured.HeartbeatTimeout / 2)
		expect("while a node is away", 1)
		leader.valve.cut.Store(raft.ServerID(""))
		<-time.After(pace.Patience + time.Second)
		expect("after its return", 2)

		must(t, leader.raft.LeadershipTransfer().Error())
		<-time.After(configured.HeartbeatTimeout / 2)
		if got := leader.raft.ReloadableConfig(); leader.raft.State() != raft.Follower || got != configured {
			t.Errorf("the former leader is a %v with %+v, want a follower with %+v", leader.raft.State(), got, configured)
		}
	})
}

// A transfer in vain costs one election timeout without a primary, whatever Raft's timeouts are meanwhile.
func TestTransferWaitsForTheConfiguredTimeout(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, configured := all[0], all[1].raft.ReloadableConfig().ElectionTimeout
		lead(t, leader)
		for _, write := range []time.Duration{time.Second, 0} { // a slow write counts only while it is recent
			leader.slowest.Store(int64(write))
			<-time.After(time.Second)
		}
		over := make(chan struct{})
		defer close(over)
		leader.valve.handing = func() { <-over }
		began := time.Now()
		if err := leader.cons.Transfer(t.Context(), all[1].trans.local); err == nil || time.Since(began) != configured {
			t.Errorf("got %v after %v, want an error after %v", err, time.Since(began), configured)
		}
	})
}
