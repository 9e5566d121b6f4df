package consensus

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover/machine"
)

// candidacy records, for the journal, when this node stood for a term. It asks for
// pre-votes when the leader has been silent for too long, and for votes when a quorum
// would vote for it.
type candidacy struct {
	mu       sync.Mutex
	term     uint64                      // of the last campaign; 0: there was none since the last leader
	poll     *raft.RequestPreVoteRequest // of that campaign
	campaign machine.Campaign
}

// end is called when there is a leader. The next campaign may be for the same term.
func (c *candidacy) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.term, c.poll, c.campaign = 0, nil, machine.Campaign{}
}

// begin starts a campaign. If there was one since the last leader, that one is lost.
func (c *candidacy) begin(term uint64, poll *raft.RequestPreVoteRequest) {
	if last := &c.campaign; c.term != 0 {
		if last.Lost++; last.Lost == 1 {
			last.FirstPreVote, last.FirstVote = last.AskedPreVote, last.AskedVote
		}
		last.AskedPreVote, last.AskedVote = time.Time{}, time.Time{}
	}
	c.term, c.poll = term, poll
}

func (c *candidacy) asked(poll *raft.RequestPreVoteRequest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if poll != c.poll {
		c.begin(poll.Term, poll)
		c.campaign.AskedPreVote = time.Now()
	}
}

func (c *candidacy) stood(term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if term > c.term {
		c.begin(term, nil)
	}
	if term == c.term && c.campaign.AskedVote.IsZero() {
		c.campaign.AskedVote = time.Now()
	}
}

// OwnVote returns this node's vote for itself, as Raft stores it, if Raft is about to cast it in
// term. Raft calls the stable store with a new term first. It does that as a candidate only to
// stand for election, because a candidate that hears of a later term becomes a follower before.
func (c *Consensus) OwnVote(term uint64) (candidate []byte, is bool) {
	r, t := c.Raft(), c.transport
	if r == nil || r.State() != raft.Candidate || term != r.CurrentTerm()+1 {
		return nil, false
	}
	t.elections.campaigns.favor(standing(t.local), term)
	t.elections.prospects.stood.Store(term)
	return t.EncodePeer(ServerID(t.local), t.LocalAddr()), true
}

// of returns the campaign for a term. It is zero if this node did not stand for it or is
// the only voter.
func (c *candidacy) of(term uint64) machine.Campaign {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.term != term {
		return machine.Campaign{}
	}
	return c.campaign
}
