package consensus

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/protocol"
)

// campaigns decides who stands if two followers notice at the same moment that their
// leader is gone. In plain Raft each grants the other's pre-vote and then votes for
// itself. Nobody is elected, and both wait for an election timeout. Here the follower
// with the higher rank does not grant the other's pre-vote. It stands for election, and
// the other votes for it. See also polls.
//
// Before it refuses, it waits for the answer to its own request. The other node may have
// been asked just before it noticed the silence itself, and have refused. Then neither
// would be elected for an election timeout.
//
// A pre-vote binds nobody, so a wrong refusal costs only time. It has no effect once the
// node's own request is refused or lost.
type campaigns struct {
	mu    sync.Mutex
	asked map[protocol.NodeID]question      // by peer
	due   map[protocol.NodeID]chan struct{} // see next

	favorite rank   // of the last node that this one would vote for, or has begun to vote for
	term     uint64 // for which
	since    time.Time
}

// rank orders candidates: the longer log goes first, then the higher merit if both have told theirs, and then the
// lower ID.
type rank struct {
	logTerm, logIndex uint64
	merit             string
	id                protocol.NodeID
}

// meritMark separates a candidate's merit from its address in a pre-vote request, which has no other room. An earlier
// release takes both for the address. It only compares that with its leader's, to let that one stand again at once.
const meritMark = " merit="

// withMerit returns a request with a text that is higher for a node that may become primary, and then for a better
// position.
func withMerit(q raft.RequestPreVoteRequest, eligible bool, at protocol.Position) *raft.RequestPreVoteRequest {
	q.Addr = fmt.Appendf(nil, "%s%s%t/%016x/%016x", q.Addr, meritMark, eligible, uint64(at.Timeline), uint64(at.LSN))
	return &q
}

func rankOf(id protocol.NodeID, q *raft.RequestPreVoteRequest) rank {
	_, merit, _ := bytes.Cut(q.Addr, []byte(meritMark))
	return rank{q.LastLogTerm, q.LastLogIndex, string(merit), id}
}

// standing returns the rank of a node that has begun to vote for itself. No other goes before it.
func standing(id protocol.NodeID) rank { return rank{logTerm: math.MaxUint64, id: id} }

func (r rank) before(other rank) bool {
	if r.merit == "" || other.merit == "" { // an earlier release must come to the same result
		r.merit, other.merit = "", ""
	}
	return cmp.Or(cmp.Compare(r.logTerm, other.logTerm), cmp.Compare(r.logIndex, other.logIndex),
		cmp.Compare(r.merit, other.merit), cmp.Compare(other.id, r.id)) > 0
}

// favor records that this node would vote for a candidate in a term. A candidate that asks for the same term again has
// found no quorum, and its claim is not renewed: it could otherwise keep those out for ever that would find one.
func (c *campaigns) favor(candidate rank, term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if candidate.id != c.favorite.id || term != c.term {
		c.since = time.Now()
	}
	c.favorite, c.term = candidate, term
}

// concede ends the claim of a node that has voted for itself in a term, and has lost.
func (c *campaigns) concede(local protocol.NodeID, term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.favorite == standing(local) && c.term == term {
		c.favorite = rank{}
	}
}

// favorsOther reports whether this node would have voted for a node that goes before a candidate, less than hold ago.
// So nobody refuses the first of all candidates. Otherwise each could keep too few nodes to win, for ever.
func (c *campaigns) favorsOther(candidate rank, hold time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.favorite.id != protocol.NoNode && c.favorite.id != candidate.id && c.favorite.before(candidate) &&
		time.Since(c.since) < hold
}

// question is a pre-vote request that a peer has granted or not answered yet.
type question struct {
	raft.RequestPreVoteRequest
	at       time.Time
	answered chan struct{} // closed then
}

// ask records a request and returns a function to call with its answer.
func (c *campaigns) ask(peer raft.ServerID, q *raft.RequestPreVoteRequest) (answered func(granted bool)) {
	id := ParseServerID(peer)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.asked == nil {
		c.asked = map[protocol.NodeID]question{}
	}
	settled := make(chan struct{})
	c.asked[id] = question{*q, time.Now(), settled}
	if due := c.due[id]; due != nil {
		close(due)
		delete(c.due, id)
	}
	return func(granted bool) {
		c.mu.Lock()
		defer c.mu.Unlock()
		select {
		case <-settled:
		default:
			close(settled)
		}
		if !granted && c.asked[id].Term == q.Term {
			delete(c.asked, id)
		}
	}
}

// next returns a channel that is closed when the next request to a peer is recorded.
func (c *campaigns) next(peer raft.ServerID) <-chan struct{} {
	id := ParseServerID(peer)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.due == nil {
		c.due = map[protocol.NodeID]chan struct{}{}
	}
	if c.due[id] == nil {
		c.due[id] = make(chan struct{})
	}
	return c.due[id]
}

// settled returns a channel that is closed when this node's request to the sender of q is
// answered; nil if there is none.
func (c *campaigns) settled(q *raft.RequestPreVoteRequest) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.asked[ParseServerID(raft.ServerID(q.ID))].answered
}

// goesFirst reports whether the node local takes precedence over the sender of q, by a request that is at most within
// old.
func (c *campaigns) goesFirst(local protocol.NodeID, q *raft.RequestPreVoteRequest, within time.Duration) bool {
	peer := ParseServerID(raft.ServerID(q.ID))
	c.mu.Lock()
	defer c.mu.Unlock()
	own, there := c.asked[peer]
	if !there || own.Term != q.Term || time.Since(own.at) > within {
		return false
	}
	return rankOf(local, &own.RequestPreVoteRequest).before(rankOf(peer, q))
}
