package core

import (
	"bytes"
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
	return n.propose(ctx, c)
}

// Submit is Propose, or ProposeIf if revision is not nil, in two steps: the second waits for the outcome. Of the
// writes that one goroutine submits in a row at the leader, those without a revision are stored together.
func (n *Node) Submit(ctx context.Context, write command.KvWrite,
	revision *uint64) (wait func() (fsm.Result, error)) {
	if revision != nil {
		return begin(func() (fsm.Result, error) { return n.ProposeIf(ctx, write, *revision) })
	}
	if err := refuseReserved(write); err != nil {
		return func() (fsm.Result, error) { return fsm.Result{}, err }
	}
	again := func() (fsm.Result, error) { return n.Propose(ctx, write) }
	data, err := command.Encode(write)
	if leader, _ := n.Consensus.Leader(); leader != n.cfg.Local || err != nil {
		return begin(again)
	}
	outcome := n.Consensus.Submit(ctx, data)
	return func() (fsm.Result, error) {
		response, _, err := outcome()
		result, err := resultOf(response, err)
		switch {
		case err == nil:
			return result, result.Err()
		case errors.Is(err, failover.ErrOutcomeUnknown):
			return fsm.Result{}, n.explain(ctx, "propose "+write.Name(), true, err)
		case errors.Is(err, failover.ErrNotLeader): // nothing was done
			return again()
		}
		return fsm.Result{}, fmt.Errorf("propose %s: %w", write.Name(), err)
	}
}

// begin runs f in a goroutine, and returns a function that waits for its result.
func begin(f func() (fsm.Result, error)) (wait func() (fsm.Result, error)) {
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
	return n.proposeIf(ctx, write, revision)
}

// proposeIf is ProposeIf for reserved keys too.
func (n *Node) proposeIf(ctx context.Context, write command.KvWrite, revision uint64) (fsm.Result, error) {
	data, err := command.Encode(write)
	if err != nil {
		return fsm.Result{}, fmt.Errorf("encode %s: %w", write.Name(), err)
	}
	var result fsm.Result
	var differs *fsm.RevisionError
	err = n.atLeader(ctx, request{
		what: "propose " + write.Name(),
		here: func(ctx context.Context) (err error) {
			result, err = n.proposeIfHere(ctx, data, write.Key, revision)
			return err
		},
		forward: protocol.ForwardRequest{Kind: protocol.ForwardProposeIf,
			Payload: append(binary.LittleEndian.AppendUint64(nil, revision), data...)},
		reply: func(payload []byte) error { return json.Unmarshal(payload, &result) },
	})
	switch {
	case errors.As(err, &differs):
		return fsm.Result{}, &fsm.RevisionError{Key: bytes.Clone(write.Key), Want: revision, Have: differs.Have}
	case err != nil:
		return fsm.Result{}, err
	}
	return result, result.Err()
}

// CommitRule commits a write of a reserved key, and returns when this node has applied it. Callers
// pass the error of the function that made the command, which is returned as a *fsm.RefusedError.
func (n *Node) CommitRule(ctx context.Context, c command.KvWrite, err error) error {
	if err != nil {
		return &fsm.RefusedError{Reason: err.Error()}
	}
	ctx, cancel := bounded(ctx)
	defer cancel()
	result, err := n.propose(ctx, c)
	if err == nil {
		_ = n.FSM.Wait(ctx, result.Index) // the rule is committed, even if this node lags
	}
	return err
}

// Mark returns the origin of a rule that this node sets now, for the given reason.
func (n *Node) Mark(reason string) fsm.Mark {
	return fsm.Mark{At: time.Now().UTC(), Node: n.cfg.Local, Reason: reason}
}

// propose is Propose for reserved keys too.
func (n *Node) propose(ctx context.Context, c command.Command) (fsm.Result, error) {
	data, err := command.Encode(c)
	if err != nil {
		return fsm.Result{}, fmt.Errorf("encode %s: %w", c.Name(), err)
	}
	var result fsm.Result
	err = n.atLeader(ctx, request{
		what: "propose " + c.Name(),
		here: func(ctx context.Context) (err error) {
			result, err = n.proposeHere(ctx, data)
			return err
		},
		forward: protocol.ForwardRequest{Kind: protocol.ForwardPropose, Payload: data},
		reply:   func(payload []byte) error { return json.Unmarshal(payload, &result) },
	})
	if err != nil {
		return fsm.Result{}, err
	}
	return result, result.Err()
}

// upgradeGate returns why a canonical command may not be committed yet, "" if every node knows it.
func (n *Node) upgradeGate(data []byte) string {
	if name := command.Needs(data); name != "" {
		if id := n.lacksCommands(name); id != protocol.NoNode {
			return fmt.Sprintf("node %s may not know the command: start it, and upgrade it if its version is older", id)
		}
	}
	return ""
}

// proposeHere commits a canonical command if this node leads.
func (n *Node) proposeHere(ctx context.Context, data []byte) (fsm.Result, error) {
	if why := n.upgradeGate(data); why != "" {
		return fsm.Result{Refused: why}, nil
	}
	response, _, err := n.Consensus.Propose(ctx, data)
	return resultOf(response, err)
}

// proposeIfHere is proposeHere for a write of key that depends on its revision.
func (n *Node) proposeIfHere(ctx context.Context, data, key []byte, revision uint64) (fsm.Result, error) {
	if why := n.upgradeGate(data); why != "" {
		return fsm.Result{Refused: why}, nil
	}
	response, _, err := n.Consensus.ProposeIf(ctx, data, func() error {
		// A halted state machine lacks everything that was committed since.
		if err := n.FSM.Halted(); err != nil {
			return err
		}
		var have uint64
		n.FSM.Read(func(s *fsm.State) { have = s.KVRevision(key) })
		if have != revision {
			return &fsm.RevisionError{Key: bytes.Clone(key), Want: revision, Have: have}
		}
		return nil
	})
	return resultOf(response, err)
}

func resultOf(response any, err error) (fsm.Result, error) {
	if err != nil {
		return fsm.Result{}, err
	}
	result, ok := response.(fsm.Result)
	if !ok {
		return fsm.Result{}, fmt.Errorf("the state machine answered with a %T", response)
	}
	return result, nil
}
