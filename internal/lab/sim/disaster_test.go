package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/apiview"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

// withSecondSite runs f with the voters of firstSite, and with replicas without a vote up to node n. A disaster breaks
// the invariants that are tolerated here, so f checks by itself what is lost.
func withSecondSite(t *testing.T, n int, f func(t *testing.T, s *testCluster, first *process)) {
	t.Helper()
	o := Options{founders: len(firstSite), identified: true,
		tolerate: []string{"I1", "I2", "I3", "I4", "I5", "I6", "age", "stale"}}
	withClusterOf(t, n, o, func(t *testing.T, s *testCluster) {
		first := s.primaryAfter(0, 10*time.Second)
		s.await("a write", func() bool { return s.write(first, 1) == 1 })
		for _, m := range s.machines[len(firstSite):] {
			s.await("a replica", func() bool { return s.add(m, core.MemberOptions{Replica: true}) })
		}
		s.allFollow(first)
		time.Sleep(time.Second) // until they know that they have joined
		f(t, s, first)
	})
}

func (s *testCluster) positionOf(id protocol.NodeID) protocol.Position {
	position, _ := s.node(id).db.Position(s.t.Context())
	return position
}

func (p *process) replicated() (now *fsm.State) {
	p.FSM.Read(func(s *fsm.State) { now = s })
	return now
}

// allFollow waits until all nodes that run have a write of p.
func (s *testCluster) allFollow(p *process) {
	s.t.Helper()
	s.await("a write", func() bool { return s.write(p, 1) == 1 })
	s.await("all nodes to have it", func() bool {
		return !slices.ContainsFunc(s.all(), func(q *process) bool { return s.positionOf(q.id) != s.positionOf(p.id) })
	})
}

// part cuts some nodes off from others, until mend is called.
func (s *testCluster) part(some []protocol.NodeID, others ...protocol.NodeID) (mend func()) {
	ways := func(by int) {
		for _, a := range some {
			for _, b := range others {
				s.net.way(a, b, by)
				s.net.way(b, a, by)
			}
		}
	}
	ways(1)
	return func() { ways(-1) }
}

// recoverThrough confirms a recovery as soon as the nodes have noticed the disaster, and returns the next primary.
func (s *testCluster) recoverThrough(id protocol.NodeID, o core.RecoveryOrder) (done core.Recovered, next *process) {
	s.t.Helper()
	time.Sleep(3 * time.Second)
	o.Confirm, o.Mark.At = true, time.Now()
	done, err := s.node(id).Recoverer.Recover(s.t.Context(), o)
	if err != nil {
		s.t.Fatal(err)
	}
	s.await("a write after the recovery", func() bool {
		next = s.primaryAfter(done.Pledge.Epoch, 10*time.Second)
		return s.write(next, 1) == 1
	})
	history := next.replicated().History()
	fork := history[slices.IndexFunc(history, func(f protocol.Fork) bool { return f.Epoch > done.Pledge.Epoch })]
	if (protocol.Position{Timeline: fork.Parent, LSN: fork.LSN}) != done.Position {
		s.t.Errorf("the cluster goes on after %+v, and has said %v", fork, done.Position)
	}
	return done, next
}

// bringBack follows the advice of the status for nodes that return, until they follow p. It returns those that had to
// discard their data.
func (s *testCluster) bringBack(p *process, ids ...protocol.NodeID) (discarded []protocol.NodeID) {
	s.t.Helper()
	for _, id := range ids {
		s.await(fmt.Sprintf("node %d to return", id), func() bool {
			if strings.Contains(p.Custodian.Trouble(id), "node discard") && !slices.Contains(discarded, id) &&
				p.Orders.Discard(s.t.Context(), id, p.Mark("")) == nil {
				discarded = append(discarded, id)
			}
			time.Sleep(100 * time.Millisecond)
			return s.positionOf(id) == s.positionOf(p.id)
		})
		if slices.Contains(p.Consensus.Voters(), id) {
			s.t.Errorf("node %d has got a vote without an order", id)
		}
	}
	return discarded
}

// The node with the longest Raft log is not the one with the most data, and a majority of the remaining nodes lacks it.
//
//test:long
func TestDisasterGoesOnFromTheBestPosition(t *testing.T) {
	withSecondSite(t, 6, func(t *testing.T, s *testCluster, first *process) {
		_, err := s.node(4).Recoverer.Recover(t.Context(), core.RecoveryOrder{Confirm: true, Lost: firstSite})
		refused(t, err, "needs no recovery")
		s.part(firstSite, 4, 5)
		s.write(first, 5)
		time.Sleep(time.Second)
		best := s.positionOf(6)
		mend := s.part(firstSite, 6)
		if s.write(first, 5) != 5 || s.positionOf(4).Compare(best) >= 0 {
			t.Fatal("the test has not made the nodes differ")
		}
		s.crash(firstSite...)
		time.Sleep(10 * time.Second)
		if s.primary() != nil {
			t.Fatal("the second site has gone on by itself")
		}

		planned, err := s.node(5).Recoverer.Recover(t.Context(), core.RecoveryOrder{})
		if err != nil || planned.Position != best || !slices.Equal(planned.Lost, firstSite) {
			t.Fatalf("the plan is %+v, %v; want %v", planned.Plan, err, best)
		}
		_, err = s.node(5).Recoverer.Recover(t.Context(), core.RecoveryOrder{Confirm: true, Lost: firstSite[1:]})
		if refused(t, err, "node 1 does not answer"); s.node(4).Recoverer.Awaits() != "" {
			t.Error("a plan or a refused order has changed a node")
		}
		done, next := s.recoverThrough(5, core.RecoveryOrder{Lost: firstSite})
		if done.Position != best || !slices.Equal(next.Consensus.Voters(), []protocol.NodeID{4, 5, 6}) {
			t.Errorf("%+v with the voters %v, want %v", done.Plan, next.Consensus.Voters(), best)
		}
		s.allFollow(next)
		if all := next.Recoverer.Warnings(); len(all) != len(firstSite) {
			t.Errorf("want a warning for each lost node: %q", all)
		}

		mend() // node 6 alone tells them
		s.restart(firstSite...)
		time.Sleep(5 * time.Second)
		for _, id := range firstSite {
			if s.write(s.node(id), 1) != 0 || s.positionOf(id).Timeline > done.Pledge.Epoch {
				t.Errorf("node %d acknowledges, or has given up its writes without an order", id)
			}
		}
	})
}

// Of the nodes that run, only one without its state directory has the last writes.
//
//test:long
func TestAdviceCountsADatabaseWithoutItsState(t *testing.T) {
	o := Options{identified: true, tolerate: []string{"I1", "I2", "I3", "I4", "I5", "I6", "age", "stale"}}
	withClusterOf(t, 5, o, func(t *testing.T, s *testCluster) {
		first := s.primaryAfter(0, 10*time.Second)
		s.allFollow(first)
		time.Sleep(time.Second)
		others := s.others(first.id)
		stateless, emptied, behind := others[0], others[1], others[2:]
		s.crash(behind...)
		s.allFollow(first)
		time.Sleep(time.Second)
		most := s.positionOf(stateless)
		s.crash(first.id, stateless, emptied)
		before := s.wipe(stateless)
		disk := s.copyDisk(stateless)
		disk.wal = before.wal
		s.swap(stateless, disk)
		disk = s.copyDisk(emptied)
		disk.wal = wal{}
		s.swap(emptied, disk)
		s.restart(others...)
		p := s.node(behind[0])
		s.await("the advice", func() bool {
			time.Sleep(100 * time.Millisecond)
			return strings.Contains(p.Custodian.Trouble(emptied), fmt.Sprintf("node %d, which has lost its state", stateless))
		})

		s.crash(emptied)
		time.Sleep(3 * time.Second)
		planned, err := p.Recoverer.Recover(t.Context(), core.RecoveryOrder{})
		if err != nil || planned.Seen != most {
			t.Errorf("the lost nodes are said to have reached %v, want %v: %v", planned.Seen, most, err)
		}
		named := []api.StatelessNode{{NodeID: stateless, Position: most}}
		if got := apiview.Recovery(planned, false).Stateless; !slices.Equal(got, named) {
			t.Errorf("the plan names %v, want %v", got, named)
		}
		_, err = p.Recoverer.Recover(t.Context(),
			core.RecoveryOrder{Confirm: true, Lost: []protocol.NodeID{first.id, emptied}})
		refused(t, err, fmt.Sprintf("node %d has lost its state directory", stateless))
	})
}

// The first site is only cut off, and elects other primaries meanwhile. It stops when the link works again, and returns
// without a restart. Then the second site is lost in the same way, and so on.
//
//test:long
func TestDisastersToAndFro(t *testing.T) {
	withSecondSite(t, 5, func(t *testing.T, s *testCluster, p *process) {
		here, there := firstSite, []protocol.NodeID{4, 5}
		for round := range 4 {
			mend := s.part(here, there...)
			s.write(p, 3)
			if epoch := p.epoch(); round < 2 {
				if err := p.Handovers.Switchover(t.Context(), protocol.NoNode); err != nil {
					t.Fatal(err)
				}
				p = s.primaryAfter(epoch, 10*time.Second)
			}
			s.await("a write that only the lost site has", func() bool { return s.write(p, 1) == 1 })
			if _, err := p.Propose(t.Context(), command.KvWrite{Key: []byte("lost"), Value: []byte("v")}); err != nil {
				t.Fatal(err)
			}
			_, next := s.recoverThrough(there[round%2], core.RecoveryOrder{Lost: here})
			if round == 2 {
				s.crash(here...)
			}
			if mend(); round == 2 {
				s.restart(here...)
			}
			epoch := next.epoch()
			time.Sleep(3 * time.Second)
			if s.write(s.node(p.id), 1) != 0 {
				t.Errorf("round %d: node %d of the lost site still acknowledges", round, p.id)
			}
			if discarded := s.bringBack(next, here...); !slices.Equal(discarded, here) {
				t.Errorf("round %d: nodes %v have kept their writes until the order, want %v", round, discarded, here)
			}
			if s.allFollow(next); next.epoch() != epoch || len(next.Recoverer.Warnings()) > 0 {
				t.Errorf("round %d: epoch %d after %d, with %q", round, next.epoch(), epoch, next.Recoverer.Warnings())
			}
			if _, there := s.node(p.id).replicated().KVGet([]byte("lost")); there {
				t.Errorf("round %d: node %d has a key of its old cluster", round, p.id)
			}
			p, here, there = next, there, here
		}
	})
}

// Two nodes acknowledge only together, and one only if it is told to. Nodes that lack nothing return without an order.
//
//test:long
func TestDisasterNeedsASecondCopy(t *testing.T) {
	withSecondSite(t, 5, func(t *testing.T, s *testCluster, _ *process) {
		s.crash(firstSite...)
		_, next := s.recoverThrough(4, core.RecoveryOrder{Lost: firstSite})
		other := 9 - next.id
		s.allFollow(next)
		if s.crash(other); s.write(next, 1) != 0 {
			t.Error("a write without a second copy")
		}
		time.Sleep(3 * time.Second)
		order := core.RecoveryOrder{Confirm: true, Lost: []protocol.NodeID{other}}
		_, err := next.Recoverer.Recover(t.Context(), order)
		refused(t, err, "--alone")
		order.Alone = true
		_, next = s.recoverThrough(next.id, order)
		s.restart(1, 2, other)
		if discarded := s.bringBack(next, 1, 2, other); len(discarded) > 0 {
			t.Errorf("nodes %v had nothing of their own, and were discarded", discarded)
		}

		// A lost node can be removed for good, and one that has returned can vote again.
		if err := next.Members.Remove(t.Context(), 3, core.MemberOptions{AcceptRisk: true}); err != nil {
			t.Fatal(err)
		}
		if err := s.start(s.machine(3)); !errors.Is(err, core.ErrRemoved) {
			t.Errorf("node 3 was removed, and starts: %v", err)
		}
		s.await("the order", func() bool { return s.add(s.machine(1), core.MemberOptions{AcceptRisk: true}) })
		s.awaitVoters(1, next.id)

		// After a start, the state is that of the snapshot, in which node 1 is lost.
		s.allFollow(s.primaryAfter(0, 10*time.Second))
		s.crash(1, 2, 4, 5)
		s.restart(1, 2, 4, 5)
		s.allFollow(s.primaryAfter(0, 10*time.Second))
	})
}

// A node crashes at any moment of a recovery. If the nodes do not go on by themselves, the same command helps.
//
//test:long
func TestInterruptedRecoveryIsRepeated(t *testing.T) {
	const crashes = 12
	interrupted := 0
	for step := range crashes {
		withSecondSite(t, 5, func(t *testing.T, s *testCluster, _ *process) {
			best, order := s.positionOf(4), core.RecoveryOrder{Confirm: true, Lost: firstSite}
			s.crash(firstSite...)
			time.Sleep(3 * time.Second)
			victim, asked := protocol.NodeID(4+step%2), s.node(4)
			quick := s.slowDisks(5 * time.Millisecond)
			s.tasks.Go(func() { _, _ = asked.Recoverer.Recover(t.Context(), order) })
			s.await("the first pledge", func() bool { return asked.Recoverer.Awaits() != "" })
			time.Sleep(time.Duration(step) * 6 * time.Millisecond)
			s.crash(victim)
			quick()
			s.restart(victim)
			time.Sleep(5 * time.Second)
			if s.primary() == nil {
				interrupted++
				if done, _ := s.recoverThrough(5, order); done.Position != best {
					t.Errorf("the second attempt goes on from %v, want %v", done.Position, best)
				}
			}
			s.allFollow(s.primary())
			s.restart(firstSite...)
			s.bringBack(s.primary(), firstSite...)
		})
	}
	if interrupted == 0 || interrupted == crashes {
		t.Errorf("%d of %d recoveries were interrupted: want crashes before and after the last step", interrupted, crashes)
	}
}

// A lost node with too many epochs of its own does not return, and an empty directory can take its place.
//
//test:long
func TestLostNodeThatHasGoneTooFar(t *testing.T) {
	withSecondSite(t, 5, func(t *testing.T, s *testCluster, _ *process) {
		s.crash(firstSite...)
		done, next := s.recoverThrough(4, core.RecoveryOrder{Lost: firstSite})
		if err := s.machine(1).logs.SetUint64([]byte("CurrentTerm"), uint64(done.Pledge.Epoch)+1); err != nil {
			t.Fatal(err)
		}
		err := s.start(s.machine(1))
		if !errors.Is(err, core.ErrRemoved) || !strings.Contains(err.Error(), "node replace 1") {
			t.Fatalf("node 1 starts: %v", err)
		}
		s.wipe(1)
		s.restart(1)
		s.await("the advice", func() bool { return strings.Contains(s.node(1).Waiting(), "node replace 1") })
		if err := next.Members.Replace(t.Context(), 1, core.MemberOptions{AcceptRisk: true}); err != nil {
			t.Fatal(err)
		}
		s.bringBack(next, 1)
	})
}
