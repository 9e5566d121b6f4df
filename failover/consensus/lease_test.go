package consensus

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/protocol"
)

// valve is a transport that can hold back AppendEntries. While it is closed, nothing is
// sent; while it is held, answers wait.
type valve struct {
	*raft.InmemTransport
	closed    atomic.Bool
	held      atomic.Pointer[chan struct{}]
	answers   atomic.Int64 // let through
	hole      atomic.Pointer[blackHole]
	unpiped   bool
	fastPaths atomic.Int64
	piped     atomic.Int64 // requests in pipelines
	cut       atomic.Value // the raft.ServerID that receives no more entries
	handing   func()       // called before leadership is offered; set before it is
}

func (v *valve) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	if v.closed.Load() || v.cut.Load() == id || v.swallows(id, args) {
		return errors.New("closed")
	}
	if err := v.InmemTransport.AppendEntries(id, target, args, resp); err != nil {
		return err
	}
	if held := v.held.Load(); held != nil {
		<-*held
	}
	v.answers.Add(1)
	return nil
}

func (v *valve) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	if v.swallows(id, target) || v.unpiped {
		return nil, raft.ErrPipelineReplicationNotSupported
	}
	p, err := v.InmemTransport.AppendEntriesPipeline(id, target)
	return countingPipeline{p, &v.piped}, err
}

func (v *valve) TimeoutNow(id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest,
	resp *raft.TimeoutNowResponse) error {
	if v.handing != nil {
		v.handing()
	}
	return v.InmemTransport.TimeoutNow(id, target, args, resp)
}

func (v *valve) SetHeartbeatHandler(func(raft.RPC)) { v.fastPaths.Add(1) }

func (m *member) writeInFlight() time.Time {
	if since := m.stuck.Load(); since != nil {
		return *since
	}
	return time.Time{}
}

// leaseLength is the length of the lease of a leader in these tests.
var leaseLength = fencing.LeaseFor(200 * time.Millisecond)

// lead commits an entry on the leader and opens its guard.
func lead(t *testing.T, m *member) protocol.Epoch {
	t.Helper()
	epoch, err := m.cons.CommitNoop(bounded(t, time.Second))
	if err != nil {
		t.Fatal(err)
	}
	if err := m.guard.Open(epoch); err != nil {
		t.Fatal(err)
	}
	m.trans.Renew(epoch, leaseLength)
	return epoch
}

// An idle leader keeps its lease with heartbeats and pipelined messages. A single node
// needs neither. The lease of a leader that is cut off expires in time.
func TestLeaseOfALeader(t *testing.T) {
	for _, n := range []int{1, 3, 5} {
		inCluster(t, n, func(t *testing.T, all []*member) {
			leader := all[0]
			epoch := lead(t, leader)
			for range 1000 {
				if err := leader.guard.Check(epoch); err != nil {
					t.Fatalf("%d nodes: %v", n, err)
				}
				time.Sleep(time.Millisecond)
			}
			if n == 1 {
				return
			}
			leader.inner.DisconnectAll()
			time.Sleep(fencing.HeldFor(leaseLength))
			if err := leader.guard.Check(epoch); !errors.Is(err, fencing.ErrLeaseExpired) {
				t.Errorf("%d nodes, cut off: %v", n, err)
			}
		})
	}
}

// Pipelined messages renew the lease, too: here no heartbeat is sent.
func TestLeaseByPipelinesAlone(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader := all[0]
		epoch := lead(t, leader)
		time.Sleep(100 * time.Millisecond) // pipelines are open
		leader.valve.closed.Store(true)
		for range 1000 {
			if err := leader.guard.Check(epoch); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
	})
}

// Late answers do not extend the lease: the time of the request counts (I4).
func TestStampIsTheTimeOfSending(t *testing.T) {
	inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
		leader := all[0]
		time.Sleep(50 * time.Millisecond)
		epoch := lead(t, leader)
		held := make(chan struct{})
		leader.valve.held.Store(&held)
		time.Sleep(2 * leaseLength)
		before := leader.valve.answers.Load()
		close(held)
		synctest.Wait()
		if leader.valve.answers.Load() == before {
			t.Fatal("no answer was held")
		}
		if err := leader.guard.Check(epoch); err == nil {
			t.Error("answers to old requests have renewed the lease")
		}
	})
}

// A leader that is stopped in the middle of a round of heartbeats finds the answers in its
// sockets when it resumes. VerifyLeader of Raft accepts them as proof; a read must not.
func TestReadIndexOfALeaderThatWasPaused(t *testing.T) {
	inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
		leader := all[0]
		lead(t, leader)
		if _, err := leader.cons.ReadIndex(bounded(t, time.Second)); err != nil {
			t.Fatal(err)
		}
		held := make(chan struct{})
		leader.valve.held.Store(&held)
		time.Sleep(60 * time.Millisecond) // heartbeats have been answered, but Raft has not received the answers
		leader.valve.closed.Store(true)   // from now on another node may take over
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Millisecond)
		defer cancel()
		verified := leader.raft.VerifyLeader()
		read := make(chan error)
		go func() {
			_, err := leader.cons.ReadIndex(ctx)
			read <- err
		}()
		synctest.Wait()
		close(held)
		if err := verified.Error(); err != nil {
			t.Fatalf("VerifyLeader rejects old answers now, so this test is outdated: %v", err)
		}
		if err := <-read; !errors.Is(err, failover.ErrNoQuorum) {
			t.Errorf("the read got %v", err)
		}
	})
}

// received returns a transport whose incoming messages are handled only by the test.
func received(t *testing.T, floor protocol.Epoch) (*Transport, *raft.InmemTransport, raft.ServerAddress) {
	addr, inner := raft.NewInmemTransport("")
	_, peer := raft.NewInmemTransport("")
	peer.Connect(addr, inner)
	trans := NewTransport(inner, Options{Local: 1})
	trans.Bar(floor)
	trans.serve(new(raft.Raft)) // a Raft that knows no voters and processes no messages: the test answers them
	t.Cleanup(func() {
		if err := trans.Close(); err != nil {
			t.Error(err)
		}
	})
	return trans, peer, addr
}

// In any order of a promise and an AppendEntries of an older epoch, either the answer to
// the ballot includes that support, or the AppendEntries does not succeed (I5).
func TestNoHelpAfterThePromise(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		trans, peer, addr := received(t, 3)
		send := func(term uint64) chan error {
			answer := make(chan error, 1)
			go func() {
				var resp raft.AppendEntriesResponse
				err := peer.AppendEntries("1", addr, &raft.AppendEntriesRequest{Term: term}, &resp)
				if err == nil && !resp.Success {
					err = errors.New("no success")
				}
				answer <- err
			}()
			return answer
		}
		succeed := func(rpc raft.RPC, success bool) {
			rpc.Respond(&raft.AppendEntriesResponse{Term: rpc.Command.(*raft.AppendEntriesRequest).Term, Success: success}, nil)
		}
		if err := <-send(2); err == nil {
			t.Error("supported an epoch below the floor")
		}
		time.Sleep(time.Second)
		answer := send(5)
		succeed(<-trans.Consumer(), true)
		if err := <-answer; err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if age, of := trans.Age(6); age != time.Second || of != 5 {
			t.Errorf("age %v of epoch %d", age, of)
		}
		answer = send(5)
		succeed(<-trans.Consumer(), false)
		if err := <-answer; err == nil {
			t.Fatal("turned a failure into a success")
		}
		if age, _ := trans.Age(6); age != time.Second {
			t.Errorf("age %v: a failure does not count as support", age)
		}
		answer = send(5)
		inRaft := <-trans.Consumer()
		trans.Bar(6) // Raft is processing the message
		if age, _ := trans.Age(6); age != time.Second {
			t.Errorf("age %v", age)
		}
		succeed(inRaft, true)
		if err := <-answer; err == nil {
			t.Error("supported epoch 5 after the promise to 6")
		}
		if err := <-send(5); err == nil {
			t.Error("supported epoch 5 after the promise to 6")
		}
		var snapshot raft.InstallSnapshotResponse
		if err := peer.InstallSnapshot("1", addr, &raft.InstallSnapshotRequest{Term: 5}, &snapshot,
			strings.NewReader("")); err == nil {
			t.Error("took a snapshot of epoch 5 after the promise to 6")
		}
		answer = send(6)
		succeed(<-trans.Consumer(), true)
		if err := <-answer; err != nil {
			t.Errorf("does not support the epoch that it is promised to: %v", err)
		}
		if age, of := trans.Age(6); age != time.Second || of != 5 {
			t.Errorf("age %v of epoch %d: the candidate's own messages do not count", age, of)
		}
		trans.Bar(4)
		if err := trans.barredFor(5); err == nil {
			t.Error("a late promise to an older epoch has removed the newer one")
		}
	})
}

// TimeoutNow makes its receiver stand at once, and so deposes a healthy leader.
func TestTimeoutNowFromAnyPeer(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, follower, other := all[0], all[1], all[2]
		lead(t, leader)
		time.Sleep(50 * time.Millisecond)
		term := leader.raft.CurrentTerm()
		timeoutNow := func(from *member) error {
			id := raft.ServerID(ServerID(from.trans.local))
			return from.inner.TimeoutNow("", follower.inner.LocalAddr(), &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{
				ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id)}}, &raft.TimeoutNowResponse{})
		}
		if err := timeoutNow(other); err == nil {
			t.Error("a follower took TimeoutNow from a follower")
		}
		time.Sleep(time.Second)
		if leader.raft.State() != raft.Leader || leader.raft.CurrentTerm() != term {
			t.Error("a healthy leader was deposed")
		}
		if err := timeoutNow(leader); err != nil {
			t.Errorf("from the leader: %v", err)
		}
	})
}

// hashicorp/raft issue 695: heartbeats outside the main loop can confirm a term after a
// vote for the next one.
func TestIssue695NoHeartbeatFastPath(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		for _, m := range all {
			if m.valve.fastPaths.Load() > 0 {
				t.Error("Raft has given its heartbeat handler to the transport")
			}
		}
	})
}

// hashicorp/raft issues 503, 612, 614: a leader with a hung disk sends heartbeats
// forever, so no other node is elected.
func TestIssue503LeaderWithHungDisk(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader := all[0]
		lead(t, leader)
		since := time.Now()
		leader.stuck.Store(&since)
		time.Sleep(MinStallLimit)
		if leader.raft.State() != raft.Leader {
			t.Fatal("stepped down before the limit")
		}
		time.Sleep(time.Second)
		if all[1].raft.State() != raft.Leader && all[2].raft.State() != raft.Leader {
			t.Error("nobody else was elected")
		}
		if err := leader.trans.Stalled(); !errors.Is(err, failover.ErrStalled) {
			t.Error(err)
		}
		for _, send := range []func() error{
			func() error { return leader.trans.RequestVote("", "", new(raft.RequestVoteRequest), nil) },
			func() error { return leader.trans.RequestPreVote("", "", new(raft.RequestPreVoteRequest), nil) },
			func() error { return leader.trans.AppendEntries("", "", &raft.AppendEntriesRequest{}, nil) },
		} {
			if err := send(); !errors.Is(err, failover.ErrStalled) {
				t.Errorf("sent while the disk hangs: %v", err)
			}
		}
		leader.stuck.Store(nil)
		if err := leader.trans.Stalled(); err != nil {
			t.Error(err)
		}
	})
}

// During a change of the configuration, both the old and the new one count.
func TestLeaseDuringAConfigurationChange(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader := all[0]
		lead(t, leader)
		voters := func() [][]protocol.NodeID {
			leader.trans.mu.Lock()
			defer leader.trans.mu.Unlock()
			return leader.trans.voters()
		}
		if got := voters(); len(got) != 1 || len(got[0]) != 3 {
			t.Errorf("configurations %v", got)
		}
		leader.raft.AddNonvoter("5", "raft-5", 0, 0)
		time.Sleep(20 * time.Millisecond)
		if got := voters(); len(got) != 1 || len(got[0]) != 3 {
			t.Errorf("with a non-voter: %v", got)
		}
		leader.valve.closed.Store(true)
		leader.inner.DisconnectAll()
		leader.raft.AddVoter("4", "raft-4", 0, 0)
		time.Sleep(20 * time.Millisecond)
		if got := voters(); len(got) != 2 || len(got[0]) != 3 || len(got[1]) != 4 {
			t.Errorf("while a voter is being added: %v", got)
		}
	})
}

// A dead leader is noticed after little more than one heartbeat timeout, instead of up to
// three.
func TestLeaderLossIsNoticedInTime(t *testing.T) {
	const runs = 15
	var took []time.Duration
	for range runs {
		inCluster(t, 3, func(t *testing.T, all []*member) {
			time.Sleep(500 * time.Millisecond)
			all[0].inner.DisconnectAll()
			for _, m := range all[1:] {
				m.inner.Disconnect(all[0].inner.LocalAddr())
			}
			died := time.Now()
			for all[1].raft.State() != raft.Leader && all[2].raft.State() != raft.Leader {
				time.Sleep(time.Millisecond)
			}
			took = append(took, time.Since(died))
		})
	}
	slices.Sort(took)
	t.Logf("with a heartbeat timeout of 200 ms: %v", took)
	if median := took[runs/2]; median > 250*time.Millisecond {
		t.Errorf("median %v", median)
	}
}

// A follower that was away counts for commits as soon as it is back. A leader that
// closes does not wait for one that is away.
//
//test:long
func TestReturnedFollowerCountsAtOnce(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, away, other := all[0], all[1], all[2]
		connect := func(m *member) {
			for _, o := range all {
				if o != m {
					m.inner.Connect(o.inner.LocalAddr(), o.inner)
					o.inner.Connect(m.inner.LocalAddr(), m.inner)
				}
			}
		}
		for _, absence := range []time.Duration{time.Second, 15 * time.Second, time.Minute} {
			away.isolate(all)
			for began := time.Now(); time.Since(began) < absence; time.Sleep(100 * time.Millisecond) {
				leader.write(t, 1)
			}
			connect(away)
			time.Sleep(500 * time.Millisecond)
			other.isolate(all)
			leader.write(t, 1) // within a second
			connect(other)
			time.Sleep(time.Second)
		}
		away.isolate(all)
		leader.write(t, 1)
		time.Sleep(10 * time.Second)
		began := time.Now()
		if err := leader.cons.Close(); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took > 200*time.Millisecond {
			t.Errorf("the leader closes after %v", took)
		}
	})
}

func TestRefusalPassesThroughAnInmemPipeline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		trans, peer, addr := received(t, 3)
		trans.apart.Store(true)
		pipeline, err := peer.AppendEntriesPipeline("1", addr)
		must(t, err)
		defer pipeline.Close()
		answer, err := pipeline.AppendEntries(&raft.AppendEntriesRequest{Term: 3}, new(raft.AppendEntriesResponse))
		must(t, err)
		if err := answer.Error(); !errors.Is(err, errNotJoined) {
			t.Errorf("got %v", err)
		}
	})
}
