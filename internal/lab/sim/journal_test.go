package sim

import (
	"math"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The journal accounts for the whole failover that a client sees, from the last
// acknowledgement to the first: every step has a name, and their sum differs from the
// client's time by at most 20 ms.
func TestJournalAccountsForAFailover(t *testing.T) {
	const slack = 20 * time.Millisecond
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		var last time.Time
		for range 20 {
			if s.write(first, 1) == 1 {
				last = time.Now()
			}
			time.Sleep(time.Millisecond)
		}
		// The journal counts from the leader's last message, which may otherwise be a heartbeat before the crash.
		if _, err := first.Propose(t.Context(), command.UpdateConfig{Key: "k", Value: "v"}); err != nil {
			t.Fatal(err)
		}
		s.crash(first.id)
		var second *process
		s.await("a write on another node", func() bool {
			for _, id := range s.others(first.id) {
				if p := s.node(id); p.epoch() > epoch && s.write(p, 1) == 1 {
					second = p
					return true
				}
			}
			return false
		})
		seen := time.Since(last)
		time.Sleep(10 * time.Millisecond)
		f, ok := failover.LastFailover(second.Driver.Journal(0))
		if !ok {
			t.Fatal("the journal has no failover")
		}
		told := time.Duration(f.TotalMS * float64(time.Millisecond))
		sum := 0.0
		for _, r := range f.Steps {
			sum += r.StepMS
			t.Logf("%8.1f ms  +%.1f  %s: %s", r.SinceMS, r.StepMS, r.Event, r.Detail)
		}
		if math.Abs(sum-f.TotalMS) > 0.1 {
			t.Errorf("the steps add up to %.3f ms, the total is %.3f", sum, f.TotalMS)
		}
		if (seen - told).Abs() > slack {
			t.Errorf("the client waited %v, the journal explains %v", seen, told)
		}
		want := map[string]bool{"LeaderSilent": true, "PreVoteWon": true, "LeadershipGained": true, "EpochBegun": true,
			"FloorDurable": true,
			"BallotOpened": true, "BallotAnswered": true, "BallotWon": true, "ForkCommitted": true, "ElectionWon": true,
			"PromotionComplete": true,
			"Acknowledging":     true}
		for _, r := range f.Steps {
			delete(want, r.Event)
		}
		if len(want) > 0 {
			t.Errorf("missing steps: %v", want)
		}
		if f.Steps[0].Event != "LeaderSilent" || f.Steps[0].StepMS < float64(settings.CheckTimeout.Milliseconds())-1 {
			t.Errorf("the first step is %+v", f.Steps[0])
		}
	})
}

// The journal has the death and the return of a replica.
func TestJournalHasTheDeathOfAReplica(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		lost := s.others(first.id)[0]
		events := func(name string) (count int) {
			for _, r := range first.Driver.Journal(0) {
				if r.Event == name && r.Node == lost {
					count++
				}
			}
			return count
		}
		s.crash(lost)
		s.await("the death of the replica in the journal", func() bool { return events(machine.EventNodeLost) == 1 })
		s.restart(lost)
		s.await("its return in the journal", func() bool { return events(machine.EventNodeBack) == 1 })
		if lost := events(machine.EventNodeLost); lost != 1 {
			t.Errorf("the journal has the death %d times", lost)
		}
	})
}

// Any node returns the failovers of the whole cluster, and names the nodes that do not answer.
func TestFailoversOfAllNodes(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		s.crash(first.id)
		second := s.primaryAfter(epoch, 10*time.Second)
		third := s.node(6 - first.id - second.id)
		var last failover.Failover
		var silent map[protocol.NodeID]error
		s.await("the failover, at the node that has not taken part", func() bool {
			var all []failover.Failover
			all, silent = third.Failovers(t.Context())
			last = all[len(all)-1]
			return last.Node == second.id
		})
		if last.Epoch != second.epoch() || len(last.Steps) == 0 || len(silent) != 1 || silent[first.id] == nil {
			t.Errorf("%+v; no answer from %v", last, silent)
		}
	})
}
