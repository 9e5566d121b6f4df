package core

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/core/directory"
	"github.com/aiondb/aiondb-ha/internal/core/disk"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/core/upkeep"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/protocol"
)

// times is the timing that a node uses.
type times struct {
	Timing
	settings Settings
	origin   fsm.Timing  // as it was adopted; zero: the node's own settings
	revision uint64      // 0: none was committed
	reset    *fsm.Timing // nil: it does not come from a reset
}

func (t *times) basis() plan.Basis {
	return plan.Basis{Revision: t.revision, Reset: t.reset != nil}
}

// basisAt is basis beside a committed timing. What the cluster has chosen does not undo the reset of an operator.
func (t *times) basisAt(committed fsm.Timing, revision uint64) plan.Basis {
	if t.origin.Gentle {
		return t.basis()
	}
	return t.basis().Over(revision, metadata.Ordered(committed, revision))
}

// timing returns t in the form in which it is committed.
func (t *times) timing() fsm.Timing {
	own, s := t.origin, t.settings
	own.CheckInterval, own.CheckTimeout, own.ElectionTimeout = s.CheckInterval, s.CheckTimeout, s.ElectionTimeout
	return own
}

// timesFor returns what follows from the adopted timing, or from the node's own settings if
// adopted is nil.
func (c Config) timesFor(adopted *directory.AdoptedTiming) *times {
	t := &times{settings: c.Settings}
	if adopted != nil {
		t.origin, t.revision = adopted.Timing, adopted.Revision
		if adopted.Reset {
			t.reset = &adopted.Timing
		}
		t.settings.CheckInterval, t.settings.CheckTimeout = adopted.CheckInterval, adopted.CheckTimeout
		t.settings.ElectionTimeout = adopted.ElectionTimeout
	}
	derive := c.Derive
	if derive == nil {
		derive = TimingFor
	}
	t.Timing = derive(t.settings)
	return t
}

// driver returns the part of t for the driver.
func (t *times) driver() machine.Timing {
	return machine.Timing{BallotTimeout: t.Ballot, StepDownTimeout: t.StepDown, Lease: t.Lease}
}

// Timekeeper changes the timing of this node, and as primary that of the others.
type Timekeeper struct {
	local      protocol.NodeID
	cfg        *Config
	log        hclog.Logger
	life       upkeep.Life
	fsm        *fsm.FSM
	raft       *consensus.Consensus
	driver     *failover.Driver
	guard      *fencing.Guard
	dir        *directory.Directory
	cluster    *metadata.Cluster
	calls      *peers.Caller
	peers      *peers.Tracker
	health     *peers.Health
	disk       *disk.Disk
	proposer   *route.Proposer
	times      *atomic.Pointer[times]
	strain     *upkeep.Shared[plan.Strain]
	operations *operations
	roster     *Roster
	reports    *Reports
	handovers  *Handovers

	changes chan func(context.Context) // see inTurn

	chooser plan.Chooser               // owned by choose
	choice  upkeep.Shared[plan.Choice] // its last one
	telling sync.Mutex                 // held while the driver is told the timing
}

// Settings returns the durations that this node uses now.
func (k *Timekeeper) Settings() Settings { return k.times.Load().settings }

// Committed returns the timing that the cluster has committed, as far as this node knows.
// there is false before the first primary has committed one. adopted is true if this node uses
// it.
func (k *Timekeeper) Committed() (committed fsm.Timing, there, adopted bool) {
	committed, revision := k.cluster.State().Timing()
	return committed, revision != 0, k.times.Load().basis() == plan.Basis{Revision: revision}
}

// Distance returns that of the farthest node.
func (k *Timekeeper) Distance() pace.Distance { return k.calls.Distance() }

// inTurn changes the timing of this node when no other change runs. The change goes on if ctx ends.
func (k *Timekeeper) inTurn(ctx context.Context, change func(context.Context) error) error {
	done := make(chan error, 1)
	select {
	case k.changes <- func(ctx context.Context) { done <- change(ctx) }:
	case <-ctx.Done():
	case <-k.life.Done():
		return ErrNotJoined
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("adopt the timing of the cluster: %w", context.Cause(ctx))
	}
}

// takeTurns carries out the changes of inTurn.
func (k *Timekeeper) takeTurns() {
	for {
		select {
		case change := <-k.changes:
			ctx, cancel := context.WithTimeout(k.life, pace.Patience)
			change(ctx)
			cancel()
		case <-k.life.Done():
			return
		}
	}
}

// adopt makes this node use the committed timing of a revision or a later one. It returns when Raft knows a leader
// again. Until then this node does not count for a quorum, and no other one should restart.
func (k *Timekeeper) adopt(ctx context.Context, revision uint64) error {
	return k.inTurn(ctx, func(ctx context.Context) error {
		if err := k.fsm.Wait(ctx, revision); err != nil {
			return err
		}
		committed, latest := k.cluster.State().Timing()
		if !k.times.Load().basisAt(committed, latest).Adopts(latest) {
			return nil
		}
		leader, _ := k.raft.Leader()
		if restarted, err := k.useTiming(&directory.AdoptedTiming{Timing: committed, Revision: latest}); !restarted {
			return err
		}
		if leader == k.local {
			_ = k.raft.Stand(ctx) // otherwise the election comes by itself
		}
		for leader, _ = k.raft.Leader(); leader == protocol.NoNode; leader, _ = k.raft.Leader() {
			if !upkeep.Pause(ctx, route.LeaderPollInterval) {
				return fmt.Errorf("wait for a leader: %w", context.Cause(ctx))
			}
		}
		return nil
	})
}

// useTiming saves a timing, so that the next start begins with it. It restarts Raft, which cannot change its
// timeouts otherwise.
func (k *Timekeeper) useTiming(t *directory.AdoptedTiming) (restarted bool, err error) {
	if !k.dir.Own().Joined {
		return false, ErrNotJoined
	}
	if err := k.dir.Amend(func(i *Identity) { i.Timing = t }); err != nil {
		return false, err
	}
	return k.switchTo(t)
}

// switchTo makes this node use a timing that it has saved.
func (k *Timekeeper) switchTo(t *directory.AdoptedTiming) (restarted bool, err error) {
	before, after := k.times.Load(), k.cfg.timesFor(t)
	how := ""
	if t.Automatic {
		how = "; the cluster chooses it"
	} else if before.origin.Automatic {
		how = "; it is pinned"
	}
	how += strings.TrimSuffix(": "+t.Reason, ": ")
	if after.settings == before.settings {
		k.times.Store(after)
		if t.Automatic != before.origin.Automatic {
			k.announce(fmt.Sprintf("the health check timeout is %v%s", t.CheckTimeout, how))
		}
		return false, nil
	}
	for {
		err := k.raft.Restart(raftConfig(k.local, after.Timing, k.cfg.RaftLogger), after.Stall)
		if err == nil {
			break
		}
		k.log.Warn("cannot restart Raft with other timeouts yet", "error", err)
		if !upkeep.Pause(k.life, pace.Poll) { // without Raft this node is useless, so only the end of the node ends this
			return false, err
		}
	}
	k.times.Store(after)
	k.health.SetTimeout(after.Alive)
	k.announce(fmt.Sprintf("the health check timeout is %v now, and was %v%s", after.settings.CheckTimeout,
		before.settings.CheckTimeout, how))
	return true, nil
}

// announce gives the driver the timing of this node, and its journal a description of the change.
func (k *Timekeeper) announce(change string) {
	k.telling.Lock()
	defer k.telling.Unlock()
	now := k.times.Load()
	k.driver.SetTiming(now.driver(), now.Stall, now.Poll, change)
}

// spread takes the steps that plan.Rollout decides.
func (k *Timekeeper) spread() {
	var rollout plan.Rollout
	for wait := pace.Poll; upkeep.Pause(k.life, wait); {
		v, own := k.cluster.View(k.driver), k.times.Load()
		committed, revision := k.cluster.State().Timing()
		leader, _ := k.raft.Leader()
		var members uint64
		for _, c := range k.cluster.State().MemberChanges() {
			members = max(members, c.Revision)
		}
		rollout.Begin(v, plan.Timings{Own: own.basisAt(committed, revision), Revision: revision,
			HasLeader: leader != protocol.NoNode,
			Members:   members,
			Same:      k.uses(own),
			Shorter:   committed.CheckTimeout < own.settings.CheckTimeout,
			Automatic: committed.Automatic, Gentle: committed.Gentle, Danger: k.choice.Load().Danger,
			Lapsed: v.Primary && !leased(k.guard, v.Epoch),
			Stays:  v.Primary && !k.uses(own) && len(k.reports.table().Heirs()) == 0})
		others := k.peers.Snapshot()
		var reported []time.Duration
		for _, id := range v.Listed {
			r, _ := others.Report(id)
			reported = append(reported, r.CheckTimeout)
		}
		latest := k.Latest().CheckTimeout
		k.raft.BeatFor(plan.BeatFor(latest, reported...))
		k.raft.Endure(latest)
		wait = pace.Next(k.local, pace.Poll)
		next := func() (plan.TimingStep, bool) {
			_, now := k.cluster.State().Timing()
			return rollout.Next(now)
		}
		for step, due := next(); due; step, due = next() {
			switch err := k.take(step, own, revision); {
			case !k.life.Delayed(fmt.Sprintf("the timing of node %s", step.Node), err):
				rollout.Done(step)
			case errors.Is(err, ops.ErrPostponed):
				rollout.Postponed()
			case step.Do != plan.CommitReset:
				wait = pace.RetrySlow.First // most nodes that do not adopt a timing are down
			}
		}
	}
}

// uses reports whether the committed timing has the durations of own, so that its adoption does not restart Raft.
func (k *Timekeeper) uses(own *times) bool {
	committed, _ := k.cluster.State().Timing()
	return k.cfg.timesFor(&directory.AdoptedTiming{Timing: committed}).settings == own.settings
}

// take carries out a step that was planned with this node's timing and the revision of the committed one.
func (k *Timekeeper) take(step plan.TimingStep, own *times, revision uint64) error {
	handover := ops.Housekeeping{Kind: ops.Timing, For: "a change of the timing", Spares: ops.Transactions}
	committed, _ := k.cluster.State().Timing()
	if committed.Gentle {
		handover.Kind, handover.Spares = ops.Handover, ops.Work
	}
	switch {
	case step.Do == plan.CommitSettings:
		first := own.timing()
		first.Mark = k.cluster.Mark(cmp.Or(first.Reason, "the settings of the first primary"))
		return k.commit(first, revision)
	case step.Do == plan.CommitReset:
		return k.commit(metadata.Anew(*own.reset, committed), revision)
	case step.Do == plan.HandOver:
		handover.To = step.Node
		return k.handovers.housekeep(k.life, handover)
	case step.Node == k.local && !k.uses(own):
		return k.handovers.interrupt(k.life, handover, func(ctx context.Context) error { return k.adopt(ctx, revision) })
	case step.Node == k.local:
		return k.adopt(k.life, revision)
	}
	ctx, cancel := context.WithTimeout(k.life, 2*k.calls.Distance(step.Node).Answer()) // the primary asks again later
	defer cancel()
	_, err := peers.Tell(ctx, k.calls, step.Node, protocol.ForwardRequest{Kind: protocol.ForwardAdoptTiming,
		Payload: binary.LittleEndian.AppendUint64(nil, revision)})
	return err
}

// commit commits a timing in place of a revision, unless an operator or another node was faster.
func (k *Timekeeper) commit(t fsm.Timing, revision uint64) error {
	if t.Ordered = 0; t.Gentle {
		t.Ordered = metadata.Ordered(k.cluster.State().Timing()) // that of revision, or the entry is refused
	}
	write, err := fsm.TimingCommand(t)
	if err == nil {
		_, err = k.proposer.Propose(k.life, write, &revision)
	}
	if errors.As(err, new(*fsm.RevisionError)) {
		return nil
	}
	return err
}
