package consensus

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// excusesPerTimeout is how often Raft is told within its own timeout that a late follower still counts.
const excusesPerTimeout = 4

// endurance lets a leader wait for its followers longer than Raft's leader lease timeout, which cannot change while
// Raft runs. The zero value leaves that timeout as it is.
//
// While a heartbeat is under way, Raft is told that it has succeeded. Raft concludes only that it may go on leading.
// The lease, reads and commits count real answers alone.
type endurance struct {
	own     atomic.Int64 // Raft's leader lease timeout
	timeout atomic.Int64 // see Consensus.Endure

	mu   sync.Mutex
	open map[raft.ServerID]*openBeat // the last heartbeat to each follower
}

// openBeat is a heartbeat that may outlast Raft's call.
type openBeat struct {
	term uint64
	done chan struct{} // closed when resp and err are set
	resp raft.AppendEntriesResponse
	err  error
}

// Endure makes this node, when it leads, step down only after it has had no quorum for a timeout that is longer than
// its own. A shorter timeout has no effect.
func (c *Consensus) Endure(timeout time.Duration) {
	c.transport.replication.endurance.timeout.Store(int64(timeout))
}

// beat returns the heartbeat of a term that is under way to a follower. If there is none, it starts send.
func (e *endurance) beat(id raft.ServerID, term uint64, send func(*raft.AppendEntriesResponse) error) *openBeat {
	e.mu.Lock()
	defer e.mu.Unlock()
	if b := e.open[id]; b != nil && b.term == term {
		select {
		case <-b.done:
		default:
			return b
		}
	}
	if e.open == nil {
		e.open = map[raft.ServerID]*openBeat{}
	}
	b := &openBeat{term: term, done: make(chan struct{})}
	e.open[id] = b
	go func() { // it ends with the outbox or the transport, as every call does
		defer close(b.done)
		b.err = send(&b.resp)
	}()
	return b
}

// sendHeartbeat sends a heartbeat. It reports a success before the answer if Raft would otherwise give up a follower
// that has answered within the timeout of Endure.
func (r *replication) sendHeartbeat(id raft.ServerID, target raft.ServerAddress,
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	own := time.Duration(r.endurance.own.Load())
	spare := time.Duration(r.endurance.timeout.Load()) - own // Raft waits for own after the last success
	if spare <= 0 {
		return r.appendEntries(id, target, args, resp)
	}
	request := *args
	b := r.endurance.beat(id, args.Term, func(answer *raft.AppendEntriesResponse) error {
		return r.appendEntries(id, target, &request, answer)
	})
	late := time.NewTimer(own / excusesPerTimeout)
	defer late.Stop()
	select {
	case <-b.done:
	case <-late.C:
		if r.delays.answeredWithin(id, args.Term, spare) {
			*resp = raft.AppendEntriesResponse{RPCHeader: header, Term: args.Term, Success: true}
			return nil
		}
		<-b.done
	}
	*resp = b.resp
	return b.err
}
