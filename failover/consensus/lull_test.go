package consensus

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/pace"
)

// countingPipeline counts the requests that it sends.
type countingPipeline struct {
	raft.AppendPipeline
	sent *atomic.Int64
}

func (p countingPipeline) AppendEntries(args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.sent.Add(1)
	return p.AppendPipeline.AppendEntries(args, resp)
}

// An idle leader sends little besides heartbeats. That delays no entry, and no lease depends on heartbeats alone.
func TestIdlePipelineIsQuiet(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader := all[0]
		epoch := lead(t, leader)
		<-time.After(time.Second)
		before := leader.valve.piped.Load()
		<-time.After(10 * time.Second)
		if sent := leader.valve.piped.Load() - before; sent > 40 {
			t.Errorf("two idle pipelines have sent %d requests in 10 s", sent)
		}

		began := time.Now()
		if _, err := leader.cons.CommitNoop(bounded(t, time.Second)); err != nil || time.Since(began) > maxGather {
			t.Errorf("a commit after the lull has taken %v: %v", time.Since(began), err)
		}

		<-time.After(time.Second)
		hole := leader.valve.swallow(func(_ raft.ServerID, request any) bool {
			_, is := request.(*raft.AppendEntriesRequest)
			return is
		})
		defer close(hole.over)
		for range 100 {
			if <-time.After(10 * time.Millisecond); leader.guard.Check(epoch) != nil {
				t.Fatal("the lease ends when only the connections for heartbeats hang")
			}
		}
	})
}

// A follower that applies a long log in steps needs every request.
func TestLimitedRequestIsNotSettled(t *testing.T) {
	request := func(commit uint64) raft.RPC {
		return raft.RPC{Command: &raft.AppendEntriesRequest{LeaderCommitIndex: commit}}
	}
	for passed, want := range map[uint64]uint64{16: 0, 100: 100} {
		var l lull
		reply := markSettled(request(100), request(passed),
			raft.RPCResponse{Response: &raft.AppendEntriesResponse{Success: true}}, passed)
		l.note(&raft.AppendEntriesRequest{LeaderCommitIndex: 100}, reply.Response.(*raft.AppendEntriesResponse))
		if got := l.settled.Load(); got != want {
			t.Errorf("after a commit index of %d, the follower counts as settled at %d", passed, got)
		}
	}
}

// When a heartbeat is lost, the held request renews the lease in time, up to a round trip of a quarter of the timeout.
func TestLullEndsBeforeTheLeaseOnASlowLink(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, far := all[0], ServerID(all[1].trans.local)
		lead(t, leader)
		r, timeout := leader.trans.replication, time.Duration(leader.trans.heartbeat.Load())
		for trip := time.Duration(0); trip <= timeout/4; trip += timeout / 100 {
			<-time.After(time.Second + trip)
			<-r.absences.of(far).back
			answer := make(chan struct{})
			leader.valve.held.Store(&answer)
			<-time.After(pace.Next(r.local, timeout/beatsPerTimeout))
			sent := time.Now()
			<-time.After(trip + time.Microsecond)
			lost := make(chan struct{})
			leader.valve.held.Store(&lost)
			back := r.absences.of(far).back
			close(answer)
			<-back

			var l lull
			last := leader.raft.LastIndex()
			l.settled.Store(last)
			l.await(r, far, &raft.AppendEntriesRequest{PrevLogEntry: last, LeaderCommitIndex: last})
			if renewed := time.Since(sent) + trip; renewed > fencing.HeldFor(leaseLength) {
				t.Errorf("at a round trip of %v the lease is renewed after %v", trip, renewed)
			}
			leader.valve.held.Store(nil)
			close(lost)
		}
	})
}

// A Raft that starts has no commit index. If it misses no heartbeat, it still need not wait for the end of a lull.
func TestLullEndsForAFollowerThatHasRestarted(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, follower := all[0], all[1]
		lead(t, leader)
		beat := time.Duration(leader.trans.heartbeat.Load()) / beatsPerTimeout
		for phase := range time.Duration(lullBeats) {
			<-time.After((lullBeats + phase) * beat)
			if err := follower.cons.Restart(patient(follower), MinStallLimit); err != nil {
				t.Fatal(err)
			}
			<-time.After(3 * beat)
			if got, want := follower.cons.Raft().CommitIndex(), leader.raft.CommitIndex(); got != want {
				t.Fatalf("three heartbeats after its restart, a follower has the commit index %d, want %d", got, want)
			}
		}
	})
}
