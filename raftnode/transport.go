package raftnode

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/failstop"
	"github.com/aiondb/aiondb-ha/protocol"
)

// triesPerTimeout is how often an unanswered request is sent within one election timeout.
const triesPerTimeout = 4

// transport turns the calls of hashicorp/raft into messages, and messages into calls.
type transport struct {
	id, last protocol.NodeID
	timeout  time.Duration
	raft     atomic.Pointer[raft.Raft]
	failure  *failstop.Latch
	inbox    chan raft.RPC
	calls    sync.Map // Message.Call to chan Message

	mu      sync.Mutex // orders sending on outbox and closing it
	outbox  chan Message
	stopped chan struct{}
}

func newTransport(id, last protocol.NodeID, timeout time.Duration) *transport {
	t := &transport{id: id, last: last, timeout: timeout, inbox: make(chan raft.RPC),
		outbox: make(chan Message, MaxQueuedMessages), stopped: make(chan struct{})}
	t.failure = failstop.NewLatch(func(error) { t.stop() })
	return t
}

// address returns Raft's name of a node. The store derives voted_for from the part before the @.
func address(id protocol.NodeID) raft.ServerAddress {
	return raft.ServerAddress(id.String() + "@caller")
}

func (t *transport) stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	select {
	case <-t.stopped:
	default:
		close(t.stopped)
		close(t.outbox)
	}
}

func (t *transport) err() error {
	if err := t.failure.Err(); err != nil {
		return fmt.Errorf("%w: %w", ErrClosed, err)
	}
	select {
	case <-t.stopped:
		return ErrClosed
	default:
		return nil
	}
}

func (t *transport) send(m Message) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.err() == nil {
		select {
		case t.outbox <- m:
		default:
		}
	}
}

// call repeats a request until it is answered, for one election timeout. A leader repeats its
// entries for its whole term: after errors, Raft would pause for up to ten seconds.
func (t *transport) call(to raft.ServerID, m Message) (response Message, err error) {
	if m.To, err = protocol.ParseNodeID(string(to)); err != nil {
		return response, err
	}
	m.From, m.Call = t.id, rand.Text() // a counter would match late responses from before a restart
	answer := make(chan Message, 1)
	t.calls.Store(m.Call, answer)
	defer t.calls.Delete(m.Call)
	for try := 0; try < triesPerTimeout || m.AppendEntriesRequest != nil && t.leads(m.AppendEntriesRequest.Term); try++ {
		t.send(m)
		select {
		case response = <-answer:
			return response, nil
		case <-t.stopped:
			return response, ErrClosed
		case <-time.After(t.timeout / triesPerTimeout):
		}
	}
	return response, fmt.Errorf("node %s did not answer", to)
}

func (t *transport) leads(term uint64) bool {
	r := t.raft.Load()
	return r != nil && r.State() == raft.Leader && r.CurrentTerm() == term
}

func (t *transport) answered(m Message) {
	if answer, waits := t.calls.LoadAndDelete(m.Call); waits {
		answer.(chan Message) <- m
	}
}

// serve passes the request of m to Raft, and sends the response.
func (t *transport) serve(m Message, request any) error {
	done := make(chan raft.RPCResponse, 1)
	select {
	case t.inbox <- raft.RPC{Command: request, RespChan: done}:
	case <-t.stopped:
		return t.err()
	}
	result := <-done // Raft answers every request that it has taken
	if t.failure.Err() != nil {
		return t.err()
	}
	if result.Error != nil {
		return fmt.Errorf("node %d rejects a request from node %d: %w", t.id, m.From, result.Error)
	}
	out := Message{From: t.id, To: m.From, Call: m.Call}
	out.AppendEntriesResponse, _ = result.Response.(*AppendEntriesResponse)
	out.VoteResponse, _ = result.Response.(*VoteResponse)
	out.PreVoteResponse, _ = result.Response.(*PreVoteResponse)
	t.send(out)
	return nil
}

// fill copies the result of a call to where Raft expects it.
func fill[T any](to, from *T, err error) error {
	if err != nil {
		return err
	}
	if from == nil {
		return errors.New("the response is of another kind than its request")
	}
	*to = *from
	return nil
}

// The methods below implement raft.Transport and raft.WithPreVote. They copy each request,
// because Raft reuses it.

func (t *transport) AppendEntries(id raft.ServerID, _ raft.ServerAddress, in *AppendEntriesRequest,
	out *AppendEntriesResponse) error {
	m, err := t.call(id, Message{AppendEntriesRequest: new(*in)})
	return fill(out, m.AppendEntriesResponse, err)
}

func (t *transport) RequestVote(id raft.ServerID, _ raft.ServerAddress, in *VoteRequest, out *VoteResponse) error {
	m, err := t.call(id, Message{VoteRequest: new(*in)})
	return fill(out, m.VoteResponse, err)
}

func (t *transport) RequestPreVote(id raft.ServerID, _ raft.ServerAddress, in *PreVoteRequest,
	out *PreVoteResponse) error {
	m, err := t.call(id, Message{PreVoteRequest: new(*in)})
	return fill(out, m.PreVoteResponse, err)
}

func (t *transport) Consumer() <-chan raft.RPC                             { return t.inbox }
func (t *transport) LocalAddr() raft.ServerAddress                         { return address(t.id) }
func (*transport) EncodePeer(_ raft.ServerID, a raft.ServerAddress) []byte { return []byte(a) }
func (*transport) DecodePeer(a []byte) raft.ServerAddress                  { return raft.ServerAddress(a) }
func (*transport) SetHeartbeatHandler(func(raft.RPC))                      {}

func (*transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (*transport) InstallSnapshot(raft.ServerID, raft.ServerAddress, *raft.InstallSnapshotRequest,
	*raft.InstallSnapshotResponse, io.Reader) error {
	return errNoSnapshots
}

func (*transport) TimeoutNow(raft.ServerID, raft.ServerAddress, *raft.TimeoutNowRequest,
	*raft.TimeoutNowResponse) error {
	return errors.ErrUnsupported
}
