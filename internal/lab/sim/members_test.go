package sim

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

// withSpare runs f with a cluster of three nodes and a fourth one that belongs to none.
func withSpare(t *testing.T, f func(t *testing.T, s *testCluster, first *process)) {
	t.Helper()
	withClusterOf(t, 4, Options{founders: 3}, func(t *testing.T, s *testCluster) {
		first := s.primaryAfter(0, 10*time.Second)
		s.await("a write", func() bool { return s.write(first, 1) == 1 })
		f(t, s, first)
	})
}

// voters returns the voters that the primary knows. It also writes, because a primary confirms
// its quorum with a write.
func (s *testCluster) voters() []protocol.NodeID {
	p := s.primaryAfter(0, 10*time.Second)
	s.write(p, 1)
	return p.Consensus.Voters()
}

func (s *testCluster) awaitVoters(ids ...protocol.NodeID) {
	s.t.Helper()
	s.await("other voters", func() bool { return slices.Equal(s.voters(), ids) })
}

// refused checks that a change of members is refused with a reason that contains why.
func refused(t *testing.T, err error, why string) {
	t.Helper()
	if !errors.As(err, new(*fsm.RefusedError)) || !strings.Contains(err.Error(), why) {
		t.Errorf("want a refusal that contains %q: %v", why, err)
	}
}

// A new node gets its vote when it has caught up. Then the primary is removed, which hands over
// first. The removed node leaves by itself, cannot come back, and no other node gets its ID.
//
//test:long
func TestAddAndRemoveNode(t *testing.T) {
	withSpare(t, func(t *testing.T, s *testCluster, first *process) {
		time.Sleep(5 * time.Second)
		if why := s.node(4).Waiting(); !strings.Contains(why, "node add") || len(s.voters()) != 3 {
			t.Errorf("before it was added: %q, voters %v", why, s.voters())
		}
		if err := first.Members.Add(t.Context(), 4, core.MemberOptions{}); err != nil {
			t.Fatal(err)
		}
		s.awaitVoters(1, 2, 3, 4)
		if err := first.Members.Add(t.Context(), 4, core.MemberOptions{}); err != nil {
			t.Errorf("added again: %v", err)
		}
		s.settledOn(s.primaryAfter(0, time.Second))

		leaving := s.primaryAfter(0, time.Second)
		done := make(chan error, 1)
		go func() {
			asked := s.node(4)
			err := asked.Members.Remove(t.Context(), leaving.id, core.MemberOptions{})
			if slices.Contains(asked.Consensus.Voters(), leaving.id) {
				err = errors.Join(err, errors.New("it still has a vote"))
			}
			done <- err
		}()
		rest := slices.DeleteFunc([]protocol.NodeID{1, 2, 3, 4}, func(id protocol.NodeID) bool { return id == leaving.id })
		s.awaitVoters(rest...)
		if err := <-done; err != nil {
			t.Errorf("remove the primary: %v", err)
		}
		s.await("the removed node to leave", func() bool { return leaving.Waiting() != "" })
		if err := leaving.Guard.Check(leaving.epoch()); err == nil {
			t.Error("the guard of the removed node is open")
		}
		time.Sleep(time.Second)
		leaving.db.mu.Lock()
		fence := leaving.db.fence
		leaving.db.mu.Unlock()
		if epoch := leaving.Driver.Status().Epoch; fence <= epoch {
			t.Errorf("the database of the removed node is fenced at %d, and may follow the primary of epoch %d", fence, epoch)
		}
		leaving.kill()
		if err := s.start(s.machine(leaving.id)); !errors.Is(err, core.ErrRemoved) {
			t.Errorf("the removed node started again: %v", err)
		}
		s.wipe(leaving.id)
		s.restart(leaving.id)
		now := s.primaryAfter(0, time.Second)
		refused(t, now.Members.Add(t.Context(), leaving.id, core.MemberOptions{AcceptRisk: true}), "node ID 5")
		refused(t, now.Members.Replace(t.Context(), leaving.id, core.MemberOptions{AcceptRisk: true}), "not a member")
		if got := s.voters(); !slices.Equal(got, rest) {
			t.Errorf("the voters are %v, want %v", got, rest)
		}
	})
}

// A change after which no quorum would answer is refused. One after which each voter is needed has
// to be confirmed, unless it adds a node for one that is down.
func TestChangesThatRiskTheQuorum(t *testing.T) {
	withSpare(t, func(t *testing.T, s *testCluster, first *process) {
		others := slices.DeleteFunc([]protocol.NodeID{1, 2, 3}, func(id protocol.NodeID) bool { return id == first.id })
		refused(t, first.Members.Remove(t.Context(), others[0], core.MemberOptions{}), "2 of the 2 voters (nodes ")
		s.crash(others[1])
		refused(t, first.Members.Remove(t.Context(), others[0], core.MemberOptions{AcceptRisk: true}), "lose its quorum")
		refused(t, first.Members.Remove(t.Context(), 9, core.MemberOptions{}), "no node 9")
		if err := first.Members.Add(t.Context(), 4, core.MemberOptions{}); err != nil {
			t.Fatal(err)
		}
		s.awaitVoters(1, 2, 3, 4)
		done := make(chan error, 1)
		go func() {
			done <- s.primaryAfter(0, time.Second).Members.Remove(t.Context(), others[1], core.MemberOptions{})
		}()
		s.await("the dead node to be removed", func() bool { return len(s.voters()) == 3 })
		if err := <-done; err != nil {
			t.Error(err)
		}
		if err := s.start(s.machine(others[1])); !errors.Is(err, core.ErrRemoved) {
			t.Errorf("the removed node started: %v", err)
		}
	})
}

// A voter without data is added to two nodes, and removed again. One node alone cannot use it.
func TestAddAndRemoveWitness(t *testing.T) {
	for founders := 1; founders <= 2; founders++ {
		id := protocol.NodeID(founders + 1)
		withClusterOf(t, founders+1, Options{founders: founders, witness: id}, func(t *testing.T, s *testCluster) {
			first := s.primaryAfter(0, 10*time.Second)
			s.await("a write", func() bool { return s.write(first, 1) == 1 })
			err := first.Members.Add(t.Context(), id, core.MemberOptions{AcceptRisk: true})
			if founders == 1 {
				refused(t, err, "no write could reach a quorum")
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			s.awaitVoters(1, 2, 3)
			done := make(chan error, 1)
			go func() { done <- first.Members.Remove(t.Context(), id, core.MemberOptions{AcceptRisk: true}) }()
			s.awaitVoters(1, 2)
			if err := <-done; err != nil {
				t.Error(err)
			}
			first.FSM.Read(func(state *fsm.State) {
				if rules := state.Rules(); len(rules.Witnesses) > 0 {
					t.Errorf("the removed witness is still listed: %+v", rules)
				}
			})
		})
	}
}

// A replica follows the primary and never votes, until it is added without that option.
//
//test:long
func TestReplicaWithoutVote(t *testing.T) {
	withSpare(t, func(t *testing.T, s *testCluster, first *process) {
		if err := first.Members.Add(t.Context(), 4, core.MemberOptions{Replica: true}); err != nil {
			t.Fatal(err)
		}
		s.settledOn(first)
		time.Sleep(10 * time.Second)
		if voters := s.voters(); len(voters) != 3 || s.node(4).Waiting() != "" {
			t.Errorf("voters %v; node 4 waits: %q", voters, s.node(4).Waiting())
		}
		if err := first.Members.Add(t.Context(), 4, core.MemberOptions{}); err != nil {
			t.Fatal(err)
		}
		s.awaitVoters(1, 2, 3, 4)
	})
}

// Nodes are added and removed among other faults. No write is lost, and there is a primary in time.
//
//test:long
func TestSwapNodes(t *testing.T) {
	swaps := 0
	for seed := range uint64(6) {
		mix := Mix{Nodes: 3 + 2*int(seed%2), Faults: 30, Pace: time.Second, Members: true,
			Only: []string{"swap", "replica", "drain", "isolate", "cut", "crash", "pause"}}
		s := Generate(*firstSeed+seed, mix)
		swaps += s.spares()
		if r := Run(t, s, Options{}); len(r.Violations) > 0 {
			report(t, r, Options{})
		}
	}
	if swaps == 0 {
		t.Error("no node was added")
	}
}

// A second new node is accepted while the first one has no vote yet. A removal is not, if it needs their votes.
func TestAddNodesInARow(t *testing.T) {
	withClusterOf(t, 3, Options{founders: 1}, func(t *testing.T, s *testCluster) {
		first := s.primaryAfter(0, 10*time.Second)
		s.await("a write", func() bool { return s.write(first, 1) == 1 })
		s.await("node 2 to run", func() bool { return s.running(2) != nil && s.running(3) != nil })
		refused(t, first.Members.Add(t.Context(), 2, core.MemberOptions{}), "--yes")
		if err := first.Members.Add(t.Context(), 2, core.MemberOptions{AcceptRisk: true}); err != nil {
			t.Fatal(err)
		}
		if err := first.Members.Add(t.Context(), 3, core.MemberOptions{}); err != nil {
			t.Errorf("the second node is refused: %v", err)
		}
		refused(t, first.Members.Remove(t.Context(), 1, core.MemberOptions{}),
			"needed until these nodes have their votes: 2, 3.")
		s.awaitVoters(1, 2, 3)
	})
}

// A new node dies before it has its vote. That does not hold up other changes, and it can be removed.
//
//test:long
func TestNewNodeDiesBeforeItVotes(t *testing.T) {
	withClusterOf(t, 5, Options{founders: 3}, func(t *testing.T, s *testCluster) {
		first := s.primaryAfter(0, 10*time.Second)
		s.await("a write", func() bool { return s.write(first, 1) == 1 })
		if err := first.Members.Add(t.Context(), 4, core.MemberOptions{}); err != nil {
			t.Fatal(err)
		}
		s.await("node 4 to be listed", func() bool { _, listed := first.Consensus.Suffrage(4); return listed })
		s.crash(4)
		if voters := s.voters(); len(voters) != 3 {
			t.Fatalf("it died too late: the voters are %v", voters)
		}
		began := time.Now()
		if err := first.Members.Add(t.Context(), 5, core.MemberOptions{AcceptRisk: true}); err != nil {
			t.Fatal(err)
		}
		s.awaitVoters(1, 2, 3, 5)
		t.Logf("another node has its vote after %v", time.Since(began))
		began = time.Now()
		now, done := s.primaryAfter(0, time.Second), make(chan error, 1)
		go func() { done <- now.Members.Remove(t.Context(), 4, core.MemberOptions{}) }()
		s.await("the dead node to be removed", func() bool { s.write(now, 1); return len(now.Members.Pending()) == 0 })
		if err := <-done; err != nil {
			t.Error(err)
		}
		t.Logf("the dead node is removed after %v", time.Since(began))
	})
}
