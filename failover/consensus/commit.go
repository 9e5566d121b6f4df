package consensus

import (
	"context"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// CommitNoop commits an entry that changes nothing and returns its term.
//
// The term is correct for this reason: an entry gets the term that Raft is in when the
// leader appends it, which happens between the two readings below. Raft's term never
// decreases, so if both readings are equal, it is the term of the entry. Success means that
// the entry is committed and applied here. So this node was the leader of that term, and
// its state machine has everything that was committed before.
func (c *Consensus) CommitNoop(ctx context.Context) (protocol.Epoch, error) {
	noop, err := command.Encode(command.Noop{})
	if err != nil {
		return 0, err
	}
	before := c.Raft().CurrentTerm()
	if _, _, err := c.Propose(ctx, noop); err != nil {
		return 0, fmt.Errorf("commit the leader's first entry: %w", err)
	}
	if after := c.Raft().CurrentTerm(); after != before {
		return 0, fmt.Errorf("commit the leader's first entry: %w: the term went from %d to %d meanwhile",
			failover.ErrNotLeader, before, after)
	}
	c.prove(before)
	return protocol.Epoch(before), nil
}

// prove records that this node has committed an entry of its own in term.
func (c *Consensus) prove(term uint64) {
	proven := &c.transport.replication.proven
	for old := proven.Load(); old < term && !proven.CompareAndSwap(old, term); old = proven.Load() {
	}
}

// CommitFork commits a line of the timeline history. The error wraps fsm.ErrRefused if the
// state machine refuses it.
func (c *Consensus) CommitFork(ctx context.Context, f protocol.Fork) error {
	write, err := fsm.ForkCommand(f)
	if err != nil {
		return fmt.Errorf("commit the fork of epoch %d: %w", f.Epoch, err)
	}
	if err := c.commit(ctx, write); err != nil {
		return fmt.Errorf("commit the fork of epoch %d: %w", f.Epoch, err)
	}
	c.spread(ctx)
	return nil
}

// CommitPermit commits an exception to the rules for one node.
func (c *Consensus) CommitPermit(ctx context.Context, p machine.Permit) error {
	write, err := fsm.PermitCommand(fsm.Permit{NodeID: p.Node, After: p.After, Lossless: p.Lossless,
		Mark: fsm.Mark{At: time.Now().UTC(), Reason: "a planned switchover"}})
	if err == nil {
		err = c.commit(ctx, write)
	}
	if err != nil {
		return fmt.Errorf("commit the permit for node %d: %w", p.Node, err)
	}
	return nil
}

// CommitEstablished commits that a write quorum has the timeline of epoch.
func (c *Consensus) CommitEstablished(ctx context.Context, epoch protocol.Epoch) error {
	if err := c.commit(ctx, fsm.EstablishedCommand(epoch)); err != nil {
		return fmt.Errorf("commit that a quorum has the timeline of epoch %d: %w", epoch, err)
	}
	return nil
}

// commit commits a write. The error may be a refusal of the state machine.
func (c *Consensus) commit(ctx context.Context, write command.KvWrite) error {
	data, err := command.Encode(write)
	if err != nil {
		return err
	}
	response, _, err := c.propose(ctx, proposal{data: data, urgent: true})
	if err != nil {
		return err
	}
	if result, is := response.(fsm.Result); is {
		return result.Err()
	}
	return nil
}

// spread proposes one more entry and does not wait for it. Followers learn of a commit with
// the next message, and this entry is one. So their databases follow the new primary at
// once.
func (c *Consensus) spread(ctx context.Context) {
	deadline, bounded := ctx.Deadline()
	noop, err := command.Encode(command.Noop{})
	if err == nil && bounded {
		c.Raft().Apply(noop, max(time.Until(deadline), pace.PollUrgent))
	}
}
