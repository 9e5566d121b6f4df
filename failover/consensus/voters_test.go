package consensus

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/raft"
)

// The voters change only if they are the confirmed ones, and only if no other leader has
// changed them since the check.
func TestChangeVoters(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader := all[0].cons
		lead(t, all[0])
		first, second := ServerID(all[1].trans.local), ServerID(all[2].trans.local)
		demote := func(r *raft.Raft, at uint64, timeout time.Duration) raft.IndexFuture {
			return r.DemoteVoter(second, at, timeout)
		}
		for _, confirmed := range [][]protocol.NodeID{nil, {1, 2}, {1, 2, 3, 4}} {
			err := leader.ChangeVoters(t.Context(), func() []protocol.NodeID { return confirmed }, demote)
			if !errors.Is(err, ErrVotersUnconfirmed) {
				t.Errorf("with %v confirmed: %v", confirmed, err)
			}
		}
		current := func() []protocol.NodeID { return []protocol.NodeID{1, 2, 3} }
		late := func(r *raft.Raft, at uint64, timeout time.Duration) raft.IndexFuture {
			if err := r.DemoteVoter(first, 0, time.Second).Error(); err != nil { // another change takes effect first
				t.Error(err)
			}
			return demote(r, at, timeout)
		}
		if err := leader.ChangeVoters(t.Context(), current, late); err == nil {
			t.Error("changed the voters although they had changed since the check")
		}
		if voters := leader.CommittedVoters(); len(voters) != 2 {
			t.Fatalf("voters %v", voters)
		}
		if err := leader.ChangeVoters(t.Context(), leader.CommittedVoters, demote); err != nil {
			t.Error(err)
		}
		if voters := leader.CommittedVoters(); len(voters) != 1 || voters[0] != all[0].trans.local {
			t.Errorf("voters %v", voters)
		}
	})
}

// A node loses its vote while the leader is handing over to it. It does not stand for
// election, because the others would vote for it: votes depend on term and log only.
func TestNodeWithoutVoteNeverLeads(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, target := all[0], all[1]
		lead(t, leader)
		if err := leader.raft.DemoteVoter(ServerID(target.trans.local), 0, time.Second).Error(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second) // all know it
		term := leader.raft.CurrentTerm()
		handOver := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax,
			ID: []byte(ServerID(leader.trans.local))}}
		if err := leader.inner.TimeoutNow("", target.inner.LocalAddr(), handOver, &raft.TimeoutNowResponse{}); err == nil {
			t.Error("a node without a vote took TimeoutNow")
		}
		if err := target.trans.elections.standNow(t.Context()); err == nil {
			t.Error("a node without a vote stands for election by itself")
		}
		time.Sleep(time.Second)
		if leader.raft.State() != raft.Leader || leader.raft.CurrentTerm() != term {
			t.Errorf("node %v leads in term %d; node %v led in term %d", leaderOf(target), target.raft.CurrentTerm(),
				leader.trans.local, term)
		}
	})
}

// A node without a configuration rejects all messages until it joins.
func TestNodeWithoutStateHasNoVote(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, all []*member) {
		address, inner := raft.NewInmemTransport("raft-3")
		newcomer := New(NewTransport(inner, Options{Local: 3}))
		config, store := raft.DefaultConfig(), raft.NewInmemStore()
		config.LocalID, config.LogLevel = "3", "OFF"
		stores := Stores{Log: store, Stable: store, Snapshots: raft.NewInmemSnapshotStore()}
		if err := newcomer.Start(config, raft.Configuration{}, all[0].fsm, stores); err != nil {
			t.Fatal(err)
		}
		defer newcomer.Close()
		all[1].inner.Connect(address, inner)
		ask := func() (answer raft.RequestVoteResponse, err error) {
			header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("2"), Addr: []byte("raft-2")}
			err = all[1].inner.RequestVote("3", address, &raft.RequestVoteRequest{RPCHeader: header, Term: 99}, &answer)
			return answer, err
		}
		if answer, err := ask(); err == nil || answer.Granted {
			t.Errorf("a node without state answers %+v", answer)
		}
		if term := newcomer.Raft().CurrentTerm(); term != 0 {
			t.Errorf("its term is %d before it joins", term)
		}
		if err := newcomer.Join(raft.Configuration{}); err != nil {
			t.Fatal(err)
		}
		if answer, err := ask(); err != nil || !answer.Granted {
			t.Errorf("after it has joined: %+v, %v", answer, err)
		}
	})
}

// A node that begins a cluster with an old database starts in a term above its epochs.
func TestJoinRaisesTheTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		address, inner := raft.NewInmemTransport("raft-1")
		alone := New(NewTransport(inner, Options{Local: 1}))
		config, store := raft.DefaultConfig(), raft.NewInmemStore()
		config.LocalID, config.LogLevel = "1", "OFF"
		stores := Stores{Log: store, Stable: store, Snapshots: raft.NewInmemSnapshotStore(), Epoch: 40}
		if err := alone.Start(config, raft.Configuration{}, fsm.New(nil), stores); err != nil {
			t.Fatal(err)
		}
		defer alone.Close()
		first := raft.Configuration{Servers: []raft.Server{{ID: "1", Address: address}}}
		if err := alone.Join(first); err != nil {
			t.Fatal(err)
		}
		for alone.Raft().State() != raft.Leader {
			time.Sleep(time.Millisecond)
		}
		if term := alone.Raft().CurrentTerm(); term < 41 || term > 43 {
			t.Errorf("it leads in term %d", term)
		}
	})
}
