package machine

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// The time of lost elections is a step of its own, and no part of the leader's silence.
func TestStepsOfACampaign(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(1000+second, 0) }
	for _, c := range []struct {
		campaign Campaign
		want     []string
	}{
		{Campaign{AskedPreVote: at(1), AskedVote: at(3)},
			[]string{"LeaderSilent 1s", "PreVoteWon 2s", "LeadershipGained 6s"}},
		{Campaign{AskedVote: at(3)}, []string{"AskedToStand 3s", "LeadershipGained 6s"}},
		{Campaign{Lost: 2, FirstPreVote: at(1), FirstVote: at(2), AskedPreVote: at(6), AskedVote: at(7)},
			[]string{"LeaderSilent 1s", "RaftElectionLost 5s", "PreVoteWon 1s", "LeadershipGained 2s"}},
		{Campaign{Lost: 1, FirstVote: at(2), AskedPreVote: at(6), AskedVote: at(7)},
			[]string{"AskedToStand 2s", "RaftElectionLost 4s", "PreVoteWon 1s", "LeadershipGained 2s"}},
	} {
		c.campaign.LastContact = at(0)
		var got []string
		out := New(1, 0, Timing{}).Step(at(9), LeadershipChanged{Leading: true, Campaign: c.campaign})
		for _, a := range out.Actions {
			if e, is := a.(Event); is {
				got = append(got, fmt.Sprint(e.Name, " ", e.Step))
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("the steps are %q, want %q", got, c.want)
		}
	}
}
