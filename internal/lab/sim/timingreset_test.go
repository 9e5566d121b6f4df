package sim

import (
	"errors"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core"
)

func wantedTiming(timeout time.Duration) fsm.Timing {
	return fsm.Timing{CheckInterval: timeout / 5, CheckTimeout: timeout, ElectionTimeout: timeout * 12 / 5,
		Mark: fsm.Mark{At: time.Now()}}
}

// changeTiming sets a timing as an operator does, and returns the primary when all nodes use it.
func (s *testCluster) changeTiming(through *process, timeout time.Duration) *process {
	s.t.Helper()
	if err := through.Timing.Set(s.t.Context(), wantedTiming(timeout)); err != nil {
		s.t.Fatal(err)
	}
	s.await("the timeout "+timeout.String(), func() bool { return s.usesTiming(timeout) })
	return s.primaryAfter(0, 5*time.Second)
}

func (s *testCluster) resetTimingThrough(p *process, timeout time.Duration, missing int) {
	s.t.Helper()
	if missed, err := p.Timing.Reset(s.t.Context(), wantedTiming(timeout)); err != nil || len(missed) != missing {
		s.t.Fatalf("the reset has missed %v: %v", missed, err)
	}
}

// writesWithin reports whether some node acknowledges a write in time.
func (s *testCluster) writesWithin(limit time.Duration) bool {
	for began := time.Now(); time.Since(began) < limit; time.Sleep(50 * time.Millisecond) {
		if p := s.primary(); p != nil && s.write(p, 1) == 1 {
			return true
		}
	}
	return false
}

// A timing that is too short is refused. If the network slows down later, a reset repairs the cluster.
//
//test:long
func TestTimingTooShortForTheNetwork(t *testing.T) {
	const short = 40 * time.Millisecond
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		first = s.changeTiming(first, time.Second)
		s.net.distance.Store(int64(30 * time.Millisecond))
		refused(t, first.Timing.Set(t.Context(), wantedTiming(short)), "a round trip between the voters takes")
		s.net.distance.Store(0)
		s.changeTiming(first, short)
		s.net.distance.Store(int64(30 * time.Millisecond))
		s.crash(1, 2, 3)
		s.restart(1, 2, 3)
		if s.writesWithin(10 * time.Second) {
			t.Fatal("the timing that was refused works")
		}
		s.resetTimingThrough(s.node(2), time.Second, 0)
		s.crash(1, 2, 3)
		s.restart(1, 2, 3)
		s.await("the commit of the reset", func() bool { return s.usesTiming(time.Second) })
		if !s.writesWithin(time.Second) {
			t.Error("no write after the reset")
		}
	})
}

// A very long timeout costs no writes, and a reset ends the wait for an election after a restart.
//
//test:long
func TestTimingTooLong(t *testing.T) {
	for _, nodes := range []int{1, 2, 3} {
		withCluster(t, nodes, func(t *testing.T, s *testCluster, first *process) {
			s.changeTiming(first, 4*time.Minute)
			s.crash(s.others(0)...)
			s.restart(s.others(0)...)
			time.Sleep(3 * time.Second)
			s.resetTimingThrough(s.node(1), settings.CheckTimeout, 0)
			s.await("the commit of the reset", func() bool { return s.usesTiming(settings.CheckTimeout) })
			now := s.primaryAfter(0, time.Second)
			epoch := now.epoch()
			if time.Sleep(time.Minute); now.epoch() != epoch || s.write(now, 1) != 1 {
				t.Errorf("%d nodes: the primary of epoch %d has not lasted", nodes, epoch)
			}
		})
	}
}

//test:long
func TestResetWaitsForTheLastLease(t *testing.T) {
	const long = 20 * time.Second
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		old := s.changeTiming(first, long)
		time.Sleep(time.Second)
		s.isolate(old.id, true)
		cut := time.Now()
		s.resetTimingThrough(s.node(s.others(old.id)[0]), 100*time.Millisecond, 1)
		s.primaryAfter(old.epoch(), long+time.Second)
		if waited := time.Since(cut); waited < fencing.LeaseFor(long) {
			t.Errorf("a new primary after %v", waited)
		}
		s.isolate(old.id, false)
		s.await("the old primary to follow", func() bool { return s.usesTiming(100 * time.Millisecond) })
	})
}

func TestTimingWithAReplicaAndAMissingVoter(t *testing.T) {
	withSpare(t, func(t *testing.T, s *testCluster, first *process) {
		if err := first.Members.Add(t.Context(), 4, core.MemberOptions{Replica: true}); err != nil {
			t.Fatal(err)
		}
		s.settledOn(first)
		now := s.changeTiming(s.node(4), time.Second)
		s.isolate(now.id%3+1, true)
		refused(t, now.Timing.Set(t.Context(), wantedTiming(100*time.Millisecond)), "before you shorten")
		refused(t, now.Timing.Set(t.Context(), wantedTiming(time.Minute)), "would take too long")
		if err := now.Timing.Set(t.Context(), wantedTiming(2*time.Second)); err != nil {
			t.Error(err)
		}
	})
}

// Every node commits a fork before its promotion fails. The others must not take that for a success.
//
//test:long
func TestFailedPromotionsBackOff(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		for _, p := range s.all() {
			p.breakPromotion(errors.New("it never works"))
		}
		_ = first.Handovers.Switchover(t.Context(), 0)
		for second := range 180 {
			time.Sleep(time.Second)
			if _, term := first.Consensus.Leader(); term > 80 {
				t.Fatalf("%d epochs in %d s", term, second+1)
			}
		}
		for _, p := range s.all() {
			p.breakPromotion(nil)
		}
		if !s.writesWithin(35 * time.Second) {
			t.Fatal("no write after the repair")
		}
		time.Sleep(15 * time.Second) // the cool-downs end
		began := time.Now()
		if err := s.primary().Handovers.Switchover(t.Context(), 0); err != nil || time.Since(began) > time.Second {
			t.Errorf("the next switchover takes %v: %v", time.Since(began), err)
		}
	})
}

// A second in which every answer is slow does not rule out a timing.
func TestTimingAfterABusyMoment(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		first = s.changeTiming(first, 2*time.Second)
		s.net.distance.Store(int64(200 * time.Millisecond))
		calm := time.AfterFunc(1200*time.Millisecond, func() { s.net.distance.Store(0) })
		defer calm.Stop()
		s.changeTiming(first, time.Second)
	})
}

// The others send a removed node nothing, so it learns of its removal only from its next question.
func TestResetAtARemovedNodeIsRefused(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		removed := s.node(first.id%3 + 1)
		s.isolate(removed.id, true)
		s.resetTimingThrough(removed, time.Second, 2) // it may still return as a member
		if err := first.Members.Remove(t.Context(), removed.id, atRisk); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		s.isolate(removed.id, false)
		_, err := removed.Timing.Reset(t.Context(), wantedTiming(2*time.Second))
		refused(t, err, "run the command on another")
	})
}
