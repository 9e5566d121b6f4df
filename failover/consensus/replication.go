package consensus

import (
	"cmp"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/failstop"
	"github.com/aiondb/aiondb-ha/protocol"
)

// replication sends and admits entries and heartbeats. It reports every confirmation to the lease.
type replication struct {
	*host
	delays    delays
	endurance endurance
	lease     *lease
	absences  absences
	retries   retries
	catchUps  catchUps
	replay    replay // only the inbox uses it
	fresh     *freshness
	applied   func() uint64 // see Options.Applied
	proven    atomic.Uint64 // the latest term in which this node has committed an entry of its own
}

func (r *replication) appendEntries(id raft.ServerID, target raft.ServerAddress,
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if err := cmp.Or(r.maySend(), r.mayLead(args.Term)); err != nil {
		return err
	}
	heartbeat := isHeartbeat(args)
	if heartbeat {
		args = r.withFreshness(id, args)
	} else {
		r.awaitFirstEntries(id, args)
	}
	r.fill(args)
	if err := r.withhold(id, args); err != nil {
		return err
	}
	sent, asked := r.clock(), time.Now()
	err := exchange(r.outbox.Load(), Inner.AppendEntries, id, target, args, resp)
	if heartbeat {
		r.delays.note(id, args.Term, asked, r.beatInterval(), err == nil && resp.Success)
	}
	if r.absences.noteEnd(id, asked, resp, err); err != nil {
		return err
	}
	if heartbeat {
		r.fresh.arrived(id, resp.Addr, r.clock())
	}
	r.answered(id, args, resp, sent)
	return r.confirmed(args, resp, r.done)
}

// confirmed returns when Raft may learn that another node has stored the entries of a request.
func (r *replication) confirmed(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
	done <-chan struct{}) error {
	if n := len(args.Entries); n > 0 && resp.Success {
		return r.log.await(args.Entries[n-1].Index, done)
	}
	return nil
}

// answered records a success, if it is for the term of the request.
func (r *replication) answered(id raft.ServerID, args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse, sent time.Duration) {
	if resp.Success && resp.Term == args.Term {
		r.lease.succeeded(id, protocol.Epoch(args.Term), sent, args.PrevLogEntry+uint64(len(args.Entries)))
	}
}

// pass passes a request of a leader to Raft through deliver, in the form in which Raft handles it safely.
func (r *replication) pass(rpc raft.RPC, command *raft.AppendEntriesRequest, deliver delivery) bool {
	epoch := protocol.Epoch(command.Term)
	if err := failstop.CheckEntries(command.Entries...); err != nil {
		return r.refuse(rpc, err)
	}
	refused := r.lease.barredFor(epoch)
	if refused == nil && !isHeartbeat(command) {
		refused = r.log.settle(r.done)
	}
	r.hear(command)
	if refused != nil {
		return r.refuse(rpc, refused)
	}
	origin, more := rpc, false
	rpc.Command, more = r.replay.limit(r.withoutCompacted(withMatchedCommit(command)), r.current().AppliedIndex())
	began := time.Now()
	open := deliver(rpc, origin, epoch)
	if more {
		r.replay.took(time.Since(began))
	}
	return open
}

// withMatchedCommit returns an equal request that commits nothing behind its own last entry.
//
// A request proves that the logs match only up to that entry. hashicorp/raft commits up to the follower's
// last index instead. If the request ends before a tail from an earlier leader, the follower would apply
// that tail.
func withMatchedCommit(command *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	matched := command.PrevLogEntry + uint64(len(command.Entries))
	if command.LeaderCommitIndex <= matched {
		return command
	}
	short := *command
	short.LeaderCommitIndex = matched
	return &short
}

// steady reports whether this node may confirm a heartbeat while Raft's main loop stores entries
// of the leader of epoch. Otherwise a slow disk would silence a node that follows its leader.
//
// Raft's own fast path for heartbeats can confirm a term after a vote for the next one. Here Raft
// is in the term of the heartbeat after that was received, so nobody was elected in a later one
// when it was sent. That is all that leases and reads conclude from an answer.
func (r *replication) steady(heartbeat *raft.AppendEntriesRequest, epoch protocol.Epoch) bool {
	now := r.current()
	return isHeartbeat(heartbeat) && protocol.Epoch(heartbeat.Term) == epoch && r.Stalled() == nil &&
		now.State() == raft.Follower && now.CurrentTerm() == heartbeat.Term
}

// isHeartbeat reports whether a request is a heartbeat and not a replication.
func isHeartbeat(args *raft.AppendEntriesRequest) bool {
	return args.PrevLogEntry == 0 && args.PrevLogTerm == 0 && len(args.Entries) == 0 && args.LeaderCommitIndex == 0
}
