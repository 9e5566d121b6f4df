package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The commands of one step of a restore are under way at the same time, so Raft stores many with one sync.
const (
	stepCommands = 1024
	stepBytes    = 256 << 10 // of their keys and values
)

// Restore is RestoreWith without options.
func (n *Node) Restore(ctx context.Context, from *fsm.State) (changed int, err error) {
	return n.RestoreWith(ctx, from, fsm.RestoreOptions{})
}

// RestoreWith carries out fsm.State.PlanRestore, and returns how many changes that took. It may be called on
// any node, and again after an error. ha.Node.RestoreWith has the whole contract.
func (n *Node) RestoreWith(ctx context.Context, from *fsm.State, o fsm.RestoreOptions) (changed int, err error) {
	r := restoration{node: n, patience: cmp.Or(o.Patience, n.calls.Distance().Work())}
	plan, err := r.prepare(ctx, from, o)
	if err != nil {
		return 0, err
	}
	r.report = func() {
		if o.Progress != nil {
			o.Progress(r.changed, plan.Notes)
		}
	}
	r.report()
	if plan.NewRevisions != nil {
		limited, cancel := context.WithTimeout(ctx, r.patience)
		defer cancel()
		if _, err := n.proposer.Propose(limited, plan.NewRevisions, nil); err != nil {
			return 0, fmt.Errorf("begin new revisions: %w", err)
		}
		r.report()
	}
	for _, phase := range plan.Phases {
		for step := range inSteps(phase) {
			if err := r.commit(ctx, step); err != nil {
				return r.changed, fmt.Errorf("%w: restored in part, %d changes: repeat this: %w",
					failover.ErrOutcomeUnknown, r.changed, err)
			}
		}
	}
	return r.changed, nil
}

// restoration is a restore in progress.
type restoration struct {
	node     *Node
	patience time.Duration
	report   func()
	changed  int
}

func (r *restoration) prepare(ctx context.Context, from *fsm.State, o fsm.RestoreOptions) (fsm.RestorePlan, error) {
	ctx, cancel := context.WithTimeout(ctx, r.patience)
	defer cancel()
	now, err := r.node.leader.Latest(ctx)
	if err != nil {
		return fsm.RestorePlan{}, err
	}
	older := r.node.peers.Snapshot().Lacks(command.RevisionOffsetKey, r.node.cluster.Listed())
	return now.PlanRestore(from, o, older, time.Now())
}

// inSteps groups commands by stepCommands and stepBytes.
func inSteps(commands iter.Seq[command.Command]) iter.Seq[[]command.Command] {
	return func(yield func([]command.Command) bool) {
		var step []command.Command
		size := 0
		for c := range commands {
			switch c := c.(type) {
			case command.KvWrite:
				size += len(c.Key) + len(c.Value)
			case command.UpdateConfig:
				size += len(c.Key) + len(c.Value)
			}
			if step = append(step, c); len(step) == stepCommands || size >= stepBytes {
				if !yield(step) {
					return
				}
				step, size = nil, 0
			}
		}
		if len(step) > 0 {
			yield(step)
		}
	}
}

// commit commits a step. It outlasts a change of the leader, and gives up after patience without progress.
func (r *restoration) commit(ctx context.Context, step []command.Command) error {
	if dry.Run(ctx) {
		r.changed += len(step)
		r.report()
		return ctx.Err()
	}
	for progress := time.Now(); ; {
		limited, cancel := context.WithDeadline(ctx, progress.Add(r.patience))
		left, err := r.try(limited, step)
		cancel()
		if len(left) < len(step) {
			r.changed += len(step) - len(left)
			r.report()
			step, progress = left, time.Now()
		}
		passing := errors.Is(err, failover.ErrOutcomeUnknown) || errors.Is(err, failover.ErrNotLeader) ||
			errors.Is(err, failover.ErrNoQuorum) || errors.Is(err, context.DeadlineExceeded)
		// With less time left, a try could not find out that the quorum is missing.
		if !passing || ctx.Err() != nil || time.Since(progress) > r.patience*2/3 {
			return err
		}
	}
}

// try proposes a step. It returns the commands that may have failed, and the first error. A follower forwards
// keys in one request, because only a few requests to a node run at the same time.
func (r *restoration) try(ctx context.Context, step []command.Command) ([]command.Command, error) {
	n := r.node
	var batch command.KvBatch
	for _, c := range step {
		if write, is := c.(command.KvWrite); is {
			batch.Writes = append(batch.Writes, write)
		}
	}
	data, err := command.Encode(batch)
	if err != nil || len(batch.Writes) < len(step) ||
		n.peers.Snapshot().Lacks(command.RevisionOffsetKey, n.cluster.Listed()) != protocol.NoNode {
		return proposeAll(ctx, n, step) // the version that introduced that key also introduced the request
	}
	err = n.leader.Do(ctx, route.Request{
		What: "write keys",
		Here: func(ctx context.Context) (err error) {
			step, err = proposeAll(ctx, n, step)
			return err
		},
		Forward: protocol.ForwardRequest{Kind: protocol.ForwardWrites, Payload: data},
	})
	if err != nil {
		return step, err
	}
	return nil, nil
}

// serveWrites answers protocol.ForwardWrites.
func (n *Node) serveWrites(ctx context.Context, payload []byte) error {
	c, err := command.Decode(payload)
	batch, is := c.(command.KvBatch)
	if !is || len(batch.Writes) > stepCommands {
		return errors.Join(fmt.Errorf("want a batch of at most %d writes", stepCommands), err)
	}
	_, err = proposeAll(ctx, n, batch.Writes)
	return err
}

// proposeAll proposes all commands at once. It returns those that have failed, and the first error.
func proposeAll[C command.Command](ctx context.Context, n *Node, step []C) (left []C, first error) {
	waits := make([]func() (fsm.Result, error), len(step))
	for i, c := range step {
		if write, is := any(c).(command.KvWrite); is {
			waits[i] = n.Submit(ctx, write, nil)
		} else {
			waits[i] = begin(func() (fsm.Result, error) { return n.Propose(ctx, c) })
		}
	}
	for i, wait := range waits {
		if _, err := wait(); err != nil {
			left, first = append(left, step[i]), cmp.Or(first, err)
		}
	}
	return left, first
}
