package core

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan"
	"github.com/aiondb/aiondb-ha/protocol"
)

// AdoptedTiming is the timing of the cluster that a node has adopted.
type AdoptedTiming struct {
	fsm.Timing
	Revision uint64 `json:"revision"`        // see fsm.State.Timing
	Reset    bool   `json:"reset,omitempty"` // it is not committed, and replaces that revision
}

// times is the timing that a node uses.
type times struct {
	Timing
	settings Settings
	revision uint64      // 0: it comes from the node's own settings
	reset    *fsm.Timing // nil: it does not come from a reset
}

func (t *times) basis() plan.Basis {
	return plan.Basis{Revision: t.revision, Reset: t.reset != nil}
}

// timesFor returns what follows from the adopted timing, or from the node's own settings if
// adopted is nil.
func (c Config) timesFor(adopted *AdoptedTiming) *times {
	t := &times{settings: c.Settings}
	if adopted != nil {
		t.revision = adopted.Revision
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
	*env
	proposer  *proposer
	handovers *Handovers
	changes   chan func(context.Context) // see inTurn
}

// Settings returns the durations that this node uses now.
func (k *Timekeeper) Settings() Settings { return k.times.Load().settings }

// Committed returns the timing that the cluster has committed, as far as this node knows.
// there is false before the first primary has committed one. adopted is true if this node uses
// it.
func (k *Timekeeper) Committed() (committed fsm.Timing, there, adopted bool) {
	committed, revision := k.state().Timing()
	return committed, revision != 0, k.times.Load().basis() == plan.Basis{Revision: revision}
}

// silencesPerTimeout is how many silences of a leader must fit into the health check timeout.
const silencesPerTimeout = 2

// SilenceWarning returns a warning if leaders are silent for so long that they are nearly
// replaced, with the remedy. It is "" if they are not.
func (k *Timekeeper) SilenceWarning() string {
	return tooSilent(k.raft.LongestSilence(), k.times.Load().Heartbeat, k.advised())
}

// timeoutForSilence returns the health check timeout that a silence of the leader calls for, 0 if the present one
// is enough.
func timeoutForSilence(silence, timeout time.Duration) time.Duration {
	if silence*silencesPerTimeout <= timeout {
		return 0
	}
	// A silence beyond the timeout is an outage, and no measure of the load.
	return plan.RoundUp(2 * silencesPerTimeout * min(silence, timeout))
}

func tooSilent(silence, timeout, advised time.Duration) string {
	needed := timeoutForSilence(silence, timeout)
	if needed == 0 {
		return ""
	}
	return fmt.Sprintf("the leader was silent for %v recently, and is replaced after %v: the machines or the network are "+
		"overloaded, and the cluster may fail over for no other reason; run `aiondb-ha timing set %v`",
		silence.Round(time.Millisecond), timeout, max(needed, advised))
}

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
		committed, latest := k.state().Timing()
		if !k.times.Load().basis().Adopts(latest) {
			return nil
		}
		leader, _ := k.raft.Leader()
		if restarted, err := k.useTiming(&AdoptedTiming{Timing: committed, Revision: latest}); !restarted {
			return err
		}
		if leader == k.cfg.Local {
			_ = k.raft.Stand(ctx) // otherwise the election comes by itself
		}
		for leader, _ = k.raft.Leader(); leader == protocol.NoNode; leader, _ = k.raft.Leader() {
			if !pause(ctx, leaderPollInterval) {
				return fmt.Errorf("wait for a leader: %w", context.Cause(ctx))
			}
		}
		return nil
	})
}

// useTiming saves a timing, so that the next start begins with it. It restarts Raft, which cannot change its
// timeouts otherwise.
func (k *Timekeeper) useTiming(t *AdoptedTiming) (restarted bool, err error) {
	before := k.times.Load()
	if !k.dir.own().Joined {
		return false, ErrNotJoined
	}
	if err := k.dir.amend(func(i *Identity) { i.Timing = t }); err != nil {
		return false, err
	}
	after := k.cfg.timesFor(t)
	if after.settings == before.settings {
		k.times.Store(after)
		return false, nil
	}
	for {
		err := k.raft.Restart(raftConfig(k.cfg.Local, after.Timing, k.cfg.RaftLogger), after.Stall)
		if err == nil {
			break
		}
		k.cfg.Logger.Warn("cannot restart Raft with other timeouts yet", "error", err)
		if !pause(k.life, pace.Poll) { // without Raft this node is useless, so only the end of the node ends this
			return false, err
		}
	}
	k.times.Store(after)
	k.health.setTimeout(after.Alive)
	k.driver.SetTiming(after.driver(), after.Stall, after.Poll, fmt.Sprintf(
		"the health check timeout is %v now, and was %v%s", after.settings.CheckTimeout, before.settings.CheckTimeout,
		strings.TrimSuffix(": "+t.Reason, ": ")))
	return true, nil
}

// spread takes the steps that plan.Rollout decides.
func (k *Timekeeper) spread() {
	var rollout plan.Rollout
	for wait := pace.Poll; pause(k.life, wait); {
		v, own := k.view(), k.times.Load()
		committed, revision := k.state().Timing()
		leader, _ := k.raft.Leader()
		rollout.Begin(v, plan.Timings{Own: own.basis(), Revision: revision, HasLeader: leader != protocol.NoNode,
			Same:    k.uses(own),
			Shorter: committed.CheckTimeout < own.settings.CheckTimeout})
		wait = pace.Next(k.cfg.Local, pace.Poll)
		for step, due := rollout.Next(); due; step, due = rollout.Next() {
			if !k.delayed(fmt.Sprintf("the timing of node %s", step.Node), k.take(step, own, revision)) {
				rollout.Done(step)
			} else if step.Do != plan.CommitReset {
				wait = pace.RetrySlow.First // most nodes that do not adopt a timing are down
			}
		}
	}
}

// uses reports whether the committed timing has the durations of own, so that its adoption does not restart Raft.
func (k *Timekeeper) uses(own *times) bool {
	committed, _ := k.state().Timing()
	return k.cfg.timesFor(&AdoptedTiming{Timing: committed}).settings == own.settings
}

// take carries out a step that was planned with this node's timing and the revision of the committed one.
func (k *Timekeeper) take(step plan.TimingStep, own *times, revision uint64) error {
	switch {
	case step.Do == plan.CommitSettings:
		s := own.settings
		return k.commit(fsm.Timing{CheckInterval: s.CheckInterval, CheckTimeout: s.CheckTimeout,
			ElectionTimeout: s.ElectionTimeout, Mark: k.mark("the settings of the first primary")}, revision)
	case step.Do == plan.CommitReset:
		return k.commit(*own.reset, revision)
	case step.Do == plan.HandOver:
		return k.handovers.start(k.life, step.Node)
	case step.Node == k.cfg.Local && !k.uses(own):
		return k.handovers.interrupt(k.life, "a change of the timing", func(ctx context.Context) error {
			return k.adopt(ctx, revision)
		})
	case step.Node == k.cfg.Local:
		return k.adopt(k.life, revision)
	}
	ctx, cancel := context.WithTimeout(k.life, 2*pace.Near.Answer()) // the primary asks again later
	defer cancel()
	_, err := tell(ctx, k.cfg.Peers, step.Node, protocol.ForwardRequest{Kind: protocol.ForwardAdoptTiming,
		Payload: binary.LittleEndian.AppendUint64(nil, revision)})
	return err
}

// commit commits a timing in place of a revision, unless an operator or another node was faster.
func (k *Timekeeper) commit(t fsm.Timing, revision uint64) error {
	write, err := fsm.TimingCommand(t)
	if err == nil {
		_, err = k.proposer.propose(k.life, write, &revision)
	}
	if errors.As(err, new(*fsm.RevisionError)) {
		return nil
	}
	return err
}
