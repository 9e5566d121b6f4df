package sim

import (
	"errors"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core"
)

// The primary has gone on alone and is lost. Its replica takes over only with a permit that covers what it lacks.
func TestPermitCoversOnlyWhatWasSeen(t *testing.T) {
	withClusterOf(t, 3, Options{witness: 3, tolerate: []string{"I3"}}, func(t *testing.T, s *testCluster) {
		first := s.primaryAfter(0, 10*time.Second)
		s.settledOn(first)
		replica, witness := 3-first.id, s.node(3).Orders
		refused := func(when string) {
			if err := witness.Permit(t.Context(), replica, fsm.Mark{}); !errors.Is(err, fsm.ErrRefused) {
				t.Errorf("a permit %s: %v", when, err)
			}
		}
		refused("beside a primary")
		s.crash(replica)
		s.await("a write of the primary alone", func() bool { return s.write(first, 1) == 1 })
		epoch := first.epoch()
		s.crash(first.id)
		s.restart(replica)
		s.machine(replica).ailment.Store(failing)
		time.Sleep(3 * time.Second)
		refused("for a database that does not answer")
		s.machine(replica).ailment.Store(0)
		left := s.machine(replica).left()
		more := left.position(left.end())
		more.LSN++
		for name, p := range map[string]fsm.Permit{"has lapsed": {Expires: time.Now().Add(-time.Second)},
			"is of a switchover": {Lossless: true}, "was given for more data": {Position: more}} {
			p.NodeID, p.After = replica, epoch
			s.rule(fsm.PermitCommand(p))
			if time.Sleep(6 * time.Second); s.primary() != nil {
				t.Fatalf("promoted with a permit that %s", name)
			}
		}
		if err := witness.Permit(t.Context(), replica, fsm.Mark{}); err != nil {
			t.Fatal(err)
		}
		s.primaryAfter(epoch, 10*time.Second)
		s.await("the permit to be used up", func() bool { return witness.PendingPermit() == nil })
		s.node(replica).FSM.Read(func(state *fsm.State) {
			if p := state.Rules().Permit; p.Position != left.position(left.end()) || p.Expires.IsZero() ||
				time.Until(p.Expires) > core.PermitLifetime {
				t.Errorf("the permit is %+v", p)
			}
		})
	})
}
