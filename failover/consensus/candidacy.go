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
	term     uint64 // the highest term that this node stood for
	campaign machine.Campaign
}

func (c *candidacy) note(term uint64, at *time.Time) {
	if at.IsZero() && term == c.term {
		*at = time.Now()
	}
}

// begin starts a new campaign if the term is new. It also does if this node has heard a leader
// at heard, after the campaign began: that has ended the campaign, and the next one may be for
// the same term.
func (c *candidacy) begin(term uint64, heard time.Time) {
	began := c.campaign.AskedPreVote
	if began.IsZero() {
		began = c.campaign.AskedVote
	}
	if term > c.term || term == c.term && began.Before(heard) {
		c.term, c.campaign = term, machine.Campaign{}
	}
}

func (c *candidacy) asked(term uint64, heard time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.begin(term, heard)
	c.note(term, &c.campaign.AskedPreVote)
}

func (c *candidacy) stood(term uint64, heard time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.begin(term, heard)
	c.note(term, &c.campaign.AskedVote)
}

// OwnVote returns this node's vote for itself, as Raft stores it, if Raft is about to cast it in
// term. Raft calls the stable store with a new term first. It does that as a candidate only to
// stand for election, because a candidate that hears of a later term becomes a follower before.
func (c *Consensus) OwnVote(term uint64) (candidate []byte, is bool) {
	r, t := c.Raft(), c.transport
	if r == nil || r.State() != raft.Candidate || term != r.CurrentTerm()+1 {
		return nil, false
	}
	t.elections.campaigns.favor(standing(t.local))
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
