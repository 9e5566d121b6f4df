package core

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core/route"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
)

// Propose commits a command to the replicated state and returns what it changed. It may
// be called on any node. Keys under fsm.ReservedPrefix are refused. ha.Node.Propose has
// the whole contract.
func (n *Node) Propose(ctx context.Context, c command.Command) (fsm.Result, error) {
	if kv, ok := c.(command.KvWrite); ok && !kv.DeletesSetting() {
		if err := refuseReserved(kv); err != nil {
			return fsm.Result{}, err
		}
	}
	return n.proposer.Propose(ctx, c, nil)
}

// ProposeIf is Propose for a write that takes place only if the key has that revision;
// otherwise the error is a *fsm.RevisionError. ha.Node.ProposeIf has the whole contract;
// consensus.Consensus.ProposeIf explains why no other write can come between the check
// and the write.
func (n *Node) ProposeIf(ctx context.Context, write command.KvWrite, revision uint64) (fsm.Result, error) {
	if err := refuseReserved(write); err != nil {
		return fsm.Result{}, err
	}
	return n.proposer.Propose(ctx, write, &revision)
}

// Submit is Propose, or ProposeIf if revision is not nil, in two steps: the second waits for the outcome, and must
// be called once. Of the writes that one goroutine submits in a row at the leader, those without a revision are
// stored together.
func (n *Node) Submit(ctx context.Context, write command.KvWrite, revision *uint64) func() (fsm.Result, error) {
	if err := refuseReserved(write); err != nil {
		return route.Settled(fsm.Result{}, err)
	}
	wait, begun := n.proposer.Submit(ctx, write, revision)
	if begun {
		return wait
	}
	return begin(wait)
}

// begin runs f in a goroutine, and returns a function that waits for its result.
func begin(f route.Outcome) route.Outcome {
	var result fsm.Result
	var err error
	var done sync.WaitGroup
	done.Go(func() { result, err = f() })
	return func() (fsm.Result, error) { done.Wait(); return result, err }
}

func refuseReserved(write command.KvWrite) error {
	if !bytes.HasPrefix(write.Key, []byte(fsm.ReservedPrefix)) {
		return nil
	}
	return &fsm.RefusedError{
		Reason: fmt.Sprintf("keys under %q are reserved for the cluster itself: choose another prefix", fsm.ReservedPrefix),
	}
}

// CommitRule commits a write of a reserved key; see proposer.commitRule.
func (n *Node) CommitRule(ctx context.Context, c command.KvWrite, err error) error {
	return n.proposer.CommitRule(ctx, c, err)
}

// Pause stops automatic failover. ha.Node.Pause has the whole contract.
func (n *Node) Pause(ctx context.Context, mark fsm.Mark) error {
	if err := n.operations.mayStart(ops.Pause); err != nil {
		return err
	}
	write, err := fsm.PauseCommand(mark)
	return n.CommitRule(ctx, write, err)
}

// Mark returns the origin of a rule that this node sets now, for the given reason.
func (n *Node) Mark(reason string) fsm.Mark { return n.cluster.Mark(reason) }

// Read calls read with the replicated state and returns how fresh it was. ha.Node.Read
// has the whole contract.
func (n *Node) Read(ctx context.Context, c fsm.Consistency, read func(*fsm.State)) (fsm.Freshness, error) {
	if c == fsm.Stale {
		at, known := n.Consensus.CurrentAt() // before the state is read, which may then be newer
		s := n.cluster.State()
		f := fsm.Freshness{Index: s.Revision(), Stale: true, AgeMS: -1}
		if read(s); known {
			f.AgeMS = (n.cfg.Clock() - at).Milliseconds() + 1 // rounded up
		}
		return f, nil
	}
	s, err := n.leader.Latest(ctx)
	if err != nil {
		return fsm.Freshness{}, err
	}
	read(s)
	return fsm.Freshness{Index: s.Revision()}, nil
}

// ContactAge returns how long ago, in ms, this node last heard from the leader; -1 if it never
// has. For the leader it is how long ago a quorum last followed it.
func (n *Node) ContactAge() int64 {
	last := n.Consensus.LastContact()
	if last.IsZero() {
		return -1
	}
	return time.Since(last).Milliseconds()
}
