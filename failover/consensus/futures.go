package consensus

import (
	"context"
	"errors"
	"fmt"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/raftfuture"
	"github.com/hashicorp/raft"
)

var endingWith = raftfuture.EndingWith

// await waits for a future and translates its error. The goroutine behind it ends with the
// future, which Raft answers at the latest when leadership ends.
func (c *Consensus) await(ctx context.Context, future raft.Future) error {
	return await(ctx, c.ask(func() error { return c.translate(endingWith(c.done, future).Error()) }))
}

// await waits for the outcome of something that Raft has taken.
func await(ctx context.Context, known <-chan error) error {
	select {
	case err := <-known:
		if refused := errors.Is(err, failover.ErrClosed) || errors.Is(err, errRestarting); refused &&
			!errors.Is(err, failover.ErrOutcomeUnknown) {
			err = fmt.Errorf("%w: %w", failover.ErrOutcomeUnknown, err) // Raft has the entry already
		}
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", failover.ErrOutcomeUnknown, context.Cause(ctx))
	}
}

// outcome is a future that calls a function when its outcome is known.
type outcome struct {
	raft.Future
	told func()
}

func (o outcome) Error() error {
	defer o.told()
	return o.Future.Error()
}

// translate converts Raft's errors to those of package failover. The outcome of an unknown
// error is unknown.
func (c *Consensus) translate(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, errOtherTerm):
		return c.notLeader()
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("%w: Raft did not take the entry in time", failover.ErrNoQuorum)
	case errors.Is(err, raft.ErrRaftShutdown):
		return fmt.Errorf("%w: %w", failover.ErrOutcomeUnknown, failover.ErrClosed)
	}
	return fmt.Errorf("%w: %w", failover.ErrOutcomeUnknown, err)
}

func (c *Consensus) notLeader() error {
	leader, _ := c.Leader()
	return &failover.NotLeaderError{Leader: leader}
}

// unanswered returns the kind of error of a request whose context has ended before anything was done. Only a deadline
// points to the quorum: a caller may cancel at any time.
func unanswered(ctx context.Context) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return context.Canceled
	}
	return failover.ErrNoQuorum
}
