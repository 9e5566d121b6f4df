package consensus

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// distantPipeline answers each request after a round trip.
type distantPipeline struct {
	raft.AppendPipeline
	answer func(*raft.AppendEntriesRequest)
	trip   time.Duration
}

func (d distantPipeline) AppendEntries(args *raft.AppendEntriesRequest,
	_ *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	time.AfterFunc(d.trip, func() { d.answer(args) })
	return refusal{}, nil
}

func TestEntriesGatherUntilTheAnswerOrTheLimit(t *testing.T) {
	inSettled(t, func(t *testing.T, leader, follower *member, _ []*member) {
		p := &pipeline{r: leader.trans.replication, sent: map[*raft.AppendEntriesRequest]time.Duration{},
			id: ServerID(follower.trans.local), drained: make(chan struct{}, 1)}
		for _, c := range []struct {
			request    *raft.AppendEntriesRequest
			trip, want time.Duration
		}{
			{&raft.AppendEntriesRequest{}, maxGather / 3, 0},
			{leader.nextEntry(), maxGather / 3, maxGather / 3},
			{leader.nextEntry(), 10 * maxGather, maxGather},
		} {
			p.AppendPipeline = distantPipeline{trip: c.trip, answer: func(args *raft.AppendEntriesRequest) { p.take(args) }}
			began := time.Now()
			if _, err := p.AppendEntries(c.request, nil); err != nil || time.Since(began) != c.want {
				t.Errorf("round trip of %v: returned %v after %v, want %v", c.trip, err, time.Since(began), c.want)
			}
			time.Sleep(2 * c.trip)
		}
	})
}
