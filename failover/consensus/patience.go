package consensus

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

const (
	// writesPerVote is how many slow writes a candidate waits for at least: its own vote, the term and the vote of
	// another node, and a write that each of the two was busy with.
	writesPerVote = 5
	// tripsPerVote is how many round trips it waits for besides: the order to stand and the vote may each need a dial.
	tripsPerVote = 6
	// maxPatience bounds that wait. If a vote was lost, the next election begins only then.
	maxPatience = pace.Patience
)

// patience returns how long a candidate waits for votes at least. On a slow disk or at a distance, a vote takes
// longer than the configured election timeout. All candidates would then begin the next term before they get the votes
// of the last one, again and again.
func (e *elections) patience() time.Duration {
	return max(time.Duration(e.timeout.Load()), e.voteTime(tripsPerVote))
}

// voteTime returns the time for the writes of a vote, and for some round trips to the farthest node.
func (e *elections) voteTime(trips time.Duration) time.Duration {
	return min(writesPerVote*e.writeTime()+trips*time.Duration(e.trips.To()), maxPatience)
}

// minExclusive is the shortest time for which a pre-vote is exclusive. On an ordinary disk and among near nodes
// a vote takes less, and crossing campaigns are settled by campaigns.goesFirst.
const minExclusive = pace.Tick

// exclusive returns for how long a node that has granted a pre-vote refuses those of candidates with a lower rank.
// On a slow disk or at a distance, all followers would otherwise stand before the first candidate asks for its votes,
// and nobody would win. A pre-vote binds nobody, so a wrong refusal costs only that time.
func (e *elections) exclusive() time.Duration {
	if hold := e.voteTime(2); hold >= minExclusive {
		return hold
	}
	return 0
}

// adjustPatience makes Raft wait for votes as long as patience says, from its next campaign on.
// A campaign that is lost ends after the configured timeout.
func (e *elections) adjustPatience(r *raft.Raft) {
	want, configured := e.patience(), time.Duration(e.timeout.Load())
	lost := r.ReloadableConfig().ElectionTimeout > configured && e.prospects.newlyLost(r)
	if lost {
		want = configured // the next call sets it back, before the next campaign
	}
	e.retune(r, func(is *raft.ReloadableConfig) { is.ElectionTimeout = want })
	if lost {
		e.look(r) // a candidate sets its timer again
	}
}

// prospects tells whether a candidate can still win.
type prospects struct {
	open   atomic.Int64  // requests for pre-votes that wait for their answers
	polled atomic.Uint64 // their term; 0 once newlyLost has reported them
	stood  atomic.Uint64 // the last term in which this node voted for itself
	beaten uint64        // the last term that newlyLost has reported as won by another node
}

// poll records a request for a pre-vote.
func (p *prospects) poll(term uint64) (answered func()) {
	p.open.Add(1)
	p.polled.Store(term)
	return func() { p.open.Add(-1) }
}

// newlyLost reports once for each campaign that its pre-vote has failed, or that another node leads.
func (p *prospects) newlyLost(r *raft.Raft) bool {
	term := r.CurrentTerm()
	if r.State() != raft.Candidate {
		return false
	}
	if _, leader := r.LeaderWithID(); leader != "" && p.beaten != term {
		p.beaten = term
		return true
	}
	return p.open.Load() == 0 && p.polled.Swap(0) > max(term, p.stood.Load())
}
