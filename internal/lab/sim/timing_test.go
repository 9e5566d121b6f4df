package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
)

// usesTiming reports whether all nodes use a health check timeout.
func (s *testCluster) usesTiming(timeout time.Duration) bool {
	for _, p := range s.all() {
		if _, there, adopted := p.Timing.Committed(); !there || !adopted || p.Timing.Settings().CheckTimeout != timeout {
			return false
		}
	}
	return len(s.all()) == len(s.machines)
}

// The timeouts change while the cluster runs. Each change takes one switchover, and no node
// stands for election by itself.
//
//test:long
func TestTimingChangesLive(t *testing.T) {
	for _, nodes := range []int{1, 2, 3, 5} {
		withCluster(t, nodes, func(t *testing.T, s *testCluster, first *process) {
			s.await("the first timing", func() bool { return s.usesTiming(settings.CheckTimeout) })
			before := first.epoch()
			var written time.Time
			var longest time.Duration
			for _, ms := range []time.Duration{1000, 2000, 100, 300} {
				timeout := ms * time.Millisecond
				s.setTiming(timeout)
				written = time.Now()
				s.await("the nodes to use "+timeout.String(), func() bool {
					if p := s.primary(); p != nil && s.write(p, 1) == 1 {
						longest = max(longest, time.Since(written))
						written = time.Now()
					}
					return s.usesTiming(timeout)
				})
				now := s.primaryAfter(before, 5*time.Second)
				s.settledOn(now)
				if nodes > 1 && now.epoch() != before+1 {
					t.Errorf("%d nodes, %v: epoch %d after %d, want one switchover", nodes, timeout, now.epoch(), before)
				}
				before = now.epoch()
			}
			if nodes > 1 && longest > 100*time.Millisecond {
				t.Errorf("%d nodes: no write was acknowledged for %v", nodes, longest)
			}
			for _, p := range s.all() {
				if changes := count(p.Driver.Journal(0), "TimingChanged"); changes != 4 {
					t.Errorf("node %d has %d changes of the timing in its journal, want 4", p.id, changes)
				}
			}
			// A node that returns begins with the timing of the cluster, not with its settings.
			last := s.machines[nodes-1]
			s.crash(last.id)
			s.restart(last.id)
			if now := s.node(last.id).Timing.Settings().CheckTimeout; now != 300*time.Millisecond {
				t.Errorf("node %d begins with a timeout of %v", last.id, now)
			}
		})
	}
}

func count(journal []failover.Record, event string) (n int) {
	for _, r := range journal {
		if r.Event == event {
			n++
		}
	}
	return n
}

// While a node does not answer, the others use different timeouts for some seconds. The order in
// which they adopt them prevents an election.
//
//test:long
func TestTimingChangesWithoutElections(t *testing.T) {
	withCluster(t, 5, func(t *testing.T, s *testCluster, first *process) {
		s.await("the first timing", func() bool { return s.usesTiming(settings.CheckTimeout) })
		absent := s.others(first.id)[3] // asked after the others
		s.isolate(absent, true)
		before := first.epoch()
		for _, ms := range []time.Duration{2000, 40, 2000, 40, 2000, 40} {
			timeout := ms * time.Millisecond
			s.setTiming(timeout)
			s.await("the other nodes to use "+timeout.String(), func() bool {
				return !slices.ContainsFunc(s.all(), func(p *process) bool {
					return p.id != absent && p.Timing.Settings().CheckTimeout != timeout
				})
			})
			time.Sleep(5 * time.Second)
			now := s.primaryAfter(before, time.Second)
			if now.epoch() != before+1 {
				t.Errorf("%v: epoch %d after %d, want one switchover", timeout, now.epoch(), before)
			}
			before = now.epoch()
		}
		s.isolate(absent, false)
		s.await("all nodes to use the last timeout", func() bool { return s.usesTiming(40 * time.Millisecond) })
	})
}
