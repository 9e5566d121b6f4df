package consensus

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/protocol"
)

func preVoteOf(id raft.ServerID, term, index uint64) *raft.RequestPreVoteRequest {
	return &raft.RequestPreVoteRequest{Term: term, LastLogIndex: index, LastLogTerm: term - 1,
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(id)}}
}

// A node with a longer log grants this node's pre-vote, and asks for one. Whichever of the two messages comes first,
// and however late the other one is, exactly one of the nodes stands.
func TestOnlyOneOfTwoPollsIsWon(t *testing.T) {
	for _, grantFirst := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			const late = 400 * time.Millisecond
			trans, peer, addr := received(t, 0)
			trans.elections.timeout.Store(int64(2 * late))
			trans.Inner.(*raft.InmemTransport).Connect(peer.LocalAddr(), peer)
			var mine, theirs raft.RequestPreVoteResponse
			answered := make(chan error)
			go func() { answered <- trans.RequestPreVote("2", peer.LocalAddr(), preVoteOf("1", 7, 1), &mine) }()
			own := <-peer.Consumer()
			go func() {
				select {
				case inRaft := <-trans.Consumer():
					inRaft.Respond(&raft.RequestPreVoteResponse{Term: 7, Granted: true}, nil)
				case <-t.Context().Done():
				}
			}()
			arrivals := []func(){
				func() { must(t, peer.RequestPreVote("1", addr, preVoteOf("2", 7, 2), &theirs)) },
				func() { own.Respond(&raft.RequestPreVoteResponse{Term: 7, Granted: true}, nil); must(t, <-answered) },
			}
			if grantFirst {
				arrivals[0], arrivals[1] = arrivals[1], arrivals[0]
			}
			arrivals[0]()
			<-time.After(late)
			arrivals[1]()
			if mine.Granted != grantFirst || theirs.Granted == grantFirst {
				t.Errorf("the grant comes first: %v; this node has %+v, the other %+v", grantFirst, mine, theirs)
			}
		})
	}
}

// A won poll keeps rivals out only in its term, and only for a while: the node may never stand after all.
func TestWonPollBlocksNobodyForGood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p polls
		admits := func(term uint64) bool {
			return p.admits(term, time.Second, func(*raft.RequestPreVoteRequest) bool { return false })
		}
		request := preVoteOf("1", 7, 1)
		_, counts := p.join(request, request, 2)
		if !counts() || !admits(7) {
			t.Error("one of two grants has won the poll")
		}
		if !counts() || admits(7) || !admits(8) {
			t.Error("two grants do not keep out the rivals of that term alone")
		}
		if <-time.After(time.Second); !admits(7) {
			t.Error("the poll keeps rivals out for good")
		}
	})
}

// A follower answers a pre-vote when it knows whether its leader lives.
func TestPreVoteWaitsForTheVerdictOnTheLeader(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader, voter, early := all[0], all[1], all[2]
		lead(t, leader)
		ask := func() bool {
			var answer raft.RequestPreVoteResponse
			must(t, early.inner.RequestPreVote(ServerID(voter.trans.local), voter.inner.LocalAddr(),
				preVoteOf(ServerID(early.trans.local), voter.raft.CurrentTerm()+1, 99), &answer))
			return answer.Granted
		}
		began := time.Now()
		if ask() || time.Since(began) > time.Duration(voter.trans.heartbeat.Load())/2 {
			t.Errorf("with a leader that lives: granted, or refused only after %v", time.Since(began))
		}
		leader.valve.closed.Store(true)
		leader.inner.DisconnectAll()
		voter.inner.DisconnectAll() // so that it wins no poll of its own
		early.cons.Leave()
		if synctest.Wait(); !ask() {
			t.Error("refused, although the leader has never been heard of again")
		}
	})
}

// A candidate that finds no quorum asks for the same term again and again. That keeps no other candidate out.
func TestHopelessCandidateRenewsNoClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hold = time.Second
		var c campaigns
		first, second := rankOf(1, preVoteOf("1", 7, 9)), rankOf(2, preVoteOf("2", 7, 9))
		for i, want := range []bool{true, true, false, false} {
			if c.favor(first, 7); c.favorsOther(second, hold) != want {
				t.Errorf("after request %d the other candidate is kept out: %v, want %v", i+1, !want, want)
			}
			<-time.After(hold * 6 / 10)
		}
		if c.favor(first, 8); !c.favorsOther(second, hold) {
			t.Error("a request for another term has no claim")
		}
	})
}

// The claim of a later candidate does not hold against an earlier one, so the first of all can always find a quorum.
func TestFirstCandidateIsNeverKeptOut(t *testing.T) {
	var c campaigns
	first, second, third := rankOf(1, preVoteOf("1", 7, 9)), rankOf(2, preVoteOf("2", 7, 9)),
		rankOf(3, preVoteOf("3", 7, 9))
	c.favor(second, 7)
	if c.favorsOther(first, time.Hour) {
		t.Error("the claim of the second candidate keeps the first out")
	}
	if !c.favorsOther(third, time.Hour) {
		t.Error("the claim of the second candidate does not keep the third out")
	}
}

// An election waits for the nodes that it needs: not for the silent leader, nor for those beyond a quorum.
func TestPatienceFollowsTheNearestQuorum(t *testing.T) {
	inCluster(t, 5, func(t *testing.T, all []*member) {
		lead(t, all[0])
		synctest.Wait()
		trips := map[protocol.NodeID]time.Duration{9: time.Second} // it has no vote
		for i, m := range all {
			trips[m.trans.local] = time.Duration(i) * 100 * time.Millisecond
		}
		e := &elections{writeTime: func() time.Duration { return 0 }, host: &host{local: all[1].trans.local,
			trips: func(id protocol.NodeID) time.Duration { return trips[id] }}}
		e.raft.Store(all[1].raft)
		e.lastLeader.Store(all[1].trans.elections.lastLeader.Load())
		if got, want := e.patience(), tripsPerVote*300*time.Millisecond; got != want {
			t.Errorf("the patience is %v, want %v", got, want)
		}
	})
}
