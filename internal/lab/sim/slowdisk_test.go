package sim

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fsm/command"
)

// slowDisks makes every sync of every node take this much longer, until the test ends.
func (s *testCluster) slowDisks(by time.Duration) (end func()) {
	change := func(by time.Duration) {
		for _, m := range s.machines {
			m.disk.slowBy(by)
		}
	}
	change(by)
	return func() { change(-by) }
}

// untilWritten returns how long it takes, from began on, until a quorum has a record of a new primary.
func (s *testCluster) untilWritten(began time.Time) time.Duration {
	s.t.Helper()
	s.await("a record of a new primary on a quorum", func() bool {
		p := s.primary()
		if p == nil {
			return false
		}
		s.tasks.Go(func() { s.write(p, 1) })
		p.db.mu.Lock()
		defer p.db.mu.Unlock()
		durable := p.db.durable()
		return durable > 0 && p.db.log.position(durable).Timeline == p.db.promotion.Epoch
	})
	return time.Since(began)
}

// A failover waits for few syncs in a row. The table in docs/design/protocol.md lists them.
func TestFailoverWaitsForFewSyncs(t *testing.T) {
	const sync, limit = 50 * time.Millisecond, 10
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		defer s.slowDisks(sync)()
		time.Sleep(time.Second)
		began := time.Now()
		s.crash(first.id)
		took := s.untilWritten(began)
		t.Logf("%v", took)
		if syncs := (took - settings.CheckTimeout) / sync; syncs > limit {
			t.Errorf("the failover took %v, which is the time of %d syncs, want at most %d", took, syncs, limit)
		}
	})
}

// After all nodes have crashed there is a primary again, even if every sync takes a good part of a
// second. Elections must not time out each other. Usually the first one succeeds, which takes about 15
// syncs. The limit leaves time for two that fail.
//
//test:long
func TestBlackoutWithSlowDisks(t *testing.T) {
	const limit = 40
	for _, sync := range []time.Duration{100 * time.Millisecond, 200 * time.Millisecond, 400 * time.Millisecond,
		900 * time.Millisecond} {
		withCluster(t, 3, func(t *testing.T, s *testCluster, _ *process) {
			defer s.slowDisks(sync)()
			s.crash(1, 2, 3)
			began := time.Now()
			for _, m := range s.machines {
				s.tasks.Go(func() { s.begin(m) })
			}
			took := s.untilWritten(began)
			t.Logf("%v a sync: %v", sync, took)
			if took > time.Second+limit*sync {
				t.Errorf("a primary after %v, with %v a sync", took, sync)
			}
		})
	}
}

// Followers that store entries for longer than the health check timeout still follow their leader.
func TestSlowDisksDeposeNobody(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		defer s.slowDisks(2 * settings.CheckTimeout)()
		epoch := first.epoch()
		for range 10 {
			if _, err := first.Propose(t.Context(), command.KvWrite{Key: []byte("k"), Value: []byte("v")}); err != nil {
				t.Fatal(err)
			}
		}
		if first.epoch() != epoch || s.primary() != first {
			t.Error("the primary was deposed")
		}
	})
}

// The disk of the only node that may become primary is full for 15 s, and the witness leads. The cluster must serve
// soon after the repair.
func TestRepairedDiskCountsSoon(t *testing.T) {
	withoutRaceDetector(t)
	for name, script := range map[string]string{
		"it keeps entries that it could not store": "nodes=3 seed=1799052172952 witness joining; 2.227s crash f 5.2s; " +
			"4.1915s full 2 2 forever; 5.609s rough 53 11 111ms 1.471s; 8.754s pause p 10.4s",
		"it has restarted": livenessScript(1799052172948).String(),
	} {
		s, err := ParseScript(script)
		if err != nil {
			t.Fatal(err)
		}
		if r := Run(t, s, Options{}); len(r.Violations) > 0 {
			t.Errorf("%s: %v", name, r)
		}
	}
}
