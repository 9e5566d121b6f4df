package consensus

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover/machine"
)

// A message of the leader ends a campaign. The next one may be for the same term.
func TestCampaignEndsWithAMessageOfTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const term = 7
		pause := func() time.Time { time.Sleep(time.Second); return time.Now() }
		var c candidacy
		poll := &raft.RequestPreVoteRequest{Term: term}
		first := pause()
		c.asked(poll)
		pause()
		c.asked(poll) // another voter
		stood := pause()
		c.stood(term)
		if got := c.of(term); got != (machine.Campaign{AskedPreVote: first, AskedVote: stood}) {
			t.Errorf("the campaign is %+v", got)
		}

		c.end()
		second := pause()
		c.stood(term) // asked to by the leader, without a pre-vote
		pause()
		c.stood(term)
		if got := c.of(term); got != (machine.Campaign{AskedVote: second}) {
			t.Errorf("after a message of the leader the campaign is %+v, want one without a pre-vote", got)
		}
	})
}

// A refused pre-vote and a split vote each count as a lost election.
func TestLostElectionsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pause := func() time.Time { time.Sleep(time.Second); return time.Now() }
		var c candidacy
		want := machine.Campaign{Lost: 2, FirstPreVote: pause()}
		c.asked(&raft.RequestPreVoteRequest{Term: 7})
		for term := uint64(7); term <= 8; term++ {
			want.AskedPreVote = pause()
			c.asked(&raft.RequestPreVoteRequest{Term: term})
			want.AskedVote = pause()
			c.stood(term)
		}
		if got := c.of(8); got != want {
			t.Errorf("the campaign is %+v, want %+v", got, want)
		}
	})
}
