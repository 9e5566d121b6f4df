package failover

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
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

// preferring is the Readiness of a drainBench.
type preferring struct {
	alwaysReady
	of *drainBench
}

func (p preferring) Describe(t *succession.Table) {
	if p.of.preferred.Load() {
		t.Nodes[2] = succession.Node{Alive: true, Priority: 1}
	}
}

//test:long
func TestFailedHandoverBacksOff(t *testing.T) {
	for name, c := range map[string]struct {
		fault       func(b *drainBench) *atomic.Bool
		maintenance []protocol.NodeID
		blamed      protocol.NodeID
	}{
		"the target receives nothing": {func(b *drainBench) *atomic.Bool { return &b.lagging }, []protocol.NodeID{1, 3}, 2},
		"the target does not answer":  {func(b *drainBench) *atomic.Bool { return &b.silent }, nil, 2},
		"the preparation fails":       {func(b *drainBench) *atomic.Bool { return &b.unprepared }, []protocol.NodeID{1}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			withDrainBench(t, func(b *drainBench) {
				c.fault(b).Store(true)
				b.preferred.Store(c.maintenance == nil)
				b.mu.Lock()
				b.rules.Maintenance = c.maintenance
				b.mu.Unlock()
				b.driver.ClusterChanged()
				b.pass(2 * time.Minute)
				for id := protocol.NodeID(1); id <= 3; id++ {
					var got, want int
					if id == c.blamed {
						want = 4 // with 10, 20 and 40 s between them
					}
					b.driver.surveyor.plan(func(p *succession.Planner) { got = p.Count(time.Now(), id, succession.Handover) })
					if got != want {
						t.Errorf("node %d has made %d attempts fail, want %d", id, got, want)
					}
				}
				c.fault(b).Store(false)
				if b.pass(time.Minute); b.guard.Check(7) == nil {
					t.Error("it has not handed over after the repair")
				}
			})
		})
	}
}

// oneConnection is a network with one connection to each peer, and a firewall that refuses new ones.
type oneConnection struct {
	alwaysReady
	busy [4]atomic.Bool
}

func (c *oneConnection) Refresh(ctx context.Context, id protocol.NodeID) error {
	if !c.busy[id].CompareAndSwap(false, true) {
		return errors.New("connection refused")
	}
	defer c.busy[id].Store(false)
	pause(ctx, time.Millisecond)
	return nil
}

func TestSurveyNeedsNoNewConnection(t *testing.T) {
	withBench(t, func(b *bench) {
		network := new(oneConnection)
		b.driver.cfg.Readiness = network
		b.call = func(ctx context.Context, to protocol.NodeID, _ protocol.Message) (protocol.Message, error) {
			return protocol.HeartbeatAck{NodeID: to}, network.Refresh(ctx, to)
		}
		for id, n := range b.driver.surveyor.survey(b.t.Context(), []protocol.NodeID{2, 3}).Nodes {
			if !n.Answered || n.Obstacle != "" {
				t.Errorf("node %d: %+v", id, n)
			}
		}
	})
}

func TestShutdownDoesNotWaitForAVoterThatHangs(t *testing.T) {
	withBench(t, func(b *bench) {
		answering := protocol.NodeID(3)
		b.call = func(ctx context.Context, to protocol.NodeID, _ protocol.Message) (protocol.Message, error) {
			if to != answering {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return protocol.HeartbeatAck{NodeID: to}, nil
		}
		if began := time.Now(); !b.driver.handovers.anotherStays(b.t.Context()) || time.Since(began) > 0 {
			t.Errorf("node 3 has answered at once, and the shutdown has waited %v or missed it", time.Since(began))
		}
		if answering = protocol.NoNode; b.driver.handovers.anotherStays(b.t.Context()) {
			t.Error("a node stays, although none answers")
		}
	})
}

// slotKeeper is the Readiness of a node that lacks the replication slot that node 2 has.
type slotKeeper struct{ allReport }

func (k slotKeeper) Describe(t *succession.Table) {
	k.allReport.Describe(t)
	n := t.Nodes[2]
	n.Slots = 1
	t.Nodes[2] = n
}

func TestElectedNodeWithoutASlotMakesWay(t *testing.T) {
	withBench(t, func(b *bench) {
		b.driver.cfg.Health, b.driver.cfg.Readiness = allReachable{}, slotKeeper{}
		b.call = (&drainBench{bench: b}).answerAsReplica
		in := machine.Prepared{Previous: 3}
		if b.driver.surveyor.weigh(b.t.Context(), &in); in.Sooner != 2 {
			t.Errorf("it makes way for node %d, want node 2", in.Sooner)
		}
	})
}
