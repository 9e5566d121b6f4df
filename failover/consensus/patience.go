package consensus

import (
	"time"

	"github.com/hashicorp/raft"
)

const (
	// writesPerVote is how many slow writes a candidate waits for at least: its own vote, the term and the vote of
	// another node, and a write that each of the two was busy with.
	writesPerVote = 5
	// maxPatience bounds that wait. If a vote was lost, the next election begins only then.
	maxPatience = 5 * time.Second
)

// patience returns how long a candidate waits for votes at least. On a slow disk a vote takes longer than the
// configured election timeout. All candidates would then begin the next term before they get the votes of the last
// one, again and again.
func patience(configured, write time.Duration) time.Duration {
	return max(configured, min(writesPerVote*write, maxPatience))
}

// minExclusive is the shortest time for which a pre-vote is exclusive. On an ordinary disk a vote
// takes less, and crossing campaigns are settled by campaigns.goesFirst.
const minExclusive = 50 * time.Millisecond

// exclusive returns for how long a node that has granted a pre-vote refuses those of others. On a
// slow disk all followers would otherwise stand before the first candidate has stored its vote,
// and nobody would win. A pre-vote binds nobody, so a wrong refusal costs only that time.
func (e *elections) exclusive() time.Duration {
	if e.writeTime == nil {
		return 0
	}
	if hold := min(writesPerVote*e.writeTime(), maxPatience); hold >= minExclusive {
		return hold
	}
	return 0
}

// adjustPatience makes Raft wait for votes as long as patience says, from its next campaign on.
func (e *elections) adjustPatience(r *raft.Raft) {
	if e.writeTime == nil {
		return
	}
	is := r.ReloadableConfig()
	if want := patience(time.Duration(e.timeout.Load()), e.writeTime()); want != is.ElectionTimeout {
		is.ElectionTimeout = want
		_ = r.ReloadConfig(is) // not shorter than the configured timeout, which Raft has accepted
	}
}
