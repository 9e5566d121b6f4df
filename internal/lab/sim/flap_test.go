package sim

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// flap cuts a primary off until it has lost leadership. It writes meanwhile, so it returns with the longest log.
func (s *testCluster) flap(p *process) {
	s.t.Helper()
	s.isolate(p.id, true)
	s.written++
	record := s.written
	s.tasks.Go(func() { _ = p.db.write(record) }) // no quorum can acknowledge it
	s.await("the end of the primacy", func() bool { return p.Driver.Status().Role != protocol.RolePrimary })
	s.isolate(p.id, false)
}

// The links of one node fail whenever it is primary, and work again in time for the election.
//
//test:long
func TestPrimaryWithFlappingLinksIsReplaced(t *testing.T) {
	withoutRaceDetector(t)
	for _, nodes := range []int{3, 5} {
		for range 20 {
			withCluster(t, nodes, func(t *testing.T, s *testCluster, first *process) {
				next, losses := first, 0
				for ; next == first && losses < 10; losses++ {
					epoch := first.epoch()
					s.flap(first)
					next = s.primaryAfter(epoch, 2*time.Second)
				}
				if losses > 2 {
					t.Errorf("of %d nodes, the same has been primary %d times", nodes, losses)
				}
				s.settledOn(next)
			})
		}
	}
}

// With no other node to take over, the cool-down does not keep the cluster without a primary (I6).
func TestFlappingPrimaryThatIsNeededReturns(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, s *testCluster, first *process) {
		s.crash(s.others(first.id)[0])
		for range 5 {
			epoch := first.epoch()
			s.flap(first)
			if next := s.primaryAfter(epoch, 2*time.Second); next != first {
				t.Fatalf("node %d is primary, although it has no quorum without the longer log", next.id)
			}
			s.settledOn(first)
		}
	})
}
