package raftnode

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/protocol"
)

// MaxQueuedMessages bounds the messages that wait for the caller. Further ones are dropped.
const MaxQueuedMessages = 1024

// The contents of messages. A pre-vote asks whether an election could be won, so that a node
// that was cut off does not depose the leader when it returns.
type (
	AppendEntriesRequest  = raft.AppendEntriesRequest
	AppendEntriesResponse = raft.AppendEntriesResponse
	VoteRequest           = raft.RequestVoteRequest
	VoteResponse          = raft.RequestVoteResponse
	PreVoteRequest        = raft.RequestPreVoteRequest
	PreVoteResponse       = raft.RequestPreVoteResponse
)

// Message is a request or a response. Exactly one of its pointers is set, and the caller must
// not change what it points to. encoding/json and encoding/gob can carry a message.
type Message struct {
	From, To protocol.NodeID
	// Call pairs a response with its request.
	Call string

	AppendEntriesRequest  *AppendEntriesRequest  `json:",omitempty"`
	AppendEntriesResponse *AppendEntriesResponse `json:",omitempty"`
	VoteRequest           *VoteRequest           `json:",omitempty"`
	VoteResponse          *VoteResponse          `json:",omitempty"`
	PreVoteRequest        *PreVoteRequest        `json:",omitempty"`
	PreVoteResponse       *PreVoteResponse       `json:",omitempty"`
}

// Messages returns the requests and responses that this node sends. Close closes the channel.
func (n *Node) Messages() <-chan Message { return n.transport.outbox }

// Deliver gives the node a message. For a request it returns when the effect is on disk and
// the response is in Messages. It ignores a response that nothing waits for any more.
func (n *Node) Deliver(m Message) error {
	t := n.transport
	if err := m.check(t.id, t.last); err != nil {
		return fmt.Errorf("node %d rejects a message from node %d: %w", t.id, m.From, err)
	}
	switch {
	case t.err() != nil:
		return t.err()
	case m.AppendEntriesRequest != nil:
		// hashicorp/raft commits up to the end of its own log, but a request proves only that the
		// logs match up to its last entry. What follows may be from a deposed leader.
		r := *m.AppendEntriesRequest
		r.LeaderCommitIndex = min(r.LeaderCommitIndex, r.PrevLogEntry+uint64(len(r.Entries)))
		return t.serve(m, &r)
	case m.VoteRequest != nil:
		return t.serve(m, m.VoteRequest)
	case m.PreVoteRequest != nil:
		return t.serve(m, m.PreVoteRequest)
	}
	t.answered(m)
	return nil
}

// check rejects a message that no node of the cluster has sent to the node local.
func (m Message) check(local, last protocol.NodeID) error {
	contents := 0
	for _, set := range []bool{m.AppendEntriesRequest != nil, m.AppendEntriesResponse != nil, m.VoteRequest != nil,
		m.VoteResponse != nil, m.PreVoteRequest != nil, m.PreVoteResponse != nil} {
		if set {
			contents++
		}
	}
	switch {
	case m.To != local:
		return fmt.Errorf("it is for node %d", m.To)
	case m.From < 1 || m.From > last || m.From == local:
		return fmt.Errorf("the sender must be another of the nodes 1 to %d", last)
	case contents != 1:
		return fmt.Errorf("it has %d requests and responses, want one", contents)
	case m.AppendEntriesRequest == nil:
		return nil
	}
	index := m.AppendEntriesRequest.PrevLogEntry
	for _, l := range m.AppendEntriesRequest.Entries {
		if index++; l == nil || l.Index != index {
			return errors.New("its entries are not contiguous")
		}
		if _, err := decode(l); err != nil {
			return err
		}
	}
	return nil
}
