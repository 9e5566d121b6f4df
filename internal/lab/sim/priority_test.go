package sim

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
)

// A node with a higher priority becomes primary when it can: after the start, and after it has been
// down. Until then, and during its maintenance, another node is primary.
//
//test:long
func TestPriority(t *testing.T) {
	const soon, later = 5 * time.Second, 20 * time.Second
	withClusterOf(t, 3, Options{favorite: 2}, func(t *testing.T, s *testCluster) {
		takesOver := func(limit time.Duration) {
			t.Helper()
			for began := time.Now(); s.primary() == nil || s.primary().id != 2; time.Sleep(10 * time.Millisecond) {
				if time.Since(began) > limit {
					s.describe()
					t.Fatalf("after %v, node 2 is not primary\n%v", limit, &Result{History: s.ledger.soFar().History})
				}
			}
		}
		first := s.primaryAfter(0, soon)
		s.write(first, 1)
		takesOver(later)
		if p := s.node(1).Roster.Priority(2); p != 1 {
			t.Errorf("node 1 knows priority %d of node 2", p)
		}
		s.crash(2)
		if now := s.primaryAfter(s.node(1).epoch(), soon); now.id == 2 {
			t.Error("a dead node is primary")
		}
		s.restart(2)
		takesOver(later)

		s.rule(fsm.MaintenanceCommand(fsm.NodeMark{NodeID: 2}))
		time.Sleep(time.Minute)
		if now := s.primary(); now == nil || now.id == 2 {
			t.Errorf("during its maintenance, node 2 is primary: %v", now)
		}
		s.rule(fsm.EndMaintenanceCommand(2), nil)
		takesOver(later)
	})
}
