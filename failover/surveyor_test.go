package failover

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/health"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// allReachable is the Health of a node that hears all voters.
type allReachable struct{}

func (allReachable) Reachable() []protocol.NodeID         { return []protocol.NodeID{1, 2, 3} }
func (allReachable) BestReplica() (protocol.NodeID, bool) { return 3, true }
func (allReachable) Primary() health.PrimaryStatus        { return health.PrimaryStatus{} }
func (allReachable) Dead() []protocol.NodeID              { return nil }

// A transfer can succeed although its target never takes over, so only another primary ends the round of offers.
func TestOffersTakeTurnsUntilAnotherNodeIsPrimary(t *testing.T) {
	withBench(t, func(b *bench) {
		b.driver.cfg.Health = allReachable{}
		b.start()
		offer := func(want string) {
			t.Helper()
			b.takeCalls()
			pause(b.t.Context(), time.Millisecond)
			if err := b.driver.surveyor.offer(b.t.Context(), protocol.NoNode); err != nil {
				t.Error(err)
			}
			b.expect("transfer to " + want)
		}
		offer("3")
		offer("2")
		offer("3")
		b.driver.post(machine.PrimaryKnown{Primary: machine.Primary{Node: 3, Epoch: 9}})
		offer("3")
	})
}

type snapshotError struct{ error }

func (snapshotError) CatchesUp() {}

// snapshotRaft fails as many transfers as a snapshot takes.
type snapshotRaft struct {
	Consensus
	left int
}

func (r *snapshotRaft) Transfer(context.Context, protocol.NodeID) error {
	if r.left--; r.left >= 0 {
		return snapshotError{errors.New("it needs a snapshot")}
	}
	return nil
}

func TestOnlyAPatientOfferWaitsForASnapshot(t *testing.T) {
	withBench(t, func(b *bench) {
		raft := &snapshotRaft{Consensus: b.driver.cfg.Raft}
		b.driver.cfg.Health, b.driver.cfg.Raft = allReachable{}, raft
		for i, waits := range []bool{false, true} {
			raft.left = 3
			if err := b.driver.surveyor.offer(b.t.Context(), protocol.NoNode); (err == nil) != waits {
				t.Errorf("offer %d: %v", i, err)
			}
		}
	})
}

// allReport is the Readiness of a node to which both other voters report.
type allReport struct{ alwaysReady }

func (allReport) Describe(t *succession.Table) {
	own := t.Nodes[1]
	own.Hears = map[protocol.NodeID]succession.Link{2: {}, 3: {}}
	t.Nodes[1] = own
}

func TestDatabaseThatRecoversAfterItsBallotMakesWay(t *testing.T) {
	withBench(t, func(b *bench) {
		b.driver.cfg.Health, b.driver.cfg.Readiness = allReachable{}, allReport{}
		b.call = (&drainBench{bench: b}).answerAsReplica
		b.promote = func(context.Context) error {
			b.answerPositions(func(context.Context) error { return ErrStarting })
			return ErrStarting
		}
		b.start()
		b.lead()
		pause(b.t.Context(), 2*succession.ResignAfter)
		calls := strings.Join(b.takeCalls(), "\n")
		if s := b.driver.Status(); s.Resigned.IsZero() || !strings.Contains(calls, "transfer to 3") {
			t.Errorf("status %+v after:\n%s", s, calls)
		}
	})
}

func TestFailedHandoverBacksOff(t *testing.T) {
	withDrainBench(t, func(b *drainBench) {
		b.lagging.Store(true)
		b.mu.Lock()
		b.rules.Maintenance = []protocol.NodeID{1, 3}
		b.mu.Unlock()
		b.driver.ClusterChanged()
		failures := func() (n int) {
			for _, r := range b.driver.Journal(0) {
				if r.Event == machine.EventSwitchoverFailed {
					n++
				}
			}
			return n
		}
		if b.pass(2 * time.Minute); failures() != 4 { // after 0, 10, 30 and 70 s
			t.Errorf("%d attempts in two minutes", failures())
		}
		b.lagging.Store(false)
		if b.pass(time.Minute); b.guard.Check(7) == nil {
			t.Error("it has not handed over after the repair")
		}
	})
}
