package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/protocol"
)

// inLayout runs f with three nodes that have a primary. With a timeout of 0, nobody has set one.
func inLayout(t *testing.T, name string, timeout time.Duration, f func(*testing.T, *testCluster, *process)) {
	t.Helper()
	withClusterFor(t, Script{Nodes: 3, Seed: 1, Layout: name, Timeout: timeout}, Options{},
		func(t *testing.T, s *testCluster) {
			first := s.primaryAfter(0, 30*time.Second)
			s.await("the first timing", func() bool { return s.usesTiming(first.Timing.Settings().CheckTimeout) })
			f(t, s, first)
		})
}

// moveAway gives some nodes a round trip to all others.
func (s *testCluster) moveAway(roundTrip time.Duration, nodes ...protocol.NodeID) (undo func()) {
	return s.links.change(func(from, to protocol.NodeID, link *layout.Link) {
		if slices.Contains(nodes, from) || slices.Contains(nodes, to) {
			link.Delay = roundTrip / 2
		}
	})
}

func (s *testCluster) awaitTimeout(timeout time.Duration, nodes ...protocol.NodeID) {
	s.t.Helper()
	s.await("the timeout "+timeout.String(), func() bool {
		return !slices.ContainsFunc(nodes, func(id protocol.NodeID) bool {
			return s.node(id).Timing.Settings().CheckTimeout != timeout
		})
	})
}

func (p *process) hasRecorded(text string) bool {
	return slices.ContainsFunc(p.Driver.Journal(0), func(r failover.Record) bool {
		return r.Event == "TimingChanged" && strings.Contains(r.Detail, text)
	})
}

//test:long
func TestFoundersChooseBeforeTheFirstElection(t *testing.T) {
	for name, want := range map[string]time.Duration{"zones": 250 * ms, "regions": 1500 * ms, "far": 2 * time.Second,
		"witness": 1500 * ms} {
		inLayout(t, name, 0, func(t *testing.T, s *testCluster, first *process) {
			timing := first.Timing.Latest()
			if timing.CheckTimeout != want || !timing.Automatic || !first.hasRecorded("the cluster chooses it: "+timing.Reason) {
				t.Errorf("%s: the first primary has %+v, want %v", name, timing, want)
			}
		})
	}
}

// For one second in seven, all links are slower than the timeout. That ends epochs only until the cluster has seen it.
//
//test:long
func TestTimeoutOutlastsRecurringSpikes(t *testing.T) {
	for _, spike := range []time.Duration{450 * ms, 1400 * ms} {
		inLayout(t, "zones", 0, func(t *testing.T, s *testCluster, _ *process) {
			spikes := func(count int) {
				for range count {
					undo := s.moveAway(spike, 1, 2, 3)
					time.Sleep(time.Second)
					undo()
					time.Sleep(6 * time.Second)
				}
			}
			spikes(16)
			primary := s.primaryAfter(0, 30*time.Second)
			epoch := primary.epoch()
			spikes(6)
			if timing := primary.Timing.Latest(); primary.epoch() != epoch || s.write(primary, 1) != 1 {
				t.Errorf("spikes of %v still end epochs with %+v", spike, timing)
			}
		})
	}
}

// The clients notice no change that the lease does not need.
//
//test:long
func TestPrimaryKeepsItsTimeoutUntilItsEpochEnds(t *testing.T) {
	inLayout(t, "zones", 0, func(t *testing.T, s *testCluster, first *process) {
		others, epoch := s.others(first.id), first.epoch()
		s.moveAway(54*ms, others[1])
		s.awaitTimeout(500*ms, others...)
		time.Sleep(10 * time.Second)
		kept := s.node(others[0]).Timing.PrimaryTimeout()
		if first.epoch() != epoch || s.write(first, 1) != 1 || kept != 250*ms {
			t.Errorf("epoch %d after %d, and the primary has %v", first.epoch(), epoch, kept)
		}
		if !first.hasRecorded("has chosen a health check timeout of 500ms instead of 250ms: a round trip") {
			t.Error(first.Driver.Journal(0))
		}
		s.moveAway(240*ms, others[1]) // now its timeout would not do without the near follower
		s.awaitTimeout(2*time.Second, 1, 2, 3)
		if next := s.primaryAfter(epoch, 5*time.Second); next.id != others[0] || next.epoch() != epoch+1 {
			t.Errorf("node %d has epoch %d after %d, want one switchover to node %d", next.id, next.epoch(), epoch, others[0])
		}
	})
}

// Node 3 is far from four near voters. They are in maintenance for a moment, so it wins.
//
//test:long
func TestFarWinnerOfAFailoverMakesWay(t *testing.T) {
	script := "nodes=5 seed=1 layout=zones safety; 10s crash p 5s"
	for _, near := range []string{"1", "2", "4", "5"} {
		script += "; 0s link 3 " + near + " 68ms 40s; 9900ms drain " + near + " 2s"
	}
	s := &runText(t, script, Options{Think: 200 * ms}).Service
	if next := s.promotions(10*time.Second, 40*time.Second); len(next) != 2 || next[0].Node != 3 || next[1].Node == 3 {
		t.Errorf("the promotions are %v, want node 3 and then a near one", next)
	}
	if missed := s.restless([]outage{{10 * time.Second, 40 * time.Second}}); len(missed) > 0 {
		t.Error(missed)
	}
}

//test:long
func TestChosenFarPrimaryStaysAndRaisesTheTimeout(t *testing.T) {
	withClusterFor(t, Script{Nodes: 5, Seed: 1, Layout: "zones"}, Options{}, func(t *testing.T, s *testCluster) {
		first := s.primaryAfter(0, 30*time.Second)
		far := s.others(first.id)[0]
		s.moveAway(70*ms, far)
		time.Sleep(5 * time.Second)
		if err := first.Handovers.Switchover(t.Context(), far); err != nil {
			t.Fatal(err)
		}
		s.awaitTimeout(750*ms, s.others(0)...)
		time.Sleep(15 * time.Second)
		if now := s.primaryAfter(0, time.Second); now.id != far || s.write(now, 1) != 1 {
			t.Errorf("node %d is primary instead of node %d", now.id, far)
		}
	})
}

//test:long
func TestPrimaryHandsOverWhenItsLeaseIsInDanger(t *testing.T) {
	inLayout(t, "zones", 0, func(t *testing.T, s *testCluster, first *process) {
		epoch := first.epoch()
		s.moveAway(66*ms, 1, 2, 3)
		s.awaitTimeout(750*ms, 1, 2, 3)
		if next := s.primaryAfter(epoch, 5*time.Second); next == first || next.epoch() != epoch+1 {
			t.Errorf("node %d has epoch %d after node %d in %d, want one switchover", next.id, next.epoch(), first.id, epoch)
		}
	})
}

// Followers with a sixteenth of the primary's timeout still hear it in time.
//
//test:long
func TestLoweringKeepsThePrimary(t *testing.T) {
	inLayout(t, "zones", 4*time.Second, func(t *testing.T, s *testCluster, first *process) {
		lower, epoch := first.Timing.Freed(fsm.Mark{}), first.epoch()
		lower.Gentle = true
		s.rule(fsm.TimingCommand(lower))
		s.awaitTimeout(250*ms, s.others(first.id)...)
		if time.Sleep(10 * time.Second); first.epoch() != epoch || s.write(first, 1) != 1 {
			t.Errorf("epoch %d after %d", first.epoch(), epoch)
		}
		if err := first.Handovers.Switchover(t.Context(), protocol.NoNode); err != nil {
			t.Fatal(err)
		}
		s.await("all nodes to use it", func() bool { return s.usesTiming(250 * ms) })
	})
}

// The heartbeats for a lowered timeout begin at once, and a later change does not end them for followers that have it.
//
//test:long
func TestChangeAfterALoweringCostsNoElection(t *testing.T) {
	head := Script{Nodes: 5, Seed: 1, Layout: "zones", Timeout: 4 * time.Second}
	withClusterFor(t, head, Options{}, func(t *testing.T, s *testCluster) {
		first := s.primaryAfter(0, time.Minute)
		s.await("the first timing", func() bool { return s.usesTiming(head.Timeout) })
		long, lower, epoch := first.Timing.Latest(), first.Timing.Freed(fsm.Mark{}), first.epoch()
		lower.Gentle = true
		s.rule(fsm.TimingCommand(lower))
		s.awaitTimeout(250*ms, s.others(first.id)...)
		time.Sleep(time.Second)
		s.isolate(s.others(first.id)[0], true) // the others wait for their turn behind it
		s.rule(fsm.TimingCommand(long))
		s.awaitTimeout(head.Timeout, s.others(first.id)[1:]...)
		if first.epoch() != epoch || s.write(first, 1) != 1 {
			t.Errorf("epoch %d after %d", first.epoch(), epoch)
		}
	})
}

// A node that an operator's reset has missed commits its own choice first.
//
//test:long
func TestResetOutlastsAChoiceOfTheCluster(t *testing.T) {
	inLayout(t, "zones", 0, func(t *testing.T, s *testCluster, first *process) {
		away := s.node(s.others(first.id)[0])
		s.isolate(away.id, true)
		s.resetTimingThrough(away, 3*time.Second, 2)
		s.moveAway(54*ms, 1, 2, 3)
		s.awaitTimeout(500*ms, s.others(first.id)[1])
		s.isolate(away.id, false)
		s.await("all nodes to use the reset", func() bool { return s.usesTiming(3 * time.Second) })
	})
}

//test:long
func TestMajorityRaisesTheTimeoutWithoutALeader(t *testing.T) {
	inLayout(t, "zones", 0, func(t *testing.T, s *testCluster, _ *process) {
		s.crash(1, 2, 3)
		s.moveAway(230*ms, 1, 2, 3)
		s.isolate(3, true)
		s.restart(1, 2, 3)
		s.awaitTimeout(2*time.Second, 1, 2)
		if !s.writesWithin(30 * time.Second) {
			t.Error("no write")
		}
		if alone := s.node(3).Timing.Settings().CheckTimeout; alone != 250*ms {
			t.Errorf("a minority has chosen %v", alone)
		}
		s.isolate(3, false)
		s.await("all nodes to use it", func() bool { return s.usesTiming(2 * time.Second) })
	})
}

//test:long
func TestPinnedTimeoutStaysUntilItIsFreed(t *testing.T) {
	inLayout(t, "zones", 250*ms, func(t *testing.T, s *testCluster, first *process) {
		s.moveAway(240*ms, s.others(first.id)[0])
		time.Sleep(25 * time.Second)
		for _, p := range s.all() {
			if warning := p.Timing.Warning(); !s.usesTiming(250*ms) || !strings.Contains(warning, "`aiondb-ha timing auto`") {
				t.Errorf("node %d has %+v, and warns %q", p.id, p.Timing.Latest(), warning)
			}
		}
		if err := first.Timing.Set(t.Context(), first.Timing.Freed(fsm.Mark{})); err != nil {
			t.Fatal(err)
		}
		s.await("all nodes to use the choice", func() bool { return s.usesTiming(2 * time.Second) })
		if warning := first.Timing.Warning(); warning != "" || !first.Timing.Latest().Automatic {
			t.Errorf("%+v: %s", first.Timing.Latest(), warning)
		}
	})
}

func TestNewcomerIsMeasuredBeforeItVotes(t *testing.T) {
	head := Script{Nodes: 2, Seed: 1, Layout: "230ms"}
	withClusterFor(t, head, Options{founders: 1}, func(t *testing.T, s *testCluster) {
		first := s.primaryAfter(0, 30*time.Second)
		s.await("the order", func() bool {
			return first.Members.Add(t.Context(), 2, core.MemberOptions{AcceptRisk: true}) == nil
		})
		for began := time.Now(); len(s.voters()) < 2; time.Sleep(20 * ms) { // it keeps writing
			if time.Since(began) > 30*time.Second {
				t.Fatal(first.Members.Pending())
			}
		}
		if timeout := first.Timing.Settings().CheckTimeout; timeout != 2*time.Second {
			t.Errorf("the far node votes while the primary has a timeout of %v", timeout)
		}
		if !s.writesWithin(20 * time.Second) {
			t.Error("no write with both nodes")
		}
	})
}

//test:long
func TestOnlyLastingFaultsRaiseTheTimeout(t *testing.T) {
	for faults, raises := range map[string]bool{
		"3s pause f 200ms; 6s pause f 900ms; 12s stop p 2s; 18s pause f 3s; 24s crash g 100ms; 27s isolate f 6s; " +
			"35s stick p 2s; 39s pause p 150ms": false,
		"3s slow 1 90ms 45s; 3s slow 2 90ms 45s; 3s slow 3 90ms 45s": true,
		"3s lossy p f 50 45s": true,
	} {
		r := runText(t, "nodes=3 seed=1 layout=zones safety; 0s far 0s 52s; "+faults, Options{Think: 200 * ms})
		if all := r.Service.Timeouts; all[0].Timeout != 250*ms || len(all) > 1 != raises {
			t.Errorf("%s: the timeouts are %v", faults, all)
		}
	}
}
