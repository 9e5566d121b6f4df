package sim

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestFailoverAfterCrash(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		time.Sleep(time.Second) // until all nodes have what a new cluster commits
		epoch := first.epoch()
		s.crash(first.id)
		second := s.primaryAfter(epoch, 5*time.Second)
		s.await("a write", func() bool { return s.write(second, 1) == 1 })
		s.restart(first.id)
		s.settledOn(second)
		old := s.node(first.id)
		s.await("the old primary to raise its floor to the epoch it follows", func() bool {
			return old.Driver.Status().Floor == second.epoch()
		})
		if status := old.Driver.Status(); status.State != machine.MonitoringPrimary || status.Primary != second.id ||
			status.PrimaryAddress != "db-"+second.id.String() || status.Blocked != "" {
			t.Errorf("the old primary's status is %+v", status)
		}
		expectEvents(t, second, "PrimaryLost", "LeadershipGained", "EpochBegun", "BallotOpened", "BallotWon", "ForkCommitted",
			"ElectionWon", "PromotionComplete")
	})
}

func TestSwitchover(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		to := s.others(first.id)[1]
		epoch, began := first.epoch(), time.Now()
		if err := s.node(to).Driver.Switchover(t.Context(), first.id); !errors.Is(err, failover.ErrNotPrimary) {
			t.Errorf("switchover requested at a replica: %v", err)
		}
		if err := first.Driver.Switchover(t.Context(), to); err != nil {
			t.Fatal(err)
		}
		t.Logf("took %v", time.Since(began))
		second := s.primaryAfter(epoch, time.Second)
		if second.id != to {
			t.Errorf("node %d is primary, want %d", second.id, to)
		}
		s.settledOn(second)
		if first.Guard.Check(epoch) == nil {
			t.Error("the old guard is open")
		}
		expectEvents(t, first, "SwitchoverStarted", "PrimaryLost", "LeadershipLost", "NewPrimaryDetected")
	})
}

// A switchover to a node that cannot catch up fails before the guard closes, and writes
// continue.
func TestSwitchoverToDeadTarget(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		to := s.others(first.id)[0]
		s.crash(to)
		epoch := first.epoch()
		if err := first.Driver.Switchover(t.Context(), to); err == nil {
			t.Fatal("switchover to a dead node succeeded")
		}
		if err := first.Guard.Check(epoch); err != nil {
			t.Error(err)
		}
		if s.write(first, 1) != 1 {
			t.Error("writes did not continue")
		}
		s.restart(to)
		s.settledOn(first)
	})
}

// A switchover whose target stops to catch up does not hold back writes for long.
func TestSwitchoverToStuckTarget(t *testing.T) {
	const limit = 2*machine.DefaultBallotTimeout + 100*time.Millisecond
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		to := s.others(first.id)[0]
		s.machines[to-1].disk.slowBy(time.Minute)
		if s.write(first, 1) != 1 {
			t.Fatal("no quorum without the slow disk")
		}
		began := time.Now()
		if err := first.Driver.Switchover(t.Context(), to); err == nil {
			t.Error("a switchover to a node that lacks a write has succeeded")
		}
		if s.write(first, 1) != 1 {
			t.Error("writes did not continue")
		}
		if took := time.Since(began); took > limit {
			t.Errorf("no writes for %v, want at most %v", took, limit)
		}
		s.machines[to-1].disk.slowBy(-time.Minute)
	})
}

// A switchover to a node that does not follow the primary yet holds back no writes while it waits.
//
//test:long
func TestSwitchoverToLateFollower(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		next, late := s.others(first.id)[0], s.others(first.id)[1]
		s.machines[late-1].disk.slowBy(time.Minute)
		epoch := first.epoch()
		if err := first.Driver.Switchover(t.Context(), next); err != nil {
			t.Fatal(err)
		}
		second := s.primaryAfter(epoch, time.Second)
		s.await("a write", func() bool { return s.write(second, 1) == 1 })
		done := make(chan error, 1)
		s.tasks.Go(func() { done <- second.Driver.Switchover(t.Context(), late) })
		for last := time.Now(); ; time.Sleep(time.Millisecond) {
			if s.write(second, 1) == 1 {
				last = time.Now()
			} else if held := time.Since(last); held > 100*time.Millisecond {
				t.Fatalf("no write for %v", held)
			}
			select {
			case err := <-done:
				if err == nil {
					t.Error("a switchover to a node that does not follow has succeeded")
				}
				s.machines[late-1].disk.slowBy(-time.Minute)
				return
			default:
			}
		}
	})
}

func TestPromotionThatFails(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		bad := s.node(s.others(first.id)[0])
		bad.breakPromotion(errors.New("recovery ran into a bad page"))
		if err := first.Driver.Switchover(t.Context(), bad.id); err == nil {
			t.Error("a switchover to a node whose promotion fails has succeeded")
		}
		second := s.primaryAfter(epoch, 5*time.Second)
		if second.id == bad.id {
			t.Fatal("the node whose database refuses is primary")
		}
		s.settledOn(second)
		expectEvents(t, bad, "ElectionWon", "PromotionFailed", "LeadershipLost")
	})
}

// A single node whose promotion fails tries again without waiting for its cool-down,
// because no other node could be preferred (I6).
func TestPromotionThatFailsWithNobodyElse(t *testing.T) {
	withClusterOf(t, 1, Options{}, func(t *testing.T, s *testCluster) {
		s.await("the node to run", func() bool { return s.running(1) != nil })
		p := s.node(1)
		p.breakPromotion(errors.New("not yet"))
		s.await("the status to contain the reason", func() bool {
			return strings.Contains(p.Driver.Status().Blocked, "not yet")
		})
		p.breakPromotion(nil)
		began := time.Now()
		s.settledOn(s.primaryAfter(0, 10*time.Second))
		if took := time.Since(began); took >= machine.DefaultCoolDown {
			t.Errorf("primary %v after the database worked again", took)
		}
	})
}

// After a failed promotion the other survivor is preferred. But its log is shorter, and
// there is no quorum without the node with the longer log. So the latter is promoted
// again before the end of its cool-down (I6).
func TestPromotionThatFailsOnTheOneThatIsNeeded(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		others := s.others(first.id)
		behind, ahead := s.node(others[0]), s.node(others[1])
		s.isolate(behind.id, true) // only one of the two gets the last writes
		if s.write(first, 3) != 3 {
			t.Fatal("no quorum for the last writes")
		}
		ahead.breakPromotion(errors.New("recovery ran into a bad page"))
		s.crash(first.id)
		s.isolate(behind.id, false)
		s.await("a failed promotion", func() bool { _, failed := ahead.record("PromotionFailed"); return failed })
		ahead.breakPromotion(nil)
		began := time.Now()
		second := s.primaryAfter(epoch, 10*time.Second)
		if took := time.Since(began); took >= machine.DefaultCoolDown*2/3 {
			t.Errorf("primary %v after the failure", took)
		}
		if second != ahead {
			t.Errorf("node %d is primary, which lacks acknowledged writes", second.id)
		}
		s.await("a write", func() bool { return s.write(second, 1) == 1 })
	})
}

func TestNoQuorumAndBack(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		others := s.others(first.id)
		s.crash(others...)
		s.await("the guard to close", func() bool { return first.Guard.Check(epoch) != nil })
		time.Sleep(time.Second)
		if status := first.Driver.Status(); status.Blocked == "" || status.Role != protocol.RoleReplica {
			t.Errorf("without a quorum: %+v", status)
		}
		s.restart(others[0])
		second := s.primaryAfter(epoch, 10*time.Second)
		s.restart(others[1])
		s.settledOn(second)
	})
}

// The node with the longest log becomes primary, whichever node Raft elects first.
func TestBestPositionWins(t *testing.T) {
	withCluster(t, 5, func(t *testing.T, s *testCluster, first *process) {
		ahead := s.others(first.id)[2]
		for _, id := range s.others(first.id) {
			if id != ahead {
				_ = s.node(id).db.Fence(t.Context(), 1<<40) // accepts no more records
			}
		}
		if s.write(first, 1) != 0 {
			t.Fatal("acknowledged with two copies of five")
		}
		for _, id := range s.others(protocol.NoNode) {
			s.node(id).unfence(first.epoch())
		}
		epoch := first.epoch()
		s.crash(first.id)
		if second := s.primaryAfter(epoch, 10*time.Second); second.id != ahead {
			t.Errorf("node %d is primary, and node %d has the longest log", second.id, ahead)
		} else {
			s.settledOn(second)
		}
	})
}

func TestRestartOfAllKeepsEpochsRising(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		for range 5 {
			s.crash(s.others(protocol.NoNode)...)
			s.restart(s.others(protocol.NoNode)...)
			p := s.primaryAfter(epoch, 10*time.Second)
			epoch = p.epoch()
			s.settledOn(p)
		}
	})
}

func TestResign(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		began := time.Now()
		first.Driver.Resign(ctx)
		t.Logf("resigned in %v", time.Since(began))
		second := s.primaryAfter(epoch, time.Second)
		if second.id == first.id {
			t.Error("primary again after resigning")
		}
		s.crash(first.id)
		s.settledOn(second)
	})
}

//test:long
func TestDemoteRequest(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		other := s.others(first.id)[0]
		request := protocol.DemoteRequest{Epoch: epoch, TargetID: first.id}
		reply, err := first.HandleMessage(t.Context(), other, request)
		if _, is := reply.(protocol.Ack); err != nil || !is {
			t.Fatal(reply, err)
		}
		if err := first.Guard.Check(epoch); err != nil {
			t.Errorf("a demote request of its own epoch closed the guard: %v", err)
		}
		request.Epoch += 5
		if _, err := first.HandleMessage(t.Context(), other, request); err != nil {
			t.Fatal(err)
		}
		if first.Guard.Check(epoch) == nil {
			t.Error("the guard is open after a demote request")
		}
		// Raft has not reached that term, so this node has to force it.
		s.settledOn(s.primaryAfter(epoch+4, 30*time.Second))
	})
}

// A replica's database restarts while its node runs. It follows the primary again, and is enough
// for a quorum.
func TestDatabaseOfAReplicaRestarts(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		others := s.others(first.id)
		m := s.machine(others[0])
		m.ailment.Store(restarting)
		s.node(m.id).db.restart()
		time.Sleep(time.Second)
		m.ailment.Store(0)
		time.Sleep(time.Second)
		s.crash(others[1])
		defer s.restart(others[1])
		if acknowledged := s.write(first, 5); acknowledged != 5 {
			t.Errorf("%d of 5 writes were acknowledged", acknowledged)
		}
	})
}
