package sim

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/protocol"
)

// withPledgedSingleVoter runs f when node 1, the only voter of its cluster, has just heard of a recovery without it.
// Node 2 has told it, and has no quorum to take it back.
func withPledgedSingleVoter(t *testing.T, f func(*testing.T, *testCluster)) {
	t.Helper()
	withSecondSite(t, 4, func(t *testing.T, s *testCluster, _ *process) {
		s.crash(2, 3, 4)
		_, alone := s.recoverThrough(1, core.RecoveryOrder{Lost: []protocol.NodeID{2, 3, 4}, Alone: true})
		s.restart(2, 3, 4)
		s.bringBack(alone, 2, 3, 4)
		mend := s.part([]protocol.NodeID{1}, 2, 3, 4)
		s.recoverThrough(2, core.RecoveryOrder{Lost: []protocol.NodeID{1}})
		s.crash(3, 4)
		time.Sleep(3 * time.Second)
		mend()
		s.await("the pledge", func() bool { return s.node(1).Recoverer.Awaits() != "" })
		f(t, s)
	})
}

// A single voter can lead without anybody. Once it has heard of a recovery, it must acknowledge neither writes nor
// keys, and its term must not pass that of the recovered cluster.
//
//test:long
func TestSingleVoterStopsForARecovery(t *testing.T) {
	withPledgedSingleVoter(t, func(t *testing.T, s *testCluster) {
		for range 4 {
			_, err := s.node(1).Propose(t.Context(), command.KvWrite{Key: []byte("k"), Value: []byte("v")})
			time.Sleep(time.Second)
			if err == nil || s.write(s.node(1), 1) != 0 || s.node(1).Recoverer.Awaits() == "" {
				t.Errorf("node 1 goes on, or does not say why not: %v", err)
			}
			s.crash(1)
			s.restart(1)
			time.Sleep(10 * time.Second)
		}
		s.restart(3, 4)
		s.await("node 1 to follow", func() bool {
			p := s.primary()
			return p != nil && s.write(p, 1) == 1 && s.positionOf(1).Timeline == p.epoch()
		})
	})
}

//test:long
func TestPledgedSingleVoterReturnsAfterTheNextRecovery(t *testing.T) {
	withPledgedSingleVoter(t, func(_ *testing.T, s *testCluster) {
		time.Sleep(10 * time.Second)
		_, p := s.recoverThrough(2, core.RecoveryOrder{Lost: []protocol.NodeID{3, 4}, Alone: true})
		s.bringBack(p, 1)
	})
}
