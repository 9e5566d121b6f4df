package consensus

import (
	"context"

	"github.com/hashicorp/raft"
)

// outbox makes the calls of one Raft to other nodes.
//
// Raft does not end before its calls do, and one to a silent node takes seconds, or minutes with a snapshot. During
// a restart this node would neither vote nor confirm for that long. So abandon makes every call return. The
// message may still arrive, as after a timeout.
type outbox struct {
	inner   *Inner
	wanted  context.Context
	abandon context.CancelCauseFunc
}

func newOutbox(wanted context.Context, inner *Inner) *outbox {
	o := &outbox{inner: inner}
	o.wanted, o.abandon = context.WithCancelCause(wanted)
	return o
}

// await returns the result of call, unless the outbox is abandoned first.
func (o *outbox) await(call func() error) error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	select {
	case err := <-result:
		return err
	case <-o.wanted.Done():
		return context.Cause(o.wanted)
	}
}

// exchange sends a request and waits for its answer. send gets copies, because Raft uses both again.
func exchange[Q, A any](o *outbox, send func(Inner, raft.ServerID, raft.ServerAddress, *Q, *A) error,
	id raft.ServerID, target raft.ServerAddress, args *Q, resp *A) error {
	request, answer := *args, new(A)
	err := o.await(func() error { return send(*o.inner, id, target, &request, answer) })
	if err == nil {
		*resp = *answer
	}
	return err
}

// pipeline opens a pipeline that abandon closes. The caller calls forget when it closes the pipeline itself.
func (o *outbox) pipeline(id raft.ServerID, target raft.ServerAddress) (_ raft.AppendPipeline, forget func() bool,
	_ error) {
	var opened raft.AppendPipeline
	var stop func() bool
	if err := o.await(func() (err error) {
		if opened, err = (*o.inner).AppendEntriesPipeline(id, target); err == nil {
			stop = context.AfterFunc(o.wanted, func() { _ = opened.Close() })
		}
		return err
	}); err != nil {
		return nil, nil, err
	}
	return opened, stop, nil
}
