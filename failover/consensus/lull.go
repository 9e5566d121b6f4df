package consensus

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// lullBeats is for how many heartbeats a request without news is held back: a second by default.
const lullBeats = 20

// lull keeps an idle pipeline quiet. Beside its heartbeats, Raft repeats the commit index about 25 times a second,
// which doubles the messages of an idle cluster.
//
// A request is only delayed, never answered in the node's place. It goes when a heartbeat has no answer by the next,
// so a connection that has lost a packet does not cost the lease.
type lull struct {
	settled atomic.Uint64 // the follower has said that it has applied the log up to this index
}

// markSettled makes the success of a request say that the follower has taken its whole commit index; see replay. That
// of a heartbeat says that it has one at all, which a Raft lacks after its start. Raft reads that field only after a
// refusal.
func markSettled(sent, passed raft.RPC, reply raft.RPCResponse, commit uint64) raft.RPCResponse {
	whole, _ := sent.Command.(*raft.AppendEntriesRequest)
	limited, _ := passed.Command.(*raft.AppendEntriesRequest)
	if answer, is := reply.Response.(*raft.AppendEntriesResponse); is && answer.Success && whole != nil && limited != nil {
		marked := *answer
		marked.NoRetryBackoff = commit > 0 && limited.LeaderCommitIndex == whole.LeaderCommitIndex
		reply.Response = &marked
	}
	return reply
}

// note takes the answer to a request.
func (l *lull) note(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	if resp.Success && resp.NoRetryBackoff {
		l.settled.Store(args.LeaderCommitIndex)
	}
}

// await delays a request that tells a node nothing new, until the log grows, a heartbeat is late, or the node
// answers one without being settled.
func (l *lull) await(r *replication, id raft.ServerID, args *raft.AppendEntriesRequest) {
	settled := l.settled.Load()
	if settled == 0 || len(args.Entries) > 0 || args.PrevLogEntry != settled || args.LeaderCommitIndex != settled {
		return
	}
	grown := r.log.growth()
	if last, err := r.log.LastIndex(); err != nil || last != settled {
		return
	}
	beat := time.Duration(r.heartbeat.Load()) / beatsPerTimeout
	for range lullBeats {
		last := r.absences.of(id)
		if last.unsettled || time.Since(last.asked) > beat+beat/4 { // from the sending, as the lease counts
			return
		}
		select {
		case <-time.After(pace.Next(r.local, beat)):
			continue
		case <-grown:
		case <-r.outbox.Load().wanted.Done():
		case <-r.done:
		}
		return
	}
}
