package sim

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/raft"
)

// A successor that is elected before the old primary's lease has ended waits for it.
// Here the leader's last message, a TimeoutNow, makes the successor stand.
func TestSuccessorWaitsForTheOldLease(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		time.Sleep(time.Second) // until all nodes have what a new cluster commits
		epoch := first.epoch()
		second := s.node(s.others(first.id)[0])
		lastHelp := time.Now()
		request := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{
			ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(consensus.ServerID(first.id))}}
		err := first.wire.TimeoutNow(consensus.ServerID(second.id), address(second.id), request, &raft.TimeoutNowResponse{})
		if err != nil {
			t.Fatal(err)
		}
		s.isolate(first.id, true)
		lastSpoken := time.Now()
		for second.Driver.Status().State != machine.Promoted {
			if first.Guard.Check(epoch) == nil {
				lastSpoken = time.Now()
			}
			time.Sleep(100 * time.Microsecond)
			if time.Since(lastHelp) > 5*time.Second {
				t.Fatal("no successor")
			}
		}
		promoted := time.Now()
		if !lastSpoken.Before(promoted) {
			t.Error("both guards were open")
		}
		expectEvents(t, second, "BallotWon", "LeaseAwaited", "LeaseOver", "ForkCommitted", "PromotionComplete")
		over, _ := second.record("LeaseOver")
		if waited := over.At.Sub(lastHelp); waited < fencing.ExpiredAfter(lease())-60*time.Millisecond || over.StepMS < 50 {
			t.Errorf("waited %v, %v ms of it for the lease", waited, over.StepMS)
		}
	})
}

// After an ordinary election and after a switchover nobody waits for a lease.
func TestNobodyWaitsForALeaseThatIsOver(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		time.Sleep(time.Second) // gossip has heard of every node, so a ballot waits a moment for their answers
		to := s.others(first.id)[0]
		if err := first.Driver.Switchover(ctx, to); err != nil {
			t.Fatal(err)
		}
		second := s.node(to)
		s.settledOn(second)
		epoch := second.epoch()
		s.crash(second.id)
		third := s.primaryAfter(epoch, 5*time.Second)
		for _, p := range []*process{second, third} {
			if r, waited := p.record("LeaseAwaited"); waited {
				t.Errorf("node %d: %s", p.id, r.Detail)
			}
		}
	})
}

// After a suspension the lease has lapsed, because the guard's clock includes it (I4).
// The next heartbeats renew the lease.
func TestPrimaryWakesUp(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		if err := first.Guard.Check(epoch); err != nil {
			t.Fatal(err)
		}
		first.m.clock.jump(time.Minute)
		if err := first.Guard.Check(epoch); !errors.Is(err, fencing.ErrLeaseExpired) {
			t.Errorf("right after a suspension of one minute: %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		if err := first.Guard.Wait(ctx, epoch); err != nil {
			t.Errorf("a lapsed lease does not come back: %v", err)
		}
		if first.epoch() != epoch || s.write(first, 1) != 1 {
			t.Error("a short lapse of the lease has ended the primacy")
		}
	})
}

// A primary whose disk hangs closes its guard, and another node is primary within three
// seconds, although no client writes (hashicorp/raft issues 503, 612, 614).
func TestPrimaryWithHungDisk(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		first.m.disk.stick()
		second := s.primaryAfter(epoch, 3*time.Second)
		if second == first {
			t.Fatal("the node with the hung disk is primary again")
		}
		if err := first.Guard.Check(epoch); !errors.Is(err, failover.ErrNotPrimary) {
			t.Errorf("the guard of the node with the hung disk: %v", err)
		}
		if status := first.Driver.Status(); status.CoolDownUntil.IsZero() {
			t.Errorf("the node with the hung disk is eligible again: %+v", status)
		}
		first.m.disk.release()
		s.settledOn(second)
	})
}

// A node that lacks more than MaxFailoverLag allows does not become primary, and reports
// that. One within the limit does.
//
//test:long
func TestMaxFailoverLag(t *testing.T) {
	const limit = 10
	for _, behind := range []int{limit, limit + 1} {
		withClusterOf(t, 3, Options{maxLag: limit}, func(t *testing.T, s *testCluster) {
			first := s.primaryAfter(0, 10*time.Second)
			s.settledOn(first)
			epoch, others := first.epoch(), s.others(first.id)
			for _, id := range others {
				_ = s.node(id).db.Fence(t.Context(), 1<<40) // accepts nothing more
			}
			for i := range behind {
				s.tasks.Go(func() { _ = first.db.write(uint64(i)) })
			}
			time.Sleep(2 * time.Second) // the others learn how far it has written
			for _, id := range others {
				s.node(id).unfence(epoch)
			}
			s.crash(first.id)
			if behind <= limit {
				s.primaryAfter(epoch, 5*time.Second)
				return
			}
			time.Sleep(3 * time.Second)
			reported := false
			for _, id := range others {
				if status := s.node(id).Driver.Status(); status.Role == protocol.RolePrimary {
					t.Errorf("node %d is primary, %d records behind", id, behind)
				}
				_, blocked := s.node(id).record("NoEligiblePrimary")
				reported = reported || blocked
			}
			if !reported {
				t.Error("no journal reports that no node is eligible")
			}
			s.restart(first.id)
			if again := s.primaryAfter(epoch, 10*time.Second); again.id != first.id {
				t.Errorf("node %d is primary, %d records behind", again.id, behind)
			}
		})
	}
}

// If Raft first elects a node that lacks the last record, that node never becomes primary. So
// the next one does not wait for a lease of it.
func TestNobodyWaitsForALeaderWithoutFork(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		behind, ahead := s.node(s.others(first.id)[0]), s.node(s.others(first.id)[1])
		_ = behind.db.Fence(t.Context(), 1<<40) // accepts no more records
		if s.write(first, 1) != 1 {
			t.Fatal("not acknowledged with two copies of three")
		}
		epoch := first.epoch()
		s.isolate(ahead.id, true) // so the other node gets the longer Raft log
		if _, err := first.Propose(t.Context(), command.UpdateConfig{Key: "k", Value: "v"}); err != nil {
			t.Fatal(err)
		}
		s.crash(first.id)
		behind.unfence(epoch)
		s.isolate(ahead.id, false)
		if second := s.primaryAfter(epoch, time.Second); second.id != ahead.id {
			t.Fatalf("node %d is primary, but node %d has the last record", second.id, ahead.id)
		}
		if _, elected := behind.record("ElectionLost"); !elected {
			t.Error("Raft has first elected the node with the last record")
		}
		if r, waited := ahead.record("LeaseAwaited"); waited {
			t.Errorf("node %d: %s", ahead.id, r.Detail)
		}
	})
}
