package consensus

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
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
func (e *elections) patience() time.Duration { return e.patienceAt(e.quorumDistance()) }

func (e *elections) patienceAt(d pace.Distance) time.Duration {
	return max(time.Duration(e.timeout.Load()), e.voteTime(tripsPerVote*time.Duration(d)))
}

// voteTime returns the time for the writes of a vote, and for messages that travel so long.
func (e *elections) voteTime(travel time.Duration) time.Duration {
	return min(writesPerVote*e.writeTime()+travel, maxPatience)
}

// quorumDistance returns the distance of the nearest quorum, if possible without the last leader, whose silence is the
// usual reason for an election.
func (e *elections) quorumDistance() pace.Distance {
	voters, leader := votersOf(e.current()), protocol.NodeID(e.lastLeader.Load())
	var others []pace.Distance
	for _, id := range voters {
		if id != e.local && (id != leader || len(voters) < 3) {
			others = append(others, e.trips.To(id))
		}
	}
	slices.Sort(others)
	if needed := len(voters) / 2; needed > 0 {
		return others[needed-1]
	}
	return pace.Near
}

// minExclusive is the shortest time for which a pre-vote is exclusive. On an ordinary disk and among near nodes
// a vote takes less, and crossing campaigns are settled by campaigns.goesFirst.
const minExclusive = 50 * time.Millisecond

// exclusive returns for how long a node that has granted a pre-vote refuses those of candidates with a lower rank.
// On a slow disk or at a distance, all followers would otherwise stand before the first candidate asks for its votes,
// and nobody would win. A pre-vote binds nobody, so a wrong refusal costs only that time.
func (e *elections) exclusive() time.Duration {
	if hold := e.voteTime(2 * time.Duration(e.quorumDistance())); hold >= minExclusive {
		return hold
	}
	return 0
}

// adjustPatience makes Raft wait for votes as long as patience says, from its next campaign on.
// A campaign that is lost ends after the configured timeout.
func (e *elections) adjustPatience(r *raft.Raft) {
	want, configured := e.patience(), time.Duration(e.timeout.Load())
	term := r.CurrentTerm()
	lost := r.ReloadableConfig().ElectionTimeout > configured && e.prospects.newlyLost(r)
	if lost {
		want = configured // the next call sets it back, before the next campaign
	}
	e.retune(r, func(is *raft.ReloadableConfig) { is.ElectionTimeout = want })
	if lost {
		e.campaigns.concede(e.local, term)
		e.look(r) // a candidate sets its timer again
	}
}

// prospects tells whether a candidate can still win.
type prospects struct {
	open   atomic.Int64  // requests for pre-votes that wait for their answers
	polled atomic.Uint64 // their term; 0 once newlyLost has reported them
	stood  atomic.Uint64 // the last term in which this node voted for itself
	beaten uint64        // the last term that newlyLost has reported as won by another node
	missed missedVotes
}

// missedVotes counts the votes that the latest campaign will not get. Raft asks each voter once.
type missedVotes struct {
	mu    sync.Mutex
	term  uint64
	count int
}

// add counts votes for a term, unless a campaign for a later one has begun.
func (m *missedVotes) add(term uint64, count int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if term > m.term {
		m.term, m.count = term, 0
	}
	if term == m.term {
		m.count += count
	}
}

// leaveNoQuorum reports once that too few voters remain to win a term.
func (m *missedVotes) leaveNoQuorum(term uint64, voters int) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if term != m.term || voters-m.count > voters/2 {
		return false
	}
	m.term, m.count = term+1, 0
	return true
}

// poll records a request for a pre-vote.
func (p *prospects) poll(term uint64) (answered func()) {
	p.open.Add(1)
	p.polled.Store(term)
	p.missed.add(term, 0)
	return func() { p.open.Add(-1) }
}

// newlyLost reports once for each campaign that its pre-vote or its vote has failed, or that another node leads.
func (p *prospects) newlyLost(r *raft.Raft) bool {
	term := r.CurrentTerm()
	if r.State() != raft.Candidate {
		return false
	}
	if _, leader := r.LeaderWithID(); leader != "" && p.beaten != term {
		p.beaten = term
		return true
	}
	if p.missed.leaveNoQuorum(term, len(votersOf(r))) {
		return true
	}
	return p.open.Load() == 0 && p.polled.Swap(0) > max(term, p.stood.Load())
}
