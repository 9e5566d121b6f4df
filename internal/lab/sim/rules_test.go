package sim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// While failover is paused, a dead primary is not replaced. It becomes primary again when
// it is back.
func TestPauseKeepsThePrimacy(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		s.rule(fsm.PauseCommand(fsm.Mark{Reason: "new switch"}))
		s.crash(first.id)
		time.Sleep(5 * time.Second)
		blocked := 0
		for _, id := range s.others(first.id) {
			status := s.node(id).Driver.Status()
			if status.Role == protocol.RolePrimary {
				t.Fatalf("node %d has taken over while failover is paused", id)
			}
			if strings.Contains(status.Blocked, "paused") {
				blocked++
			}
		}
		if blocked == 0 {
			t.Error("no status gives the reason")
		}
		s.restart(first.id)
		again := s.primaryAfter(epoch, 10*time.Second)
		if again.id != first.id {
			t.Errorf("node %d has taken over while failover is paused", again.id)
		}
		s.settledOn(again)
	})
}

// A node that has set a rule applies it before it answers, also if another node leads.
func TestRuleIsThereAtOnce(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		for i := range 20 {
			for _, p := range s.all() {
				reason := fmt.Sprintf("%d at node %d", i, p.id)
				write, err := fsm.PauseCommand(fsm.Mark{Reason: reason})
				if err := p.CommitRule(t.Context(), write, err); err != nil {
					t.Fatal(err)
				}
				p.FSM.Read(func(state *fsm.State) {
					if now := state.Rules().Pause; now == nil || now.Reason != reason {
						t.Errorf("node %d has %+v after pause %q", p.id, now, reason)
					}
				})
			}
		}
	})
}

// A paused cluster without a primary gets one when failover is resumed, or when it is
// permitted for one node, which then becomes primary.
func TestResumeAndPermit(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		s.rule(fsm.PauseCommand(fsm.Mark{}))
		s.crash(first.id)
		to := s.others(first.id)[1]
		time.Sleep(2 * time.Second)
		s.rule(fsm.PermitCommand(fsm.Permit{NodeID: to, After: epoch, Mark: fsm.Mark{Reason: "it burnt down"}}))
		second := s.primaryAfter(epoch, 10*time.Second)
		if second.id != to {
			t.Errorf("node %d is primary, but node %d was permitted", second.id, to)
		}
		s.restart(first.id)
		s.settledOn(second)
		expectEvents(t, second, "FailoverPaused", "FailoverPermitted", "PromotionComplete")

		// The permit was for one promotion: this primary is not replaced.
		epoch = second.epoch()
		s.crash(second.id)
		time.Sleep(3 * time.Second)
		for _, id := range s.others(second.id) {
			if s.node(id).Driver.Status().Role == protocol.RolePrimary {
				t.Errorf("node %d has taken over with a used permit", id)
			}
		}
		s.rule(fsm.ResumeCommand(), nil)
		s.settledOn(s.primaryAfter(epoch, 10*time.Second))
	})
}

// A pause does not weaken safety: a primary without a quorum stops acknowledging when its
// lease expires. Its database is not demoted.
func TestPausedPrimaryWithoutQuorumIsSilentAndNotDemoted(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		s.rule(fsm.PauseCommand(fsm.Mark{}))
		s.crash(s.others(first.id)...)
		time.Sleep(lease() + 10*time.Millisecond)
		if first.Guard.Check(epoch) == nil {
			t.Error("the guard is open without a lease")
		}
		time.Sleep(5 * time.Second)
		if first.Driver.Status().Leading {
			t.Fatal("it still leads")
		}
		first.db.mu.Lock()
		promoted := first.db.promotion != nil
		first.db.mu.Unlock()
		if !promoted {
			t.Error("its database was demoted while failover is paused")
		}
		if s.write(first, 1) != 0 {
			t.Error("it acknowledges a write")
		}
		expectEvents(t, first, "FailoverPaused", "LeadershipLost", "DemotionHeld")
		s.restart(s.others(first.id)...)
		again := s.primaryAfter(epoch, 10*time.Second)
		if again.id != first.id {
			t.Errorf("node %d has taken over while failover is paused", again.id)
		}
		s.settledOn(again)
	})
}

// After the pause, the database of a replaced primary is demoted.
func TestResumeDemotesWhatWasHeld(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		s.rule(fsm.PauseCommand(fsm.Mark{}))
		s.isolate(first.id, true)
		time.Sleep(3 * time.Second) // now another node is the Raft leader, but is not promoted
		s.rule(fsm.ResumeCommand(), nil)
		second := s.primaryAfter(epoch, 10*time.Second)
		if second.id == first.id {
			t.Fatal("an isolated node is primary")
		}
		s.write(second, 2)
		s.isolate(first.id, false)
		s.settledOn(second)
		first.db.mu.Lock()
		defer first.db.mu.Unlock()
		if first.db.promotion != nil {
			t.Error("the old primary's database is still promoted")
		}
	})
}

// A pause does not prevent a planned switchover.
func TestSwitchoverWhilePaused(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch, to := first.epoch(), s.others(first.id)[1]
		s.rule(fsm.PauseCommand(fsm.Mark{}))
		if err := first.Driver.Switchover(t.Context(), to); err != nil {
			t.Fatal(err)
		}
		second := s.primaryAfter(epoch, time.Second)
		if second.id != to {
			t.Errorf("node %d is primary", second.id)
		}
		s.settledOn(second)
	})
}

// A primary hands over when its maintenance begins. A node in maintenance does not become
// primary.
func TestMaintenance(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		s.rule(fsm.MaintenanceCommand(fsm.NodeMark{NodeID: first.id}))
		second := s.primaryAfter(epoch, 10*time.Second)
		s.settledOn(second)
		if err := second.Driver.Switchover(t.Context(), first.id); err == nil {
			t.Error("a switchover to a node in maintenance succeeded")
		}
		epoch = second.epoch()
		s.crash(second.id)
		third := s.primaryAfter(epoch, 10*time.Second)
		if third.id == first.id {
			t.Fatal("a node in maintenance has taken over")
		}
		s.settledOn(third)
		epoch = third.epoch()
		s.crash(third.id) // no quorum: node first alone
		s.restart(third.id, second.id)
		s.settledOn(s.primaryAfter(epoch, 10*time.Second))
	})
}

// A primary in maintenance stays primary while no other node may take over.
func TestMaintenanceOfTheOnlyOne(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		for _, id := range append(s.others(first.id), first.id) {
			s.rule(fsm.MaintenanceCommand(fsm.NodeMark{NodeID: id}))
		}
		time.Sleep(5 * time.Second)
		if first.Guard.Check(epoch) != nil || s.write(first, 1) != 1 {
			t.Error("the primary was demoted, but no other node may take over")
		}
		expectEvents(t, first, "MaintenanceBegun")
		next := s.others(first.id)[0]
		s.rule(fsm.EndMaintenanceCommand(next), nil)
		second := s.primaryAfter(epoch, 10*time.Second)
		if second.id != next {
			t.Errorf("node %d has taken over, in maintenance", second.id)
		}
		s.settledOn(second)
	})
}

// Two nodes with data and a witness: when either of the two dies, the other is primary with
// every acknowledged write, and soon acknowledges alone. Both are needed again when both are back.
//
//test:long
func TestWitness(t *testing.T) {
	for _, lost := range []string{"primary", "replica"} {
		t.Run(lost, func(t *testing.T) {
			withClusterOf(t, 3, Options{witness: 3}, func(t *testing.T, s *testCluster) {
				first := s.primaryAfter(0, 10*time.Second)
				s.settledOn(first)
				if s.write(first, 5) != 5 {
					t.Fatal("two nodes with data do not acknowledge")
				}
				left, dead := s.node(3-first.id), first
				if lost == "replica" {
					left, dead = dead, left
				}
				began := time.Now()
				s.crash(dead.id)
				s.await("a write with one copy", func() bool { return s.write(left, 1) == 1 })
				if took := time.Since(began); took > 5*time.Second {
					t.Errorf("the first write without node %d was acknowledged after %v", dead.id, took)
				}
				if set := s.writeSet(left); !set.Lacks(dead.id) || set.Lacks(left.id) {
					t.Errorf("the write set is %+v", set)
				}
				s.restart(dead.id)
				s.await("the usual write quorum", func() bool { s.write(left, 1); return s.writeSet(left).Empty() })
				s.settledOn(left)
				expectEvents(t, left, "WriteSetChanged", "WriteSetChanged", "WriteSetChanged")
				if role := s.node(3).Driver.Status().Role; role != protocol.RoleStandalone {
					t.Errorf("the role of the witness is %v", role)
				}
				if _, led := s.node(3).record("ElectionWon"); led {
					t.Error("the witness has won an election")
				}
			})
		})
	}
}

func (s *testCluster) writeSet(at *process) (set machine.WriteSet) {
	at.FSM.Read(func(state *fsm.State) { set = consensus.Rules(state).WriteSet })
	return set
}

// The primary has acknowledged alone, and dies before the other node with data returns. That one is
// not primary without these writes, unless an operator permits it.
//
//test:long
func TestReplicaThatLacksWrites(t *testing.T) {
	for _, permitted := range []bool{false, true} {
		t.Run(fmt.Sprintf("permitted=%v", permitted), func(t *testing.T) {
			o := Options{witness: 3}
			if permitted {
				o.tolerate = []string{"I3"} // the writes are lost, as the operator has decided
			}
			withClusterOf(t, 3, o, func(t *testing.T, s *testCluster) {
				first := s.primaryAfter(0, 10*time.Second)
				s.settledOn(first)
				other := 3 - first.id
				s.crash(other)
				s.await("a write with one copy", func() bool { return s.write(first, 1) == 1 })
				if err := first.Driver.Switchover(t.Context(), other); err == nil {
					t.Error("a switchover to a dead node succeeded")
				}
				epoch := first.epoch()
				s.crash(first.id)
				s.restart(other)
				for range 100 {
					if time.Sleep(100 * time.Millisecond); s.node(other).Driver.Status().Role == protocol.RolePrimary {
						t.Fatal("a node without the acknowledged writes is primary")
					}
				}
				if status := s.node(other).Driver.Status(); !strings.Contains(status.Ineligible, "node "+first.id.String()) {
					t.Errorf("the status does not tell why: %+v", status)
				}
				if !permitted {
					s.restart(first.id)
					s.settledOn(s.primaryAfter(epoch, 10*time.Second))
					return
				}
				s.rule(fsm.PermitCommand(fsm.Permit{NodeID: other, After: epoch}))
				second := s.primaryAfter(epoch, 10*time.Second)
				s.await("a write with one copy", func() bool { return s.write(second, 1) == 1 })
				s.restart(first.id)
				s.await("the usual write quorum", func() bool { s.write(second, 1); return s.writeSet(second).Empty() })
				s.settledOn(second)
			})
		})
	}
}

// When the whole cluster shuts down at once, no node waits for a successor.
func TestWholeClusterResignsAtOnce(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, _ *process) {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		took := make(chan time.Duration)
		var ends sync.WaitGroup
		defer ends.Wait()
		for _, id := range s.others(protocol.NoNode) {
			ends.Go(func() {
				began := time.Now()
				s.node(id).Driver.Resign(ctx)
				took <- time.Since(began)
				s.crash(id) // then its process ends
			})
		}
		for range s.others(protocol.NoNode) {
			if d := <-took; d > 500*time.Millisecond {
				t.Errorf("a node waited %v for a successor", d)
			}
		}
		if ctx.Err() != nil {
			t.Error("the nodes waited for the whole timeout")
		}
	})
}

// A primary that shuts down does not wait for a successor that shuts down, too.
func TestResignWhenTheSuccessorGoesToo(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		others := s.others(first.id)
		s.crash(others[0])
		last := s.node(others[1])
		last.db.mu.Lock()
		last.db.following = failover.Demotion{} // it will not catch up
		last.db.mu.Unlock()
		s.write(first, 1)
		took := make(chan time.Duration)
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
			defer cancel()
			began := time.Now()
			first.Driver.Resign(ctx)
			took <- time.Since(began)
		}()
		s.await("the handing over", func() bool { _, begun := first.record("SwitchoverStarted"); return begun })
		s.crash(last.id)
		if d := <-took; d >= failover.DefaultHandoverTimeout/2 {
			t.Errorf("it took %v", d)
		}
	})
}

// The driver reads the replicated state when the history, a rule or a member changes, and
// not after the writes of clients.
func TestClientWritesDoNotWakeTheDriver(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		time.Sleep(2 * time.Second) // all nodes are registered, and the position is committed
		looks := func() (sum int64) {
			for _, p := range s.all() {
				sum += p.looks.Load()
			}
			return sum
		}
		before := looks()
		for i := range 100 {
			if _, err := first.Propose(t.Context(), command.KvWrite{Key: []byte("k"), Value: []byte{byte(i)}}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(100 * time.Millisecond)
		if now := looks(); now != before {
			t.Errorf("the drivers have read the state %d times after 100 writes of clients", now-before)
		}
		s.rule(fsm.PauseCommand(fsm.Mark{}))
		if looks() == before {
			t.Error("the drivers have not read the state after a rule has changed")
		}
	})
}

// A node whose entry was removed from the replicated state registers its database again.
func TestRemovedNodeRegistersAgain(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		address := func(of, on *process) (addr string) {
			on.FSM.Read(func(state *fsm.State) {
				if m, there := state.Member(of.id); there {
					addr = m.Address
				}
			})
			return addr
		}
		for _, id := range append(s.others(first.id), first.id) {
			p := s.node(id)
			s.await("the node to be registered", func() bool { return address(p, first) != "" })
			if _, err := first.Propose(t.Context(), command.RemoveNode{NodeID: id}); err != nil {
				t.Fatal(err)
			}
			if addr := address(p, first); addr != "" {
				t.Fatalf("node %d is still registered at %s", id, addr)
			}
			s.await("the node to be registered again", func() bool { return address(p, first) == "db-"+id.String() })
		}
		s.settledOn(first)
	})
}

// sendSnapshot lets the primary send a snapshot to a replica. It returns both when half of
// the snapshot has arrived.
func (s *testCluster) sendSnapshot() (from, to *process) {
	s.t.Helper()
	from = s.primaryAfter(0, 10*time.Second)
	s.settledOn(from)
	away := s.others(from.id)[1]
	s.crash(away)
	noop, err := command.Encode(command.Noop{})
	if err != nil {
		s.t.Fatal(err)
	}
	for range 200 { // more than the log keeps
		if _, _, err := from.Consensus.Propose(s.t.Context(), noop); err != nil {
			s.t.Fatal(err)
		}
	}
	time.Sleep(3 * time.Second) // Raft takes snapshots
	s.restart(away)
	s.await("a snapshot on its way", func() bool { return s.transfers.Load() > 0 })
	time.Sleep(s.transfer / 2)
	return from, s.node(away)
}

// The primary stops while it sends a snapshot to a replica. The other two nodes elect a new
// primary, which has to send a snapshot, too.
func TestFailoverDuringSnapshot(t *testing.T) {
	withClusterOf(t, 3, Options{transfer: time.Second}, func(t *testing.T, s *testCluster) {
		first, _ := s.sendSnapshot()
		if !first.pause() {
			t.Fatal("the primary is paused already")
		}
		second := s.primaryAfter(first.epoch(), s.transfer+time.Second)
		if s.transfers.Load() < 2 {
			t.Error("the new primary has sent no snapshot, so the test shows nothing")
		}
		first.resume()
		s.settledOn(second)
	})
}

// A node closes without delay, even if it is sending a snapshot to a node that has stopped.
func TestCloseDuringSnapshot(t *testing.T) {
	withClusterOf(t, 3, Options{transfer: time.Second}, func(t *testing.T, s *testCluster) {
		first, receiver := s.sendSnapshot()
		if !receiver.pause() {
			t.Fatal("the receiver is paused already")
		}
		epoch, began := first.epoch(), time.Now()
		if err := first.Close(); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("closing took %v", took)
		}
		first.kill()
		receiver.resume()
		s.primaryAfter(epoch, 2*time.Second)
	})
}

// The floors are far ahead of Raft's term, as after a restore of Raft's state from a backup.
// There is a primary as soon as after any restart.
func TestFloorsAheadOfRaft(t *testing.T) {
	const ahead = 100_000
	withCluster(t, 3, func(t *testing.T, s *testCluster, _ *process) {
		s.crash(1, 2, 3)
		idle := &process{gate: newGate(), c: s.cluster, m: s.machine(1)}
		for _, m := range s.machines[1:] { // node 1 keeps its own floor
			floor, err := fencing.OpenFloorOn(floorPath, floorDisk{idle, m.floor})
			if err != nil {
				t.Fatal(err)
			}
			if err := floor.Promise(ahead, m.id, time.Now()); err != nil {
				t.Fatal(err)
			}
		}
		s.restart(1, 2, 3)
		s.settledOn(s.primaryAfter(ahead, 3*time.Second))
	})
}

// The leader hangs while a follower forwards requests to it. They end when there is another
// leader: a read succeeds there, and the outcome of a write is unknown.
func TestForwardedRequestsOutliveTheLeader(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		follower := s.node(s.others(first.id)[0])
		if !first.pause() {
			t.Fatal("the primary is paused already")
		}
		defer first.resume()
		began := time.Now()
		written := make(chan error, 1)
		go func() {
			_, err := follower.Propose(t.Context(), command.KvWrite{Key: []byte("k"), Value: []byte("v")})
			written <- err
		}()
		if _, err := follower.Read(t.Context(), fsm.Linearizable, func(*fsm.State) {}); err != nil {
			t.Errorf("the read: %v", err)
		}
		if err := <-written; err != nil && !errors.Is(err, failover.ErrOutcomeUnknown) {
			t.Errorf("the write: %v", err)
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("they took %v", took)
		}
	})
}

// A switchover to a node that does not run fails at once, also through a follower.
func TestSwitchoverToDeadNode(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		others := s.others(first.id)
		s.crash(others[1])
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		began := time.Now()
		if err := s.node(others[0]).Handovers.Switchover(ctx, others[1]); err == nil {
			t.Error("a node that does not run is primary")
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("it failed after %v", took)
		}
	})
}
