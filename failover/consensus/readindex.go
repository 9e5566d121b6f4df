package consensus

import (
	"context"
	"errors"
	"fmt"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/raft"
)

// ReadIndex returns an index with this property: a state that has applied it contains every
// write that was acknowledged before ReadIndex was called. It works on the leader only.
//
// The commit index of a leader has that property if an entry of the leader's own term is
// committed, and if the node still led when the read began. So ReadIndex commits such an
// entry if there is none yet, reads the commit index, and waits until a quorum has
// confirmed a message that was sent after the read began.
//
// Raft's VerifyLeader is not enough. It also counts answers to earlier messages, and those
// of non-voters, so a leader that was just resumed could read stale data. Here it only
// makes Raft send heartbeats at once, and reports a lost leadership.
func (c *Consensus) ReadIndex(ctx context.Context) (uint64, error) {
	return c.reads.together(ctx, c.readIndex)
}

func (c *Consensus) readIndex(ctx context.Context) (uint64, error) {
	began := c.transport.clock()
	term, err := c.ownTerm(ctx)
	if err != nil {
		return 0, fmt.Errorf("read index: %w", err)
	}
	index := c.Raft().CommitIndex()
	// It ends with the leadership.
	failed := c.ask(func() error { return c.translate(endingWith(c.done, c.Raft().VerifyLeader()).Error()) })
	if err := c.transport.awaitQuorum(ctx, protocol.Epoch(term), began, failed); err != nil {
		return 0, fmt.Errorf("read index: %w", ofRead(ctx, err))
	}
	return index, nil
}

// ownTerm returns the term in which this node leads, once an entry of its own is committed
// in that term and applied here. Its errors are those of a read: nothing was done.
func (c *Consensus) ownTerm(ctx context.Context) (uint64, error) {
	term := c.Raft().CurrentTerm()
	if c.Raft().State() != raft.Leader {
		return 0, c.notLeader()
	}
	if c.transport.replication.proven.Load() == term {
		return term, nil
	}
	epoch, err := c.CommitNoop(ctx)
	return uint64(epoch), ofRead(ctx, err)
}

// ofRead converts the error of a step of a read to that of the read. A read changes
// nothing, so its outcome is never unknown. Any other failure means that this leadership
// has ended. Then another leader can be asked, unless ctx has ended.
func ofRead(ctx context.Context, err error) error {
	switch unknown := errors.Is(err, failover.ErrOutcomeUnknown); {
	case err == nil, !unknown && (errors.Is(err, failover.ErrNotLeader) || errors.Is(err, failover.ErrNoQuorum)):
		return err
	case ctx.Err() != nil:
		return fmt.Errorf("%w: %s", unanswered(ctx), err.Error())
	case errors.Is(err, failover.ErrClosed):
		return fmt.Errorf("%w: %s", failover.ErrClosed, err.Error())
	}
	return fmt.Errorf("%w: %s", failover.ErrNotLeader, err.Error())
}
