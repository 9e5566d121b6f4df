package failover

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/protocol"
)

// drainBench is a bench whose database has sessions, and whose node is primary of epoch 7. Node 2 follows it.
type drainBench struct {
	*bench
	checkpoint, transaction time.Duration // how long each takes
	lastCommit              time.Duration // how long StopWrites waits for one
	drainEnds               time.Time     // as the database was told
	stuck, silent, lagging  atomic.Bool   // the database cannot commit; node 2 does not answer; it receives nothing
	unprepared, preferred   atomic.Bool   // the preparation fails; node 2 has a higher priority
	voters                  atomic.Pointer[[]protocol.NodeID]
}

// changingRaft is Raft with the voters of a drainBench. Node 2 takes over when it is offered leadership.
type changingRaft struct {
	*fakeRaft
	of *drainBench
}

func (r changingRaft) CommittedVoters() []protocol.NodeID { return *r.of.voters.Load() }

func (r changingRaft) Transfer(ctx context.Context, to protocol.NodeID) error {
	r.of.driver.board.notePromotion(machine.EpochSeen{Epoch: 8, Node: to})
	return r.fakeRaft.Transfer(ctx, to)
}

func (b *drainBench) PrepareHandover(ctx context.Context, h Handover) error {
	b.note("prepare")
	h.Progress("writing a checkpoint")
	if pause(ctx, b.checkpoint); b.unprepared.Load() {
		return errors.New("no checkpoint")
	}
	return ctx.Err()
}

func (b *drainBench) Drain(ctx context.Context) {
	b.note("drain")
	b.drainEnds, _ = ctx.Deadline()
	pause(ctx, b.transaction)
}

func (b *drainBench) StopWrites(ctx context.Context) error {
	if b.note("stop"); b.lastCommit > 0 && !pause(ctx, b.lastCommit) {
		b.t.Errorf("a transaction was cut off within the drain's time: %v", context.Cause(ctx))
	}
	return nil
}

func (b *drainBench) ResumeWrites()        { b.note("resume") }
func (b *drainBench) Condition() Condition { return Condition{CannotCommit: b.stuck.Load()} }

func (b *drainBench) answerAsReplica(_ context.Context, to protocol.NodeID,
	m protocol.Message) (protocol.Message, error) {
	switch m := m.(type) {
	case protocol.BallotRequest:
		return protocol.BallotAnswer{Epoch: m.Epoch, VoterID: to}, nil
	case protocol.Heartbeat:
		if b.silent.Load() {
			return nil, errors.New("no route")
		} else if b.lagging.Load() {
			return protocol.HeartbeatAck{NodeID: to, Epoch: 7}, nil
		}
		return protocol.HeartbeatAck{NodeID: to, Epoch: 7, WALLSN: 1000}, nil
	}
	return protocol.Ack{}, nil
}

func withDrainBench(t *testing.T, f func(b *drainBench), beforeStart ...func(*drainBench)) {
	t.Helper()
	withBench(t, func(inner *bench) {
		b := &drainBench{bench: inner}
		b.voters.Store(new(b.raft.Voters()))
		b.driver.cfg.Database, b.driver.cfg.Raft, b.call = b, changingRaft{b.raft, b}, b.answerAsReplica
		b.driver.cfg.Timeouts.Resign, b.driver.cfg.Readiness = 3*time.Second, preferring{of: b}
		for _, change := range beforeStart {
			change(b)
		}
		b.start()
		b.lead()
		b.mu.Lock()
		b.position = protocol.Position{Timeline: 7, LSN: 500}
		b.mu.Unlock()
		b.promoted.Acknowledging()
		b.pass(time.Second)
		b.takeCalls()
		f(b)
	})
}

// pass lets virtual time pass.
func (b *drainBench) pass(length time.Duration) {
	pause(b.t.Context(), length)
	synctest.Wait()
}

// steps checks the calls so far that belong to a handover.
func (b *drainBench) steps(want string) {
	b.t.Helper()
	var got []string
	for _, call := range b.takeCalls() {
		word, _, _ := strings.Cut(call, " ")
		if slices.Contains([]string{"prepare", "drain", "stop", "resume", "demote"}, word) {
			got = append(got, word)
		}
	}
	if strings.Join(got, " ") != want {
		b.t.Errorf("steps %q, want %q", got, want)
	}
}

// switchover begins a switchover to node 2. wait returns how long it has taken.
func (b *drainBench) switchover(timeout time.Duration) (wait func() (time.Duration, error)) {
	began, done := time.Now(), make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(b.t.Context(), timeout)
		defer cancel()
		done <- b.driver.Switchover(ctx, 2)
	}()
	return func() (time.Duration, error) {
		err := <-done
		return time.Since(began), err
	}
}

// watch opens a stream. last returns its latest state, and end closes it.
func (b *drainBench) watch(parks bool) (last func() PrimaryState, end func()) {
	ctx, cancel := context.WithCancel(b.t.Context())
	var state atomic.Pointer[PrimaryState]
	go func() {
		for s := range b.driver.WatchPrimary(ctx, parks) {
			state.Store(&s)
		}
	}()
	synctest.Wait()
	return func() PrimaryState { synctest.Wait(); return *state.Load() }, cancel
}

func TestSwitchoverTakesTheTimeThatItNeeds(t *testing.T) {
	for name, c := range map[string]struct {
		checkpoint, transaction, want time.Duration
		stuck                         bool
		steps                         string
	}{
		"idle":            {steps: "prepare drain stop demote"},
		"slow checkpoint": {checkpoint: 40 * time.Second, want: 40 * time.Second, steps: "prepare drain stop demote"},
		"transaction":     {transaction: time.Second, want: time.Second, steps: "prepare drain stop demote"},
		"forgotten one":   {transaction: time.Hour, want: DefaultDrainTimeout, steps: "prepare drain stop demote"},
		"cannot commit":   {checkpoint: time.Hour, transaction: time.Hour, stuck: true, steps: "stop demote"},
	} {
		t.Run(name, func(t *testing.T) {
			withDrainBench(t, func(b *drainBench) {
				b.checkpoint, b.transaction = c.checkpoint, c.transaction
				b.stuck.Store(c.stuck)
				if took, err := b.switchover(50 * time.Second)(); err != nil || took != c.want {
					t.Errorf("%v after %v, want success after %v", err, took, c.want)
				}
				b.steps(c.steps)
			})
		})
	}
}

func TestFailedStepLeavesThePrimaryServing(t *testing.T) {
	for name, c := range map[string]struct {
		checkpoint, transaction time.Duration
		lagging, stalls, dies   bool
		steps, why              string
	}{
		"checkpoint too slow":     {checkpoint: time.Hour, steps: "prepare", why: "preparation has not finished"},
		"target receives nothing": {lagging: true, why: "did not catch up"},
		"target misses the checkpoint": {checkpoint: 2 * time.Second, stalls: true, steps: "prepare",
			why: "did not catch up"},
		"target stalls": {transaction: time.Hour, stalls: true, steps: "prepare drain stop resume",
			why: lookAtTarget},
		"target dies in preparation": {checkpoint: 2 * time.Second, dies: true, steps: "prepare", why: "does not answer"},
		"target dies in the drain":   {transaction: time.Hour, dies: true, steps: "prepare drain resume", why: "no route"},
	} {
		t.Run(name, func(t *testing.T) {
			withDrainBench(t, func(b *drainBench) {
				b.checkpoint, b.transaction = c.checkpoint, c.transaction
				b.lagging.Store(c.lagging)
				last, _ := b.watch(false)
				wait := b.switchover(20 * time.Second)
				b.pass(time.Second)
				b.silent.Store(c.dies)
				b.lagging.Store(c.stalls)
				if took, err := wait(); err == nil || !strings.Contains(err.Error(), c.why) || took >= 20*time.Second {
					t.Errorf("%v after %v, want %q before the deadline", err, took, c.why)
				}
				b.steps(c.steps)
				if s := last(); !s.Serving || s.Epoch != 7 || b.guard.Check(7) != nil || b.driver.Status().Handover != "" {
					t.Errorf("state %+v, status %+v", s, b.driver.Status())
				}
			})
		})
	}
}

func TestSessionsEndOnlyWhenTheTargetHasTheCheckpoint(t *testing.T) {
	for name, handOver := range map[string]func(*drainBench){
		"switchover": func(b *drainBench) { _, _ = b.switchover(20 * time.Second)() },
		"shutdown":   func(b *drainBench) { b.driver.Resign(b.t.Context()) },
	} {
		t.Run(name, func(t *testing.T) {
			withDrainBench(t, func(b *drainBench) {
				b.checkpoint = time.Second
				var handing sync.WaitGroup
				handing.Go(func() { handOver(b) })
				b.pass(b.checkpoint / 2)
				b.lagging.Store(true)
				b.pass(b.checkpoint/2 + b.driver.times.far().BallotTimeout/2)
				b.steps("prepare")
				b.lagging.Store(false)
				handing.Wait()
				b.steps("drain stop demote")
			})
		})
	}
}

func TestDeadlineOfARequestNeverShortensTheDrain(t *testing.T) {
	for name, c := range map[string]struct {
		transaction  time.Duration
		proxy, fails bool
		steps        string
	}{
		"short transaction": {transaction: time.Second, steps: "prepare drain stop demote"},
		"long transaction":  {transaction: 2500 * time.Millisecond, fails: true, steps: "prepare drain resume"},
		"busy proxy":        {proxy: true, fails: true, steps: "prepare resume"},
	} {
		t.Run(name, func(t *testing.T) {
			withDrainBench(t, func(b *drainBench) {
				b.transaction = c.transaction
				b.watch(c.proxy)
				due := time.Now().Add(DefaultDrainTimeout)
				took, err := b.switchover(2 * time.Second)()
				if took >= 2*time.Second || (err != nil) != c.fails || c.fails && !strings.Contains(err.Error(), "its drain") {
					t.Errorf("%v after %v", err, took)
				}
				if b.steps(c.steps); !c.proxy && !b.drainEnds.Equal(due) {
					t.Errorf("the database was given %v too little", due.Sub(b.drainEnds))
				}
			})
		})
	}
}

func TestLastTransactionsOutlastTheRequest(t *testing.T) {
	withDrainBench(t, func(b *drainBench) {
		b.lastCommit = 2 * time.Second
		if took, _ := b.switchover(time.Second)(); took < b.lastCommit {
			t.Errorf("the switchover has ended after %v", took)
		}
	})
}

func TestNewVotersDoNotEndTheDrainOfAShutdown(t *testing.T) {
	withDrainBench(t, func(b *drainBench) {
		b.transaction = 2 * time.Second
		go b.driver.Resign(b.t.Context())
		b.pass(time.Second / 2)
		b.voters.Store(&[]protocol.NodeID{1, 2, 3, 4})
		b.pass(time.Second)
		b.steps("prepare drain")
		b.pass(time.Minute)
	})
}

func TestSuccessorThatHangsIsNoMatterOfTheCallersTimeout(t *testing.T) {
	withDrainBench(t, func(b *drainBench) {
		err := b.driver.handovers.awaitSuccessor(b.t.Context(), 7, 2)
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), lookAtTarget) {
			t.Errorf("got %v, want a timeout with the next step", err)
		}
	})
}

func TestDrainWaitsForTheProxiesThatItWasAnnouncedTo(t *testing.T) {
	withDrainBench(t, func(b *drainBench) {
		b.checkpoint = time.Second
		proxy, park := b.watch(true)
		reader, _ := b.watch(false)
		wait := b.switchover(time.Minute)
		want := PrimaryState{Epoch: 7, Primary: 1, Address: "db-1", Serving: true}
		if s := proxy(); s != want || !strings.HasSuffix(b.driver.Status().Handover, "preparing: writing a checkpoint") {
			t.Errorf("in the preparation: %+v, %q", s, b.driver.Status().Handover)
		}
		b.pass(2 * time.Second)
		late, _ := b.watch(true)
		if s := proxy(); s.Serving || !s.Awaited || time.Until(s.DrainEnds) != 2*time.Second {
			t.Errorf("the proxy has %+v", s)
		}
		if r, l := reader(), late(); r != l || r.Awaited || r.DrainEnds.IsZero() {
			t.Errorf("a reader has %+v, a late proxy %+v", r, l)
		}
		b.steps("prepare") // the database holds nothing back that the proxy needs
		park()
		if took, err := wait(); err != nil || took != 2*time.Second {
			t.Errorf("%v after %v", err, took)
		}
		if want.Serving = false; late() != want {
			t.Errorf("after the switch: %+v", late())
		}
	})
}

func TestSilentProxyDelaysOnlyUntilTheBound(t *testing.T) {
	withDrainBench(t, func(b *drainBench) {
		b.watch(true)
		if took, err := b.switchover(time.Minute)(); err != nil || took != DefaultDrainTimeout {
			t.Errorf("%v after %v", err, took)
		}
		if !slices.ContainsFunc(b.driver.Journal(0), func(r Record) bool { return r.Event == machine.EventDrainTimedOut }) {
			t.Error("the journal does not say why sessions were cut off")
		}
	})
}

func TestReplicaReportsAPrimaryOnlyAfterItsPromotion(t *testing.T) {
	withBench(t, func(inner *bench) {
		b := &drainBench{bench: inner}
		b.history = protocol.History{{Epoch: 7, NodeID: 2}}
		b.start()
		last, _ := b.watch(false)
		want := PrimaryState{Epoch: 7, Primary: 2, Address: "db-2"}
		if last() != want {
			t.Errorf("during the promotion: %+v", last())
		}
		b.established.Store(7)
		b.driver.ClusterChanged()
		if want.Serving = true; last() != want {
			t.Errorf("after the promotion: %+v", last())
		}
	})
}

func TestRestartIsDrained(t *testing.T) {
	withDrainBench(t, func(b *drainBench) {
		if err := b.promoted.Restart(b.t.Context()); err != nil || !b.driver.Status().primaryOf(7) {
			t.Errorf("%v, status %+v", err, b.driver.Status())
		}
		b.steps("prepare drain stop resume")
	})
}

func TestShutdownIsDrained(t *testing.T) {
	for name, arrange := range map[string]func(*drainBench){
		"with a successor": func(*drainBench) {},
		"without one":      func(b *drainBench) { b.silent.Store(true) },
		"paused":           func(b *drainBench) { b.mu.Lock(); b.rules.Paused = true; b.mu.Unlock() },
		"slow checkpoint":  func(b *drainBench) { b.checkpoint = time.Hour },
		"during a switchover": func(b *drainBench) {
			b.checkpoint = time.Hour
			b.switchover(time.Hour)
			b.steps("prepare")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withDrainBench(t, func(b *drainBench) {
				arrange(b)
				began := time.Now()
				b.driver.Resign(b.t.Context())
				if took := time.Since(began); took > 2*b.driver.cfg.Timeouts.Resign {
					t.Errorf("took %v", took)
				}
				b.steps("prepare drain stop demote")
			})
		})
	}
}

func TestNewVotersAreDrained(t *testing.T) {
	withDrainBench(t, func(b *drainBench) {
		b.checkpoint = time.Minute
		b.voters.Store(&[]protocol.NodeID{1, 2, 3, 4})
		b.pass(time.Second)
		b.steps("prepare")
		if got := b.driver.ConfirmedVoters(); len(got) != 3 {
			t.Errorf("the voters %v count as confirmed, so they could change again", got)
		}
		b.pass(time.Minute)
		b.steps("drain stop demote")
	})
}

func TestPrimaryThatCannotCommitTakesItsNewQuorumAtOnce(t *testing.T) {
	withDrainBench(t, func(b *drainBench) {
		b.checkpoint, b.transaction = time.Hour, time.Hour
		b.voters.Store(&[]protocol.NodeID{1, 2})
		b.pass(time.Second)
		b.stuck.Store(true)
		b.pass(2 * DefaultPollInterval)
		if b.guard.Check(7) == nil {
			t.Error("it still waits for its checkpoint")
		}
	})
}

func TestOnlyAGrowingWriteSetIsPlanned(t *testing.T) {
	voters := []protocol.NodeID{1, 2, 3}
	alone, both := protocol.WriteQuorum{Copies: 1, Nodes: voters[:1]}, protocol.WriteQuorum{Copies: 2, Nodes: voters[:2]}
	planned := func(from, to protocol.WriteQuorum) bool {
		return plannedChange(machine.Status{Confirmed: voters, ConfirmedBy: from}, voters, to)
	}
	other := protocol.WriteQuorum{Copies: 2, Nodes: []protocol.NodeID{1, 3}}
	if !planned(alone, both) || planned(both, alone) || planned(both, both) || planned(both, other) {
		t.Error("want a drain only for more copies: otherwise commits wait for the node that is left out")
	}
}

func TestEndOfMaintenanceEndsItsPreparation(t *testing.T) {
	withDrainBench(t, func(b *drainBench) {
		b.checkpoint = time.Minute
		for _, nodes := range [][]protocol.NodeID{{1}, nil} {
			b.mu.Lock()
			b.rules.Maintenance = nodes
			b.mu.Unlock()
			b.driver.ClusterChanged()
			b.pass(time.Second)
		}
		b.pass(time.Hour / 10)
		b.steps("prepare")
	})
}
