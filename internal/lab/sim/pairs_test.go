package sim

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/protocol"
)

var pairSeeds = flag.Int("sim.pairs", 1, "how many seeds TestPairs runs for each pair, from -sim.seed on")

const (
	pairTick = 10 * time.Millisecond
	// pairLimit is how long two operations may take, with the back-off of a failed handover.
	pairLimit = 2 * time.Minute
	// racedPairs is the share of the pairs that runs with the race detector: one in so many.
	racedPairs = 23
	// crashFree is the share of the runs without a crash, in which no upgrade has an excuse: one in so many.
	crashFree = 3
)

// pair is a cluster under load, with the voters 1 to 3, the non-voter 4, and two spare machines.
type pair struct {
	*testCluster
	rng    *rand.Rand
	begun  []*begun
	spares []protocol.NodeID
	last   map[protocol.NodeID]*process  // the latest process of each node that is to run
	downAt map[protocol.NodeID]time.Time // when it was found dead

	lost    atomic.Uint64 // a bit for each node that stays down until a recovery is over
	pledged atomic.Uint64 // the index in Raft's log at which the last recovery goes on
	acked   atomic.Int64
	crashed bool
}

// begun is an operation whose command runs, or has returned.
type begun struct {
	operation
	attempt
	unaware  bool // its node knew of no other operation
	returned atomic.Bool
	err      error
}

func TestPairsHaveEveryOperation(t *testing.T) {
	for _, k := range ops.Kinds() {
		if !slices.ContainsFunc(operations, func(o operation) bool { return o.kind == k }) {
			t.Errorf("the simulator has no operation of the kind %q", k)
		}
	}
}

// Each operation meets each, in both orders, and a node crashes between two steps. An accepted operation ends, or is
// taken back with its reason. Afterwards nothing runs, and all members follow one primary of one version.
//
//test:long
func TestPairs(t *testing.T) {
	outcomes := map[string]int{}
	for i := range len(operations) * len(operations) {
		if raced && i%racedPairs != 0 {
			continue
		}
		first, second := operations[i/len(operations)], operations[i%len(operations)]
		for seed := *firstSeed; seed < *firstSeed+uint64(*pairSeeds); seed++ {
			t.Run(fmt.Sprintf("%s,%s,%d", first.name, second.name, seed), func(t *testing.T) {
				withPair(t, seed<<16+uint64(i), first.kind == ops.Recovery || second.kind == ops.Recovery, func(p *pair) {
					p.play(first, second, p.rng.IntN(crashFree) != 0)
					for _, b := range p.begun {
						outcomes[fmt.Sprintf("%s accepted=%v", b.name, b.err == nil)]++
					}
					outcomes["phase "+string(p.newest().Upgrades.Last().Phase)]++
				})
			})
		}
	}
	t.Log(outcomes)
}

// The non-voter is the last to be missed: no new epoch begins for it.
//
//test:long
func TestEmptiedNodeEndsAnUpgradeAndGetsTheTiming(t *testing.T) {
	withPair(t, 1, false, func(p *pair) {
		if _, err := p.primary().Upgrades.Begin(p.t.Context(), upgrade.Request{Version: 18}); err != nil {
			p.t.Fatal(err)
		}
		p.crash(4)
		p.wipe(4)
		p.settle()
	})
}

func TestOrderedTimingIsAdoptedAfterARecovery(t *testing.T) {
	withPair(t, 1, true, func(p *pair) {
		at := p.primary()
		if err := at.Timing.Set(p.t.Context(), timingOf(400*ms)); err != nil {
			p.t.Fatal(err)
		}
		time.Sleep(pairTick) // all have the entry, and the primary has not handed over
		p.give(operation{"recover", ops.Recovery, (*pair).recover})
		p.settle()
		if got := p.primary().Timing.Settings().CheckTimeout; got != 400*ms {
			p.t.Errorf("the primary has a timeout of %v", got)
		}
	})
}

// The order of a reset can reach a node after the others have committed it.
func TestResetToTheCommittedTimingEnds(t *testing.T) {
	withPair(t, 1, false, func(p *pair) {
		for range 2 {
			if _, err := p.primary().Timing.Reset(p.t.Context(), timingOf(400*ms)); err != nil {
				p.t.Fatal(err)
			}
			p.settle()
			if !p.until(pairLimit, func() bool { _, _, adopted := p.newest().Timing.Committed(); return adopted }) {
				p.t.Fatal("the reset is never committed")
			}
		}
	})
}

func TestPauseAndDrainDuringAConversionLeaveAPrimary(t *testing.T) {
	withPair(t, 1, false, func(p *pair) {
		at, ctx := p.primary(), p.t.Context()
		_, err := at.Upgrades.Begin(ctx, upgrade.Request{Version: 18})
		p.until(pairLimit, func() bool { return at.Upgrades.Last().HoldsElections() })
		pause, bad := fsm.PauseCommand(at.Mark(""))
		err = cmp.Or(err, at.CommitRule(ctx, pause, bad))
		drain, bad := fsm.MaintenanceCommand(fsm.NodeMark{NodeID: at.id, Mark: at.Mark("")})
		if err = cmp.Or(err, at.CommitRule(ctx, drain, bad)); err != nil {
			p.t.Fatal(err)
		}
		if !p.until(pairLimit, func() bool { return p.primary() != nil && at.Upgrades.Last().Phase == upgrade.Done }) {
			p.t.Fatalf("there is no primary after %+v", at.Upgrades.Last())
		}
	})
}

func withPair(t *testing.T, seed uint64, disaster bool, f func(*pair)) {
	t.Helper()
	o := Options{founders: len(firstSite), identified: true, unstarted: 2}
	if disaster {
		o.tolerate = []string{"I3", "I6", "age", "stale"}
	}
	withClusterFor(t, Script{Nodes: 6, Seed: seed}, o, func(_ *testing.T, s *testCluster) {
		p := &pair{testCluster: s, rng: rand.New(rand.NewPCG(seed, 5)), spares: []protocol.NodeID{5, 6},
			last: map[protocol.NodeID]*process{}, downAt: map[protocol.NodeID]time.Time{}}
		s.tasks.Go(func() {
			for i := uint64(1); !s.over.Load(); i++ {
				if q := s.primary(); q != nil && q.db.write(i) == nil {
					p.acked.Add(1)
				}
				time.Sleep(100 * time.Millisecond)
			}
		})
		s.await("a write", func() bool { return p.acked.Load() > 0 })
		s.await("a replica", func() bool { return s.add(s.machine(4), core.MemberOptions{Replica: true}) })
		for _, q := range s.all() {
			p.last[q.id] = q
		}
		p.settle()
		f(p)
	})
}

func (p *pair) play(first, second operation, crashes bool) {
	p.give(first)
	events := []func(){func() { p.give(second) }}
	if crashes {
		events = slices.Insert(events, min(p.rng.IntN(4), 1), p.crashOne)
	}
	for _, event := range events {
		for range p.rng.IntN(1 << p.rng.IntN(5)) {
			p.step()
		}
		event()
	}
	p.settle()
}

func (p *pair) give(o operation) {
	b := &begun{operation: o, attempt: o.prepare(p)}
	at := p.anyMember()
	b.unaware = len(at.operations()) == 0
	p.begun = append(p.begun, b)
	p.ledger.logf("%s at node %d", o.name, at.id)
	p.tasks.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
		defer cancel()
		if b.err = b.command(ctx, at); at.isDead() && b.ended != nil { // no client gets its answer
			b.err = cmp.Or(b.err, errDead)
		}
		p.ledger.logf("%s has returned: %v", o.name, b.err)
		b.returned.Store(true)
	})
	if o.kind == ops.Switched && len(p.begun) == 1 {
		p.until(pairLimit, func() bool { return p.newest().Upgrades.Last().Replaces() })
	} else if o.kind == ops.Handover && len(p.begun) == 1 {
		p.until(pairLimit, func() bool { q := p.primary(); return q != nil && q.Driver.Status().Handover != "" })
	}
}

// step waits for the next entry in Raft's log, which most steps of an operation end with.
func (p *pair) step() {
	index := p.newest().FSM.Applied()
	p.until(200*time.Millisecond, func() bool { return p.newest().FSM.Applied() > index })
}

func (p *pair) crashOne() {
	victim := p.anyMember()
	if leader, _ := victim.Consensus.Leader(); p.rng.IntN(3) > 0 {
		victim = cmp.Or(p.running(leader), victim)
	}
	p.crashed = true
	victim.kill()
}

// until waits for a condition. Meanwhile it starts the nodes that have ended, as a service manager does.
func (p *pair) until(limit time.Duration, condition func() bool) bool {
	for began := time.Now(); time.Since(began) < limit; time.Sleep(pairTick) {
		for _, id := range slices.Sorted(maps.Keys(p.last)) {
			switch since, down := p.downAt[id]; {
			case p.running(id) != nil || p.lost.Load()>>id&1 == 1:
			case !down:
				p.downAt[id] = time.Now().Add(time.Duration(p.rng.Int64N(int64(time.Second))))
			case time.Now().After(since):
				p.last[id].kill() // waits until its disk has its final contents
				p.boot(id)
			}
		}
		if len(p.joined()) > 0 && condition() {
			return true
		}
	}
	return false
}

func (p *pair) boot(id protocol.NodeID) {
	delete(p.downAt, id)
	err := p.start(p.machine(id))
	if q := p.running(id); q != nil {
		if p.last[id] = q; err != nil {
			q.kill()
		}
	}
	if errors.Is(err, core.ErrRemoved) {
		delete(p.last, id)
	}
}

// joined returns the nodes that run and take part in the cluster.
func (p *pair) joined() []*process {
	return slices.DeleteFunc(p.all(), func(q *process) bool { return q.Waiting() != "" })
}

func (p *pair) anyMember() *process {
	p.until(pairLimit, func() bool { return true })
	all := p.joined()
	return all[p.rng.IntN(len(all))]
}

// newest returns the node with the latest replicated state.
func (p *pair) newest() *process {
	p.until(pairLimit, func() bool { return true })
	return slices.MaxFunc(p.joined(), func(a, b *process) int { return cmp.Compare(a.FSM.Applied(), b.FSM.Applied()) })
}

// meets counts the operations that have one of some kinds.
func (p *pair) meets(kinds ...ops.Kind) (count int) {
	for _, b := range p.begun {
		if slices.Contains(kinds, b.kind) {
			count++
		}
	}
	return count
}

// settle waits until nothing has been left to do for some writes.
func (p *pair) settle() {
	left, acked := "", p.acked.Load()
	if p.until(pairLimit, func() bool {
		if left = p.unfinished(); left != "" {
			acked = p.acked.Load()
		}
		time.Sleep(5 * pairTick)
		return p.acked.Load() > acked+5
	}) {
		return
	}
	p.describe()
	for _, q := range p.joined() {
		p.ledger.logf("node %d: voters %v, %q, %+v", q.id, q.Consensus.Voters(), q.Members.Pending(), q.Upgrades.Last())
	}
	p.t.Fatalf("%s\n%s", cmp.Or(left, "no writes"), strings.Join(p.ledger.soFar().History, "\n"))
}

// unfinished returns what has not ended yet, or "". It gives the commands that an operator owes.
func (p *pair) unfinished() string {
	for _, b := range p.begun {
		if !b.returned.Load() {
			return b.name + " does not return"
		}
	}
	p.followAdvice()
	primary := p.primary()
	if primary == nil {
		return "there is no primary"
	}
	for _, id := range slices.Sorted(maps.Keys(primary.Consensus.Addresses())) {
		switch q := p.running(id); {
		case q == nil || q.Waiting() != "":
			return fmt.Sprintf("node %d takes no part", id)
		case len(q.operations()) > 0:
			return fmt.Sprintf("on node %d, %v", id, q.operations())
		case q.m.version.Load() != primary.m.version.Load() || p.positionOf(id).Timeline != primary.epoch():
			return fmt.Sprintf("node %d does not follow: %s", id, primary.Custodian.Trouble(id))
		case q.Timing.Settings() != primary.Timing.Settings():
			return fmt.Sprintf("node %d has another timing", id)
		case slices.ContainsFunc(q.Upgrades.Last().Nodes,
			func(n upgrade.Node) bool { return n.ID == id && n.Stage != upgrade.Finished }):
			return fmt.Sprintf("node %d has not finished the upgrade", id)
		}
	}
	for _, b := range p.begun { // a recovery may lose any order, and says so
		if b.err == nil && b.ended != nil && (p.meets(ops.Recovery) == 0 || b.kind == ops.Recovery) && !b.ended(primary) {
			return b.name + " was accepted, and has neither ended nor been taken back for a reason"
		}
	}
	return ""
}

// followAdvice ends a pause, replaces an empty node, and discards the writes that a recovery has given up.
func (p *pair) followAdvice() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	at := p.newest() // after an error, the next call tries again
	if mark := at.replicated().Rules().Pause; mark != nil && time.Since(mark.At) > 3*time.Second {
		_ = at.CommitRule(ctx, fsm.ResumeCommand(), nil)
	}
	recovered := p.meets(ops.Recovery) > 0 || p.pledged.Load() > 0
	for _, q := range p.all() {
		if strings.Contains(q.Waiting(), "node replace") {
			_ = at.Members.Replace(ctx, q.id, atRisk)
		} else if recovered && strings.Contains(at.Custodian.Trouble(q.id), "node discard") {
			_ = at.Orders.Discard(ctx, q.id, at.Mark(""))
		}
	}
}
