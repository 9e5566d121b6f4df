package consensus

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// Propose commits data, an encoded command, if this node leads. It returns the answer of
// the state machine and the index of the entry. If the answer is an error, Propose returns
// it: the entry is committed, and this node could not apply it.
//
// Propose waits while leadership is being transferred, and while maxUnderWay bytes of
// earlier proposals are not committed. A write of a key also waits for
// conditional writes of that key (ProposeIf). Data that is not a command is rejected.
func (c *Consensus) Propose(ctx context.Context, data []byte) (response any, index uint64, err error) {
	return c.propose(ctx, proposal{data: data})
}

// proposal is a command on its way to Raft.
type proposal struct {
	data   []byte
	term   uint64 // in which it must be appended; 0: any
	urgent bool   // does not wait for other proposals to be committed: a failover depends on it
}

func (c *Consensus) propose(ctx context.Context, p proposal) (response any, index uint64, err error) {
	return c.begin(ctx, p)()
}

// Submit passes data to Raft like Propose, and returns a function that waits for the outcome. Entries
// that one goroutine submits in a row are stored together.
func (c *Consensus) Submit(ctx context.Context, data []byte) (wait func() (response any, index uint64, err error)) {
	return c.begin(ctx, proposal{data: data})
}

func (c *Consensus) begin(ctx context.Context, p proposal) (wait waiter) {
	keys, err := writtenKeys(p.data)
	if err != nil {
		return failed(err)
	}
	unlock, err := c.keys.share(ctx, c.done, keys)
	if err != nil {
		return failed(err)
	}
	return c.apply(ctx, p, unlock)
}

// waiter waits for the outcome of an entry.
type waiter = func() (response any, index uint64, err error)

func failed(err error) waiter { return func() (any, uint64, error) { return nil, 0, err } }

// apply passes p to Raft. It calls unlock when Raft knows the outcome, which may be after
// ctx has ended.
func (c *Consensus) apply(ctx context.Context, p proposal, unlock func()) waiter {
	size := len(p.data)
	if p.urgent {
		size = 0
	}
	if err := c.proposals.enter(ctx, c.done, size); err != nil {
		unlock()
		return failed(err)
	}
	told := func() {
		c.proposals.leave(size)
		unlock()
	}
	timeout := defaultTimeout
	if deadline, bounded := ctx.Deadline(); bounded {
		timeout = time.Until(deadline)
	}
	if timeout <= 0 || ctx.Err() != nil {
		told()
		return failed(fmt.Errorf("%w: no time left to propose", unanswered(ctx)))
	}
	entry := raft.Log{Data: p.data}
	if p.term != 0 {
		// It may have waited for long. KeepTerms would reject it too, at a higher price.
		if c.Raft().CurrentTerm() != p.term {
			told()
			return failed(c.notLeader())
		}
		entry.Extensions = binary.LittleEndian.AppendUint64([]byte(termMark), p.term)
	}
	future := c.Raft().ApplyLog(entry, timeout)
	known := c.ask(func() error { return c.translate(outcome{endingWith(c.done, future), told}.Error()) })
	return func() (any, uint64, error) {
		if err := await(ctx, known); err != nil {
			return nil, 0, err
		}
		response := future.Response()
		if failed, is := response.(error); is {
			return nil, future.Index(), fmt.Errorf("committed, but not applied here: %w", failed)
		}
		return response, future.Index(), nil
	}
}
