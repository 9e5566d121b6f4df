package core

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// proposer is the one path on which commands reach Raft.
type proposer struct {
	*env
	roster *Roster
}

// outcome waits for the result of a proposal.
type outcome = func() (fsm.Result, error)

func settled(result fsm.Result, err error) outcome {
	return func() (fsm.Result, error) { return result, err }
}

// commitRule commits a write of a reserved key, and returns when this node has applied it. Callers
// pass the error of the function that made the command, which is returned as a *fsm.RefusedError.
func (p *proposer) commitRule(ctx context.Context, c command.KvWrite, err error) error {
	if err != nil {
		return &fsm.RefusedError{Reason: err.Error()}
	}
	ctx, cancel := p.bounded(ctx)
	defer cancel()
	result, err := p.propose(ctx, c, nil)
	if err == nil {
		_ = p.fsm.Wait(ctx, result.Index) // the rule is committed, even if this node lags
	}
	return err
}

// propose is submit in one step.
func (p *proposer) propose(ctx context.Context, c command.Command, revision *uint64) (fsm.Result, error) {
	wait, _ := p.submit(ctx, c, revision)
	return wait()
}

// submit commits a command at the leader, also for a reserved key. With a revision, it is a write that takes place
// only if its key has that revision. begun is false if nothing happens before wait is called.
func (p *proposer) submit(ctx context.Context, c command.Command, revision *uint64) (wait outcome, begun bool) {
	data, err := command.Encode(c)
	if err != nil {
		return settled(fsm.Result{}, fmt.Errorf("encode %s: %w", c.Name(), err)), true
	}
	if p.life.Err() != nil {
		return settled(fsm.Result{}, p.closed()), true
	}
	write, _ := c.(command.KvWrite)
	e, limit := entry{data: data}, p.newBudget(ctx)
	forward := protocol.ForwardRequest{Kind: protocol.ForwardPropose, Payload: data}
	var first outcome
	if revision != nil {
		e.holds, forward.Kind = hasRevision(write.Key, *revision), protocol.ForwardProposeIf
		forward.Payload = append(binary.LittleEndian.AppendUint64(nil, *revision), data...)
	} else if leader, _ := p.raft.Leader(); leader == p.cfg.Local {
		first = p.appendHere(limit.try, e)
	}
	return func() (result fsm.Result, err error) {
		defer limit.cancel()
		if first != nil {
			if result, err = first(); err == nil {
				return result, result.Err()
			}
		}
		var again fsm.Result // on the heap, unlike result
		err = p.leader.insist(limit, err, request{
			what: "propose " + c.Name(),
			here: func(ctx context.Context) (err error) {
				again, err = p.appendHere(ctx, e)()
				return err
			},
			forward: forward,
			reply:   func(payload []byte) error { return json.Unmarshal(payload, &again) },
		})
		if differs, is := errors.AsType[*fsm.RevisionError](err); is && revision != nil {
			err = &fsm.RevisionError{Key: bytes.Clone(write.Key), Want: *revision, Have: differs.Have}
		}
		return again, cmp.Or(err, again.Err())
	}, first != nil
}

// entry is a canonical command on its way into Raft's log.
type entry struct {
	data  []byte
	holds func(*fsm.State) error // must return nil for the state that the entry follows; nil: no condition
}

// hasRevision returns the condition that a key has a revision.
func hasRevision(key []byte, want uint64) func(*fsm.State) error {
	return func(s *fsm.State) error {
		if have := s.KVRevision(key); have != want {
			return &fsm.RevisionError{Key: bytes.Clone(key), Want: want, Have: have}
		}
		return nil
	}
}

// commitHere commits a write under the conditions of e, only if this node leads.
func (p *proposer) commitHere(ctx context.Context, write command.KvWrite, e entry) (err error) {
	if e.data, err = command.Encode(write); err != nil {
		return err
	}
	ctx, cancel := p.bounded(ctx)
	defer cancel()
	result, err := p.appendHere(ctx, e)()
	return cmp.Or(err, result.Err())
}

// appendHere passes an entry to Raft, if this node leads. Every proposal of this package ends here.
func (p *proposer) appendHere(ctx context.Context, e entry) outcome {
	if p.pledged() { // a single voter still leads
		return settled(fsm.Result{}, errPledged)
	}
	if name := command.Needs(e.data); name != "" {
		if id := p.roster.lacksCommand(name); id != protocol.NoNode {
			return settled(fsm.Result{Refused: fmt.Sprintf(
				"node %s may not know the command: start it, and upgrade it if its version is older", id)}, nil)
		}
	}
	if e.holds == nil {
		wait := p.raft.Submit(ctx, e.data)
		return func() (fsm.Result, error) { return resultOf(wait()) }
	}
	return settled(resultOf(p.raft.ProposeIf(ctx, e.data, func() (err error) {
		if err = p.fsm.Halted(); err == nil { // a halted state machine lacks everything that was committed since
			p.fsm.Read(func(s *fsm.State) { err = e.holds(s) })
		}
		return err
	})))
}

func resultOf(response any, _ uint64, err error) (fsm.Result, error) {
	result, ok := response.(fsm.Result)
	if err == nil && !ok {
		err = fmt.Errorf("the state machine answered with a %T", response)
	}
	return result, err
}

// serveProposal answers protocol.ForwardPropose and protocol.ForwardProposeIf.
func (p *proposer) serveProposal(ctx context.Context, r protocol.ForwardRequest) ([]byte, error) {
	e := entry{data: r.Payload}
	if r.Kind == protocol.ForwardProposeIf {
		if len(r.Payload) < 8 {
			return nil, fmt.Errorf("a conditional write of %d bytes: the revision alone takes 8", len(r.Payload))
		}
		c, err := command.Decode(r.Payload[8:])
		if err != nil {
			return nil, err
		}
		write, ok := c.(command.KvWrite)
		if !ok {
			return nil, fmt.Errorf("a %s cannot depend on a revision", c.Name())
		}
		e = entry{data: r.Payload[8:], holds: hasRevision(write.Key, binary.LittleEndian.Uint64(r.Payload))}
	}
	result, err := p.appendHere(ctx, e)()
	if err != nil {
		return nil, err
	}
	return json.Marshal(result)
}
