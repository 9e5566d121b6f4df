package core

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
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
	return n.propose(ctx, c, nil)
}

// Submit is Propose, or ProposeIf if revision is not nil, in two steps: the second waits for the outcome, and must
// be called once. Of the writes that one goroutine submits in a row at the leader, those without a revision are
// stored together.
func (n *Node) Submit(ctx context.Context, write command.KvWrite, revision *uint64) func() (fsm.Result, error) {
	if err := refuseReserved(write); err != nil {
		return settled(fsm.Result{}, err)
	}
	wait, begun := n.submit(ctx, write, revision)
	if begun {
		return wait
	}
	return begin(wait)
}

// outcome waits for the result of a proposal.
type outcome = func() (fsm.Result, error)

func settled(result fsm.Result, err error) outcome {
	return func() (fsm.Result, error) { return result, err }
}

// begin runs f in a goroutine, and returns a function that waits for its result.
func begin(f outcome) outcome {
	var result fsm.Result
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		result, err = f()
	}()
	return func() (fsm.Result, error) { <-done; return result, err }
}

func refuseReserved(write command.KvWrite) error {
	if !bytes.HasPrefix(write.Key, []byte(fsm.ReservedPrefix)) {
		return nil
	}
	return &fsm.RefusedError{
		Reason: fmt.Sprintf("keys under %q are reserved for the cluster itself: choose another prefix", fsm.ReservedPrefix),
	}
}

// ProposeIf is Propose for a write that takes place only if the key has that revision;
// otherwise the error is a *fsm.RevisionError. ha.Node.ProposeIf has the whole contract;
// consensus.Consensus.ProposeIf explains why no other write can come between the check
// and the write.
func (n *Node) ProposeIf(ctx context.Context, write command.KvWrite, revision uint64) (fsm.Result, error) {
	if err := refuseReserved(write); err != nil {
		return fsm.Result{}, err
	}
	return n.propose(ctx, write, &revision)
}

// CommitRule commits a write of a reserved key, and returns when this node has applied it. Callers
// pass the error of the function that made the command, which is returned as a *fsm.RefusedError.
func (n *Node) CommitRule(ctx context.Context, c command.KvWrite, err error) error {
	if err != nil {
		return &fsm.RefusedError{Reason: err.Error()}
	}
	ctx, cancel := bounded(ctx)
	defer cancel()
	result, err := n.propose(ctx, c, nil)
	if err == nil {
		_ = n.FSM.Wait(ctx, result.Index) // the rule is committed, even if this node lags
	}
	return err
}

// Mark returns the origin of a rule that this node sets now, for the given reason.
func (n *Node) Mark(reason string) fsm.Mark {
	return fsm.Mark{At: time.Now().UTC(), Node: n.cfg.Local, Reason: reason}
}

// propose is submit in one step.
func (n *Node) propose(ctx context.Context, c command.Command, revision *uint64) (fsm.Result, error) {
	wait, _ := n.submit(ctx, c, revision)
	return wait()
}

// submit commits a command at the leader, also for a reserved key. With a revision, it is a write that takes place
// only if its key has that revision. begun is false if nothing happens before wait is called.
func (n *Node) submit(ctx context.Context, c command.Command, revision *uint64) (wait outcome, begun bool) {
	data, err := command.Encode(c)
	if err != nil {
		return settled(fsm.Result{}, fmt.Errorf("encode %s: %w", c.Name(), err)), true
	}
	if n.life.Err() != nil {
		return settled(fsm.Result{}, failover.ErrClosed), true
	}
	write, _ := c.(command.KvWrite)
	e, limit := entry{data: data}, newBudget(ctx)
	forward := protocol.ForwardRequest{Kind: protocol.ForwardPropose, Payload: data}
	var first outcome
	if revision != nil {
		e.holds, forward.Kind = hasRevision(write.Key, *revision), protocol.ForwardProposeIf
		forward.Payload = append(binary.LittleEndian.AppendUint64(nil, *revision), data...)
	} else if leader, _ := n.Consensus.Leader(); leader == n.cfg.Local {
		first = n.appendHere(limit.try, e)
	}
	return func() (result fsm.Result, err error) {
		defer limit.cancel()
		if first != nil {
			if result, err = first(); err == nil {
				return result, result.Err()
			}
		}
		var again fsm.Result // on the heap, unlike result
		err = n.insist(limit, err, request{
			what: "propose " + c.Name(),
			here: func(ctx context.Context) (err error) {
				again, err = n.appendHere(ctx, e)()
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
	data    []byte
	holds   func(*fsm.State) error // must return nil for the state that the entry follows; nil: no condition
	ungated bool                   // it is committed even if a member may not know the command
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
func (n *Node) commitHere(ctx context.Context, write command.KvWrite, e entry) (err error) {
	if e.data, err = command.Encode(write); err != nil {
		return err
	}
	ctx, cancel := bounded(ctx)
	defer cancel()
	result, err := n.appendHere(ctx, e)()
	return cmp.Or(err, result.Err())
}

// appendHere passes an entry to Raft, if this node leads. Every proposal of this package ends here.
func (n *Node) appendHere(ctx context.Context, e entry) outcome {
	if name := command.Needs(e.data); name != "" && !e.ungated {
		if id := n.lacksCommands(name); id != protocol.NoNode {
			return settled(fsm.Result{Refused: fmt.Sprintf(
				"node %s may not know the command: start it, and upgrade it if its version is older", id)}, nil)
		}
	}
	if e.holds == nil {
		wait := n.Consensus.Submit(ctx, e.data)
		return func() (fsm.Result, error) { return resultOf(wait()) }
	}
	return settled(resultOf(n.Consensus.ProposeIf(ctx, e.data, func() (err error) {
		if err = n.FSM.Halted(); err == nil { // a halted state machine lacks everything that was committed since
			n.FSM.Read(func(s *fsm.State) { err = e.holds(s) })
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
func (n *Node) serveProposal(ctx context.Context, r protocol.ForwardRequest) ([]byte, error) {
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
	result, err := n.appendHere(ctx, e)()
	if err != nil {
		return nil, err
	}
	return json.Marshal(result)
}
