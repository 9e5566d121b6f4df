package consensus

import (
	"errors"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/protocol"
)

// inbox passes incoming messages, one at a time, to the part that decides about them.
type inbox struct {
	*host
	lease       *lease
	elections   *elections
	replication *replication
	snapshots   *snapshots
	removed     func(protocol.NodeID) bool // see Options.Removed
	postponed   []raft.RPC                 // received while Raft was busy, in order
	holds       chan chan struct{}         // stop pump until the received channel is closed; see hold
	own         chan raft.RPC              // snapshots of Consensus.Replace

	suspect func(protocol.NodeID, uint64) bool // see Options.Suspect
}

// maxPostponed bounds how many messages are received while Raft is busy. More wait in their
// connections.
const maxPostponed = 256

// always is a channel that is always ready.
var always = func() <-chan struct{} { c := make(chan struct{}); close(c); return c }()

// pump passes incoming messages to Raft.
func (in *inbox) pump() {
	for {
		incoming := in.wire().Consumer()
		var overdue <-chan struct{}
		if len(in.postponed) > 0 {
			incoming, overdue = nil, always
		}
		select {
		case rpc := <-incoming:
			if !in.pass(rpc) {
				return
			}
		case <-overdue:
			rpc := in.postponed[0]
			in.postponed = in.postponed[1:]
			if !in.pass(rpc) {
				return
			}
		case rpc := <-in.own:
			in.snapshots.receive(rpc, rpc.Command.(*raft.InstallSnapshotRequest))
		case r := <-in.snapshots.received:
			if !in.snapshots.install(r, in.handAndWait) {
				return
			}
		case held := <-in.holds:
			select {
			case <-held:
			case <-in.done:
				return
			}
		case <-in.done:
			return
		}
	}
}

// errRemoved is the answer to a node that was removed. It may have been given up with a majority of
// the old cluster, and so have a later term.
var errRemoved = errors.New("the sender was removed from the cluster")

var errSuspect = errors.New("this node does not know yet that the candidate shares its history")

// pass passes one message on. For a message of a leader it waits for the answer, which Raft gives before it
// takes the next message. It returns false when the transport is closed.
func (in *inbox) pass(rpc raft.RPC) bool {
	if in.apart.Load() {
		return in.refuse(rpc, errNotJoined)
	}
	if from, is := rpc.Command.(raft.WithRPCHeader); is && in.removed != nil &&
		in.removed(ParseServerID(raft.ServerID(from.GetRPCHeader().ID))) {
		return in.refuse(rpc, errRemoved)
	}
	switch command := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		if command.Term >= in.current().CurrentTerm() {
			in.elections.candidacy.end()
			in.elections.lastLeader.Store(uint64(ParseServerID(raft.ServerID(command.ID))))
			in.elections.restraint.lift()
		}
		return in.replication.pass(rpc, command, in.handAndWait)
	case *raft.InstallSnapshotRequest:
		in.snapshots.receive(rpc, command)
		return true
	case *raft.RequestVoteRequest:
		if in.suspect != nil && in.suspect(ParseServerID(raft.ServerID(command.ID)), command.Term) {
			return in.refuse(rpc, errSuspect)
		}
		return in.elections.passVote(rpc, *command)
	case *raft.RequestPreVoteRequest:
		return in.elections.passPreVote(rpc, command)
	case *raft.TimeoutNowRequest:
		return in.elections.passTimeoutNow(rpc, command)
	}
	return in.hand(rpc)
}

// delivery is the type of inbox.handAndWait.
type delivery func(message, origin raft.RPC, epoch protocol.Epoch) (open bool)

// handAndWait passes a message of a leader of epoch to Raft, and Raft's answer to the
// sender of origin. Meanwhile it answers heartbeats of that leader; see steady. It returns false
// when the transport is closed.
func (in *inbox) handAndWait(message, origin raft.RPC, epoch protocol.Epoch) bool {
	answer := make(chan raft.RPCResponse, 1)
	message.RespChan = answer
	if !in.hand(message) {
		return false
	}
	for {
		incoming := in.wire().Consumer()
		if len(in.postponed) >= maxPostponed {
			incoming = nil
		}
		select {
		case reply := <-answer:
			reply = markSettled(origin, message, reply, in.current().CommitIndex())
			return in.reply(origin, in.lease.release(epoch, in.replication.stamped(reply)))
		case rpc := <-incoming:
			heartbeat, is := rpc.Command.(*raft.AppendEntriesRequest)
			if !is || !in.replication.steady(heartbeat, epoch) {
				in.postponed = append(in.postponed, rpc)
				continue
			}
			in.replication.hear(heartbeat)
			success := &raft.AppendEntriesResponse{RPCHeader: header, Term: heartbeat.Term, Success: true}
			reply := markSettled(rpc, rpc, raft.RPCResponse{Response: success}, in.current().CommitIndex())
			if !in.reply(rpc, in.lease.release(epoch, in.replication.stamped(reply))) {
				return false
			}
		case <-in.done:
			return false
		}
	}
}

// hold stops pump after the message that it is passing to Raft, until resume is called. It returns nil if
// Raft has not answered that message when limit is closed.
func (in *inbox) hold(limit <-chan struct{}) (resume func()) {
	held := make(chan struct{})
	select {
	case in.holds <- held:
	case <-in.done:
	case <-limit:
		return nil
	}
	return func() { close(held) }
}
