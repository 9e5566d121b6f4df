package consensus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

func TestPeerNames(t *testing.T) {
	_, inner := raft.NewInmemTransport("10.0.0.3:7600")
	trans := NewTransport(inner, Options{})
	defer trans.Close()
	if got := string(trans.EncodePeer("3", "10.0.0.3:7600")); got != "3@10.0.0.3:7600" {
		t.Errorf("encoded as %q", got)
	}
	for peer, want := range map[string]raft.ServerAddress{"3@10.0.0.3:7600": "10.0.0.3:7600", "3@": "",
		"10.0.0.3:7600": "10.0.0.3:7600",
		"":              "", "x@y": "x@y", "0@y": "0@y", "3@[fe80::1@eth0]:7600": "[fe80::1@eth0]:7600"} {
		if got := trans.DecodePeer([]byte(peer)); got != want {
			t.Errorf("DecodePeer(%q) = %q, want %q", peer, got, want)
		}
	}
	if _, forwarded := raft.Transport(trans).(raft.WithPreVote); !forwarded {
		t.Error("pre-votes are disabled")
	}
	if ParseServerID("7") != 7 || ParseServerID("0") != 0 || ParseServerID("a") != 0 || ServerID(7) != "7" {
		t.Error("server IDs")
	}
}

// For any history, the two changes that are kept show the final state and whether there
// was a change.
func TestChangesAreNeverLost(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	for range 2000 {
		var c changes
		told := []bool{false}
		truth, lostSince := false, false // lostSince: leadership was lost after the last received change
		for range rnd.IntN(30) {
			if rnd.IntN(3) > 0 {
				next := !truth
				if rnd.IntN(20) == 0 {
					next = truth // the same value twice: Raft dropped the change in between
					lostSince = lostSince || truth
				}
				lostSince = lostSince || truth && !next
				truth = next
				c.add(machine.LeadershipChanged{Leading: next})
			} else if len(c.pending) > 0 {
				told = append(told, c.pending[0].Leading)
				c.take()
				lostSince = told[len(told)-1] && !truth
			}
			if len(c.pending) > 2 {
				t.Fatalf("%d changes pending", len(c.pending))
			}
			if lostSince && told[len(told)-1] && !slices.ContainsFunc(c.pending,
				func(l machine.LeadershipChanged) bool { return !l.Leading }) {
				t.Fatalf("the loss of leadership will not be reported: %v, pending %v", told, c.pending)
			}
		}
		for len(c.pending) > 0 {
			told = append(told, c.pending[0].Leading)
			c.take()
		}
		if told[len(told)-1] != truth {
			t.Fatalf("the last reported value is %v, want %v", told, truth)
		}
		for i := range told[1:] {
			if told[i] == told[i+1] {
				t.Fatalf("the same value was reported twice: %v", told)
			}
		}
	}
}

// Raft's notifications never block, even if nobody listens.
func TestNotifyNeverBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(idle())
		c.tasks.Go(func() {
			c.relay(func(leading bool) machine.LeadershipChanged { return machine.LeadershipChanged{Leading: leading} })
		})
		for i := range 10 * notifyBuffer {
			c.notify <- i%2 == 0
		}
		c.notify <- true
		synctest.Wait()
		if got := <-c.Leadership(); !got.Leading {
			t.Error("the first change is not a gain of leadership")
		}
		c.notify <- false
		c.notify <- true
		synctest.Wait()
		if a, b := <-c.Leadership(), <-c.Leadership(); a.Leading || !b.Leading {
			t.Errorf("lost and regained leadership is reported as %v, %v", a, b)
		}
		c.Close()
		c.Close()
		if _, open := <-c.Leadership(); open {
			t.Error("a change was reported after Close")
		}
	})
}

// idle returns a transport without peers.
func idle() *Transport {
	_, inner := raft.NewInmemTransport("")
	return NewTransport(inner, Options{})
}

// A Consensus that was never started can be closed.
func TestCloseWithoutStart(t *testing.T) {
	c := New(idle())
	for range 2 {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	}
}

// The stored term rises to an epoch that is known from elsewhere, and never decreases. An
// epoch that is too far ahead is ignored. The vote does not change.
func TestRaiseTerm(t *testing.T) {
	for _, c := range []struct{ stored, epoch, want uint64 }{
		{7, 0, 7}, {7, 6, 7}, {7, 7, 7}, {7, 8, 8}, {7, 7 + maxTermRaise, 7 + maxTermRaise},
		{7, 8 + maxTermRaise, 7}, {7, 1<<64 - 1, 7}, {0, 5, 5},
	} {
		store := raft.NewInmemStore()
		vote := []byte("LastVoteTerm")
		if err := errors.Join(store.SetUint64(keyCurrentTerm, c.stored), store.SetUint64(vote, c.stored),
			raiseTerm(store, c.epoch)); err != nil {
			t.Fatal(err)
		}
		term, _ := store.GetUint64(keyCurrentTerm)
		if voted, _ := store.GetUint64(vote); term != c.want || voted != c.stored {
			t.Errorf("term %d and epoch %d: now term %d, vote in %d; want term %d", c.stored, c.epoch, term, voted, c.want)
		}
	}
}

// termKeeper is a log store that calls KeepTerms, as ProposeIf requires.
type termKeeper struct {
	raft.LogStore
	takes *atomic.Int64 // how long a write takes, ns
	full  *atomic.Bool  // writes fail
}

// IsMonotonic implements raft.MonotonicLogStore, as the stores of this project do: after a received
// snapshot Raft deletes the whole log.
func (termKeeper) IsMonotonic() bool { return true }

func (k termKeeper) StoreLog(l *raft.Log) error { return k.StoreLogs([]*raft.Log{l}) }

func (k termKeeper) StoreLogs(logs []*raft.Log) error {
	if err := KeepTerms(logs...); err != nil {
		return err
	}
	if k.full.Load() {
		return syscall.ENOSPC
	}
	time.Sleep(time.Duration(k.takes.Load()))
	return k.LogStore.StoreLogs(logs)
}

// member is one node of a cluster of bare Rafts.
type member struct {
	inner *raft.InmemTransport
	valve *valve
	guard *fencing.Guard
	stuck atomic.Pointer[time.Time]
	trans *Transport
	raft  *raft.Raft
	cons  *Consensus
	fsm   *fsm.FSM
	snaps string // directory of the snapshots

	slowest   atomic.Int64 // see Options.WriteTime, ns
	storing   atomic.Int64 // how long the store takes for a write, ns
	restoring atomic.Int64 // how long the FSM takes to read a snapshot, ns
	full      atomic.Bool  // the store has no room for entries
}

// slowFSM is the FSM of a member.
type slowFSM struct {
	*fsm.FSM
	m *member
}

func (f slowFSM) Restore(from io.ReadCloser) error {
	time.Sleep(time.Duration(f.m.restoring.Load()))
	return f.FSM.Restore(from)
}

func (f slowFSM) PrepareRestore(from io.Reader) (func() error, error) {
	time.Sleep(time.Duration(f.m.restoring.Load()))
	return f.FSM.PrepareRestore(from)
}

// inCluster runs f with n Rafts, the first of which leads.
func inCluster(t *testing.T, n int, f func(t *testing.T, all []*member)) {
	t.Helper()
	inClusterOf(t, n, false, f)
}

// inClusterOf is inCluster, optionally without pipelines. Then all AppendEntries of a node
// go through its valve.
func inClusterOf(t *testing.T, n int, unpiped bool, f func(t *testing.T, all []*member)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var all []*member
		var conf raft.Configuration
		for i := range n {
			addr, inner := raft.NewInmemTransport(raft.ServerAddress(fmt.Sprintf("raft-%d", i+1)))
			m := &member{inner: inner, valve: &valve{InmemTransport: inner, unpiped: unpiped}, fsm: fsm.New(nil),
				snaps: t.TempDir()}
			began := time.Now()
			clock := func() time.Duration { return time.Since(began) }
			m.guard = fencing.NewGuard(clock)
			m.trans = NewTransport(m.valve, Options{Local: protocol.NodeID(i + 1), Clock: clock, Guard: m.guard,
				WriteInFlight: m.writeInFlight, Applied: m.fsm.Applied,
				WriteTime: func() time.Duration { return time.Duration(m.slowest.Load()) }})
			m.cons = New(m.trans)
			all = append(all, m)
			conf.Servers = append(conf.Servers, raft.Server{ID: ServerID(protocol.NodeID(i + 1)), Address: addr})
		}
		for i, m := range all {
			for j, o := range all {
				if i != j {
					m.inner.Connect(conf.Servers[j].Address, o.inner)
				}
			}
			config := raft.DefaultConfig()
			config.LocalID, config.LogLevel = conf.Servers[i].ID, "OFF"
			config.HeartbeatTimeout, config.ElectionTimeout = 200*time.Millisecond, 200*time.Millisecond
			config.LeaderLeaseTimeout, config.CommitTimeout = 100*time.Millisecond, 10*time.Millisecond
			store := raft.NewInmemStore()
			snapshots, err := raft.NewFileSnapshotStoreWithLogger(m.snaps, 1, hclog.NewNullLogger())
			if err != nil {
				t.Fatal(err)
			}
			stores := Stores{Log: termKeeper{store, &m.storing, &m.full}, Stable: store, Snapshots: snapshots}
			if err := m.cons.Start(config, conf, slowFSM{m.fsm, m}, stores); err != nil {
				t.Fatal(err)
			}
			m.raft = m.cons.Raft()
		}
		defer func() {
			for _, m := range all {
				m.inner.DisconnectAll()
				if err := m.cons.Close(); err != nil {
					t.Error(err)
				}
			}
			time.Sleep(10 * time.Second)
		}()
		for i := 0; ; i++ {
			if i > 10000 {
				t.Fatal("no leader")
			}
			time.Sleep(time.Millisecond)
			if at := slices.IndexFunc(all, func(m *member) bool { return m.raft.State() == raft.Leader }); at >= 0 {
				all[0], all[at] = all[at], all[0]
				break
			}
		}
		f(t, all)
	})
}

func bounded(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func TestConsensus(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, follower := all[0], all[1]
		if change := <-leader.cons.Leadership(); !change.Leading {
			t.Error("the gain of leadership was not reported")
		}
		epoch, err := leader.cons.CommitNoop(bounded(t, time.Second))
		if err != nil || uint64(epoch) != leader.raft.CurrentTerm() {
			t.Fatalf("epoch %d, %v", epoch, err)
		}
		if got := leader.cons.Voters(); !slices.Equal(got, []protocol.NodeID{1, 2, 3}) {
			t.Errorf("voters %v", got)
		}
		if err := leader.cons.CommitFork(bounded(t, time.Second), protocol.Fork{Epoch: epoch, NodeID: 1}); err != nil {
			t.Error(err)
		}
		other := protocol.Fork{Epoch: epoch + 1, NodeID: 1}
		if err := leader.cons.CommitFork(bounded(t, time.Second), other); !errors.Is(err, fsm.ErrRefused) {
			t.Errorf("a fork of another term: %v", err)
		}
		write, err := command.Encode(command.UpdateConfig{Key: "k", Value: "v"})
		if err != nil {
			t.Fatal(err)
		}
		response, index, err := leader.cons.Propose(bounded(t, time.Second), write)
		if result, is := response.(fsm.Result); err != nil || !is || !result.Changed || result.Index != index {
			t.Errorf("proposed: %+v at %d, %v", response, index, err)
		}
		if read, err := leader.cons.ReadIndex(bounded(t, time.Second)); err != nil || read < index {
			t.Errorf("read index %d after a write at %d, %v", read, index, err)
		}
		leaderID := ParseServerID(raft.ServerID(leaderOf(leader)))
		var notLeader *failover.NotLeaderError
		if _, _, err := follower.cons.Propose(bounded(t, time.Second), write); !errors.As(err, &notLeader) ||
			notLeader.Leader != leaderID {
			t.Errorf("proposed on a follower: %v", err)
		}
		if _, err := follower.cons.ReadIndex(bounded(t, time.Second)); !errors.Is(err, failover.ErrNotLeader) {
			t.Errorf("read index on a follower: %v", err)
		}
		if err := follower.cons.NewTerm(bounded(t, time.Second)); !errors.Is(err, failover.ErrNotLeader) {
			t.Errorf("a new term on a follower: %v", err)
		}
		if follower.cons.LastContact().IsZero() || time.Since(leader.cons.LastContact()) > 200*time.Millisecond {
			t.Error("last contact")
		}
	})
}

func leaderOf(m *member) string { _, id := m.raft.LeaderWithID(); return string(id) }

// The outcome of an entry is unknown to a leader without a quorum.
func TestProposeWithoutQuorum(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		for _, m := range all {
			m.inner.DisconnectAll()
		}
		began := time.Now()
		noop, _ := command.Encode(command.Noop{})
		_, _, err := all[0].cons.Propose(bounded(t, 50*time.Millisecond), noop)
		if !errors.Is(err, failover.ErrOutcomeUnknown) ||
			!errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("at the deadline: %v", err)
		}
		if time.Since(began) > 60*time.Millisecond {
			t.Errorf("took %v", time.Since(began))
		}
		if _, err := all[0].cons.ReadIndex(bounded(t, time.Second)); err == nil {
			t.Error("read index without a quorum")
		}
		if _, _, err := all[0].cons.Propose(bounded(t, time.Second), noop); !errors.Is(err, failover.ErrNotLeader) &&
			!errors.Is(err, failover.ErrOutcomeUnknown) {
			t.Errorf("while it steps down: %v", err)
		}
		time.Sleep(time.Second)
		if _, _, err := all[0].cons.Propose(bounded(t, time.Second), noop); !errors.Is(err, failover.ErrNotLeader) {
			t.Errorf("after it stepped down: %v", err)
		}
		expired, cancel := context.WithTimeout(t.Context(), 0)
		defer cancel()
		if _, _, err := all[0].cons.Propose(expired, noop); !errors.Is(err, failover.ErrNoQuorum) {
			t.Errorf("without time: %v", err)
		}
	})
}

func TestTransfer(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		to := all[2].cons
		id := ParseServerID(raft.ServerID(all[2].inner.LocalAddr()[len("raft-"):]))
		if err := all[0].cons.Transfer(bounded(t, time.Second), 9); err == nil {
			t.Error("transferred to a node outside the cluster")
		}
		if err := all[0].cons.Transfer(bounded(t, time.Second), id); err != nil {
			t.Fatal(err)
		}
		if all[0].raft.State() == raft.Leader {
			t.Error("leads after a transfer")
		}
		if change := <-to.Leadership(); !change.Leading {
			t.Error("the target did not receive TimeoutNow")
		}
		// The term starts with an entry of Raft itself.
		if _, err := to.ReadIndex(bounded(t, time.Second)); err != nil {
			t.Errorf("read index of a new leader: %v", err)
		}
	})
}

// A new term ends the leadership in the old one. If the node wins again, that is two
// events.
func TestNewTerm(t *testing.T) {
	for _, n := range []int{1, 3} {
		inCluster(t, n, func(t *testing.T, all []*member) {
			leader := all[0]
			if change := <-leader.cons.Leadership(); !change.Leading {
				t.Fatal("the gain of leadership was not reported")
			}
			before, err := leader.cons.CommitNoop(bounded(t, time.Second))
			if err != nil {
				t.Fatal(err)
			}
			if err := leader.cons.NewTerm(bounded(t, time.Second)); err != nil {
				t.Fatal(err)
			}
			if change := <-leader.cons.Leadership(); change.Leading {
				t.Error("the loss of leadership was not reported")
			}
			if change := <-leader.cons.Leadership(); !change.Leading {
				t.Error("not elected again")
			}
			after, err := leader.cons.CommitNoop(bounded(t, time.Second))
			if err != nil || after <= before {
				t.Errorf("epoch %d after %d, %v", after, before, err)
			}
		})
	}
}
