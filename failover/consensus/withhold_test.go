package consensus

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// link connects a node with others in both directions, or cuts it off from them.
func link(m *member, connected bool, others ...*member) {
	for _, o := range others {
		if m.inner.Disconnect(o.inner.LocalAddr()); connected {
			m.inner.Connect(o.inner.LocalAddr(), o.inner)
		}
		if o.inner.Disconnect(m.inner.LocalAddr()); connected {
			o.inner.Connect(m.inner.LocalAddr(), m.inner)
		}
	}
}

// leaderAmong returns the first of the nodes that leads within ten seconds of virtual time, nil if none does.
func leaderAmong(nodes ...*member) *member {
	for end := time.Now().Add(10 * time.Second); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if at := slices.IndexFunc(nodes, func(m *member) bool { return m.raft.State() == raft.Leader }); at >= 0 {
			return nodes[at]
		}
	}
	return nil
}

// The leader is lost while it reaches only the node that it removes. The three others are a majority with and without
// that change.
func TestLeaderIsLostDuringARemoval(t *testing.T) {
	for _, unpiped := range []bool{false, true} {
		for name, change := range map[string]func(*raft.Raft, raft.ServerID, uint64, time.Duration) raft.IndexFuture{
			"remove": (*raft.Raft).RemoveServer, "demote": (*raft.Raft).DemoteVoter} {
			t.Run(fmt.Sprintf("%s, unpiped %v", name, unpiped), func(t *testing.T) {
				inClusterOf(t, 4, unpiped, func(t *testing.T, all []*member) {
					leader, leaving := all[0], all[1]
					time.Sleep(time.Second) // all have the leader's first entry
					link(leader, false, all[2:]...)
					if change(leader.raft, ServerID(leaving.trans.local), 0, time.Second).Error() == nil {
						t.Fatal("the change is committed without a quorum")
					}
					link(leader, false, leaving)
					if leaderAmong(all[1:]...) == nil {
						t.Errorf("three of four voters elect nobody; the leaving node has the voters %v", votersOf(leaving.raft))
					}
				})
			})
		}
	}
}

// Node A has a vote, and node B has none. Raft may send a new configuration before it uses it.
func TestWhichEntriesAreWithheld(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, a, b := all[0], ServerID(all[1].trans.local), ServerID(all[2].trans.local)
		if !resolves(leader.raft.DemoteVoter(b, 0, time.Second)) {
			t.Fatal("the change is not committed")
		}
		term := leader.raft.CurrentTerm()
		onlyB := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: b}}})
		for _, c := range []struct {
			what     string
			entry    raft.Log
			withheld raft.ServerID
		}{
			{"a command", raft.Log{Type: raft.LogCommand, Term: term}, ""},
			{"the first entry of a term", raft.Log{Type: raft.LogNoop, Term: term}, b},
			{"a new configuration", raft.Log{Type: raft.LogConfiguration, Term: term, Data: onlyB}, a},
			{"a configuration of an earlier term", raft.Log{Type: raft.LogConfiguration, Term: term - 1, Data: onlyB}, b},
		} {
			for _, id := range []raft.ServerID{a, b} {
				c.entry.Index = leader.raft.CommitIndex() + 1
				request := &raft.AppendEntriesRequest{Term: term, Entries: []*raft.Log{&c.entry}}
				sent := make(chan error, 1)
				go func() { sent <- leader.trans.replication.withhold(id, request) }()
				if synctest.Wait(); (len(sent) == 0) != (id == c.withheld) {
					t.Errorf("%s for node %s: withheld is %v", c.what, id, len(sent) == 0)
				}
				if !resolves(leader.raft.Barrier(time.Second)) || <-sent != nil {
					t.Errorf("%s for node %s is not sent after its commit", c.what, id)
				}
			}
		}
	})
}

// resolves reports whether a change succeeds within a second of virtual time.
func resolves(change raft.Future) bool {
	result := make(chan error, 1)
	go func() { result <- change.Error() }()
	select {
	case err := <-result:
		return err == nil
	case <-time.After(time.Second):
		return false
	}
}

// A node that has missed its removal still stands for election. It raises no term, and does not win, not even when
// the leader is gone.
func TestRemovedNodeNeitherDisturbsNorWins(t *testing.T) {
	inCluster(t, 4, func(t *testing.T, all []*member) {
		leader, removed, rest := all[0], all[1], all[2:]
		time.Sleep(time.Second)
		link(removed, false, leader, rest[0], rest[1])
		if !resolves(leader.raft.RemoveServer(ServerID(removed.trans.local), 0, time.Second)) {
			t.Fatal("the removal is not committed")
		}
		term := leader.raft.CurrentTerm()
		link(removed, true, rest...)
		if leaderAmong(removed, rest[0], rest[1]) != nil || leader.raft.CurrentTerm() != term {
			t.Fatalf("the term has risen from %d to %d", term, leader.raft.CurrentTerm())
		}
		link(leader, false, rest...)
		if next := leaderAmong(removed, rest[0], rest[1]); next == nil || next == removed {
			t.Errorf("a remaining voter must lead; the removed node is %v", removed.raft.State())
		}
	})
}
