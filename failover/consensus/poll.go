package consensus

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// polls keeps two candidates that ask each other from both winning their pre-votes, at any distance and whichever
// message is late.
//
// A poll is one round of pre-vote requests of this node. It ends in the first of two ways. A candidate that goes
// before this node asks: the poll is withdrawn, and later grants do not count. Or a quorum has granted: the poll is
// won, and this node refuses the other candidates for that term. So the order of arrival at one node decides.
type polls struct {
	mu   sync.Mutex
	last *poll
}

type poll struct {
	request   *raft.RequestPreVoteRequest // Raft uses the same one for all voters
	told      *raft.RequestPreVoteRequest // the same with this node's merit
	lacks     int                         // grants
	withdrawn bool
	won       time.Time
}

// join adds a request to its poll, which needs some grants of other nodes. It returns what to send: told, as
// of the first request, because all voters must see the same rank. count takes a grant, and reports whether Raft may
// have it.
func (p *polls) join(request, told *raft.RequestPreVoteRequest, grants int) (_ *raft.RequestPreVoteRequest,
	count func() bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.last == nil || p.last.request != request {
		p.last = &poll{request: request, told: told, lacks: grants}
	}
	own := p.last
	return own.told, func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		if own.lacks--; own.lacks <= 0 && !own.withdrawn && own.won.IsZero() {
			own.won = time.Now()
		}
		return !own.withdrawn
	}
}

// admits reports whether a rival may get a pre-vote for a term. It may not for hold after this node has won a poll for
// that term. Otherwise that poll is withdrawn if the rival goes before its request.
func (p *polls) admits(term uint64, hold time.Duration, goesBefore func(*raft.RequestPreVoteRequest) bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch own := p.last; {
	case own == nil || own.request.Term != term:
	case !own.won.IsZero():
		return time.Since(own.won) >= hold
	case goesBefore(own.told):
		own.withdrawn = true
	}
	return true
}
