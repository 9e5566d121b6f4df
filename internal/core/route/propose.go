package route

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/aiondb/aiondb-ha/failover/consensus"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/core/metadata"
	"github.com/aiondb/aiondb-ha/internal/core/peers"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Proposer is the one path on which commands reach Raft.
type Proposer struct {
	leader  *Router
	life    context.Context
	cluster *metadata.Cluster
	raft    *consensus.Consensus
	fsm     *fsm.FSM
	calls   *peers.Caller
	peers   *peers.Tracker
}

// NewProposer returns the Proposer of a node. The tracker tells it which commands the other members know.
func NewProposer(l *Router, tracker *peers.Tracker) *Proposer {
	return &Proposer{l, l.life, l.cluster, l.raft, l.fsm, l.calls, tracker}
}

// Outcome waits for the result of a proposal.
type Outcome = func() (fsm.Result, error)

// Settled returns an Outcome that is known already.
func Settled(result fsm.Result, err error) Outcome {
	return func() (fsm.Result, error) { return result, err }
}

// CommitRule commits a write of a reserved key, and returns when this node has applied it. Callers
// pass the error of the function that made the command, which is returned as a *fsm.RefusedError.
func (p *Proposer) CommitRule(ctx context.Context, c command.KvWrite, err error) error {
	if err != nil {
		return &fsm.RefusedError{Reason: err.Error()}
	}
	ctx, cancel := p.calls.Bounded(ctx)
	defer cancel()
	result, err := p.Propose(ctx, c, nil)
	if err == nil {
		_ = p.fsm.Wait(ctx, result.Index) // the rule is committed, even if this node lags
	}
	return err
}

// Propose is Submit in one step.
func (p *Proposer) Propose(ctx context.Context, c command.Command, revision *uint64) (fsm.Result, error) {
	wait, _ := p.Submit(ctx, c, revision)
	return wait()
}

// Submit commits a command at the leader, also for a reserved key. With a revision, it is a write that takes place
// only if its key has that revision. begun is false if nothing happens before wait is called.
func (p *Proposer) Submit(ctx context.Context, c command.Command, revision *uint64) (wait Outcome, begun bool) {
	data, err := command.Encode(c)
	if err != nil {
		return Settled(fsm.Result{}, fmt.Errorf("encode %s: %w", c.Name(), err)), true
	}
	if p.life.Err() != nil {
		return Settled(fsm.Result{}, p.cluster.Closed()), true
	}
	write, _ := c.(command.KvWrite)
	e, limit := Entry{data: data}, p.leader.newBudget(ctx)
	forward := protocol.ForwardRequest{Kind: protocol.ForwardPropose, Payload: data}
	if dry.Run(ctx) {
		defer limit.cancel()
		return Settled(p.rehearse(limit.all, c, data, revision)), true
	}
	var first Outcome
	if revision != nil {
		e.Holds, forward.Kind = HasRevision(write.Key, *revision), protocol.ForwardProposeIf
		forward.Payload = append(binary.LittleEndian.AppendUint64(nil, *revision), data...)
	} else if leader, _ := p.raft.Leader(); leader == p.cluster.Local {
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
		err = p.leader.insist(limit, err, Request{
			What: "propose " + c.Name(),
			Here: func(ctx context.Context) (err error) {
				again, err = p.appendHere(ctx, e)()
				return err
			},
			Forward: forward,
			reply:   func(payload []byte) error { return json.Unmarshal(payload, &again) },
		})
		if differs, is := errors.AsType[*fsm.RevisionError](err); is && revision != nil {
			err = &fsm.RevisionError{Key: bytes.Clone(write.Key), Want: *revision, Have: differs.Have}
		}
		return again, cmp.Or(err, again.Err())
	}, first != nil
}

// rehearse applies a command to a copy of the latest state. The result has no index, because there is no entry.
func (p *Proposer) rehearse(ctx context.Context, c command.Command, data []byte, revision *uint64) (fsm.Result, error) {
	s, err := p.leader.Latest(ctx)
	if err != nil {
		return fsm.Result{}, err
	}
	if result, err := p.admit(data); err != nil || result.Refused != "" {
		return result, cmp.Or(err, result.Err())
	}
	if write, _ := c.(command.KvWrite); revision != nil {
		if err := HasRevision(write.Key, *revision)(s); err != nil {
			return fsm.Result{}, err
		}
	}
	index, term := s.Applied()
	result := s.Clone().Apply(index+1, term, c)
	result.Index = 0
	return result, result.Err()
}

// Entry is a canonical command on its way into Raft's log.
type Entry struct {
	data  []byte
	Holds func(*fsm.State) error // must return nil for the state that the entry follows; nil: no condition
}

// HasRevision returns the condition that a key has a revision.
func HasRevision(key []byte, want uint64) func(*fsm.State) error {
	return func(s *fsm.State) error {
		if have := s.KVRevision(key); have != want {
			return &fsm.RevisionError{Key: bytes.Clone(key), Want: want, Have: have}
		}
		return nil
	}
}

// CommitHere commits a write under the conditions of e, only if this node leads.
func (p *Proposer) CommitHere(ctx context.Context, write command.KvWrite, e Entry) (err error) {
	if e.data, err = command.Encode(write); err != nil {
		return err
	}
	ctx, cancel := p.calls.Bounded(ctx)
	defer cancel()
	result, err := p.appendHere(ctx, e)()
	return cmp.Or(err, result.Err())
}

// admit returns an error or a refusal if a command must not enter the log now.
func (p *Proposer) admit(data []byte) (fsm.Result, error) {
	if p.cluster.Pledged() { // a single voter still leads
		return fsm.Result{}, ErrPledged
	}
	if name := command.Needs(data); name != "" {
		if id := p.peers.Snapshot().Lacks(name, p.cluster.Listed()); id != protocol.NoNode {
			return fsm.Result{Refused: fmt.Sprintf(
				"node %s may not know the command: start it, and upgrade it if its version is older", id)}, nil
		}
	}
	return fsm.Result{}, nil
}

// appendHere passes an entry to Raft, if this node leads. Every proposal of a node ends here.
func (p *Proposer) appendHere(ctx context.Context, e Entry) Outcome {
	if result, err := p.admit(e.data); err != nil || result.Refused != "" {
		return Settled(result, err)
	}
	if e.Holds == nil {
		wait := p.raft.Submit(ctx, e.data)
		return func() (fsm.Result, error) { return resultOf(wait()) }
	}
	return Settled(resultOf(p.raft.ProposeIf(ctx, e.data, func() (err error) {
		if err = p.fsm.Halted(); err == nil { // a halted state machine lacks everything that was committed since
			p.fsm.Read(func(s *fsm.State) { err = e.Holds(s) })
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

// ServeProposal answers protocol.ForwardPropose and protocol.ForwardProposeIf.
func (p *Proposer) ServeProposal(ctx context.Context, r protocol.ForwardRequest) ([]byte, error) {
	e := Entry{data: r.Payload}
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
		e = Entry{data: r.Payload[8:], Holds: HasRevision(write.Key, binary.LittleEndian.Uint64(r.Payload))}
	}
	result, err := p.appendHere(ctx, e)()
	if err != nil {
		return nil, err
	}
	return json.Marshal(result)
}
