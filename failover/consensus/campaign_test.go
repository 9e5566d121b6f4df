package consensus

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Raft asks its peers in any order. Who waits for the request to one of them must then find that request.
func TestWaitForARequestEndsWithThatRequest(t *testing.T) {
	var own campaigns
	mine := &raft.RequestPreVoteRequest{Term: 7, LastLogIndex: 2}
	rival := &raft.RequestPreVoteRequest{RPCHeader: raft.RPCHeader{ID: []byte("3")}, Term: 7, LastLogIndex: 1}
	asked := own.next("3")
	for _, peer := range []raft.ServerID{"1", "3"} {
		own.ask(peer, mine)
		woken := false
		select {
		case <-asked:
			woken = true
		default:
		}
		if first := own.goesFirst(2, rival, time.Hour); woken != first || woken != (peer == "3") {
			t.Errorf("after the request to node %s: woken %v, goes first %v", peer, woken, first)
		}
	}
}

// If two nodes ask each other at the same time, exactly one is refused.
func TestOneOfTwoCampaignsGoesFirst(t *testing.T) {
	ask := func(id string, index, logTerm uint64) *raft.RequestPreVoteRequest {
		return &raft.RequestPreVoteRequest{RPCHeader: raft.RPCHeader{ID: []byte(id)}, Term: 7, LastLogIndex: index,
			LastLogTerm: logTerm}
	}
	with := func(q *raft.RequestPreVoteRequest, eligible bool, timeline protocol.Epoch,
		lsn protocol.LSN) *raft.RequestPreVoteRequest {
		return withMerit(*q, eligible, protocol.Position{Timeline: timeline, LSN: lsn})
	}
	for _, c := range []struct {
		one, two *raft.RequestPreVoteRequest
		oneFirst bool
	}{
		{ask("1", 10, 6), ask("2", 10, 6), true}, // the lower ID
		{with(ask("1", 10, 6), false, 3, 9), with(ask("2", 10, 6), true, 3, 8), false},
		{with(ask("1", 10, 6), true, 3, 15), with(ask("2", 10, 6), true, 3, 16), false},
		{with(ask("1", 10, 6), true, 4, 1), with(ask("2", 10, 6), true, 3, 16), true},
		{with(ask("1", 11, 6), false, 0, 0), with(ask("2", 10, 6), true, 3, 16), true},
		{ask("1", 10, 6), with(ask("2", 10, 6), true, 3, 16), true}, // an earlier release
		{ask("1", 10, 6), ask("2", 11, 6), false},
		{ask("1", 11, 6), ask("2", 10, 6), true},
		{ask("1", 11, 5), ask("2", 10, 6), false},
	} {
		synctest.Test(t, func(t *testing.T) {
			const within = time.Second
			var one, two campaigns
			if one.goesFirst(1, c.two, within) || two.goesFirst(2, c.one, within) {
				t.Error("takes precedence without a pre-vote request of its own")
			}
			answered := one.ask("2", c.one)
			two.ask("1", c.two)
			if one.goesFirst(1, c.two, within) != c.oneFirst || two.goesFirst(2, c.one, within) == c.oneFirst {
				t.Errorf("%+v against %+v", c.one, c.two)
			}
			later := *c.two
			later.Term++
			if one.goesFirst(1, &later, within) {
				t.Error("of another term")
			}
			answered(true)
			if one.goesFirst(1, c.two, within) != c.oneFirst {
				t.Error("a granted request does not take precedence")
			}
			answered(false)
			if one.goesFirst(1, c.two, within) {
				t.Error("a refused request still takes precedence")
			}
			one.ask("2", c.one)
			time.Sleep(2 * within)
			if one.goesFirst(1, c.two, within) {
				t.Error("an unanswered request still takes precedence")
			}
		})
	}
}

// The transport refuses a crossing pre-vote itself only if its own request is granted.
func TestCrossingPreVotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		trans, peer, addr := received(t, 0)
		peerAddr := peer.LocalAddr()
		trans.Inner.(*raft.InmemTransport).Connect(peerAddr, peer)
		request := func(id string) *raft.RequestPreVoteRequest {
			return &raft.RequestPreVoteRequest{RPCHeader: raft.RPCHeader{ID: []byte(id)}, Term: 7, LastLogIndex: 1,
				LastLogTerm: 6}
		}
		asked := make(chan error)
		ask := func(from raft.WithPreVote, id string, at raft.ServerAddress, answer *raft.RequestPreVoteResponse) {
			go func() {
				asked <- from.RequestPreVote("2", at, request(id), answer)
			}()
		}
		var mine, theirs raft.RequestPreVoteResponse

		// The node's own request is refused, because the other node had not noticed the
		// silence yet. So the other node stands for election.
		ask(trans, "1", peerAddr, &mine)
		own := <-peer.Consumer()
		ask(peer, "2", addr, &theirs)
		synctest.Wait()
		select {
		case <-trans.Consumer():
			t.Fatal("Raft received a request that crosses one of this node")
		case <-asked:
			t.Fatal("answered before this node's own request was")
		default:
		}
		own.Respond(&raft.RequestPreVoteResponse{Term: 6}, nil)
		inRaft := <-trans.Consumer()
		inRaft.Respond(&raft.RequestPreVoteResponse{Term: 6, Granted: true}, nil)
		for range 2 {
			if err := <-asked; err != nil {
				t.Fatal(err)
			}
		}
		if mine.Granted || !theirs.Granted {
			t.Errorf("mine %+v, theirs %+v", mine, theirs)
		}

		// It is granted: the other node is refused, and votes for this one.
		mine, theirs = raft.RequestPreVoteResponse{}, raft.RequestPreVoteResponse{}
		ask(trans, "1", peerAddr, &mine)
		own = <-peer.Consumer()
		ask(peer, "2", addr, &theirs)
		synctest.Wait()
		own.Respond(&raft.RequestPreVoteResponse{Term: 6, Granted: true}, nil)
		for range 2 {
			if err := <-asked; err != nil {
				t.Fatal(err)
			}
		}
		if !mine.Granted || theirs.Granted || theirs.Term > 6 {
			t.Errorf("mine %+v, theirs %+v", mine, theirs)
		}

		// It is never answered: the other node does not wait forever.
		ask(trans, "1", peerAddr, &mine)
		own = <-peer.Consumer()
		began := time.Now()
		ask(peer, "2", addr, &theirs)
		inRaft = <-trans.Consumer()
		inRaft.Respond(&raft.RequestPreVoteResponse{Term: 6, Granted: true}, nil)
		if waited := time.Since(began); waited > 2*pace.Near.Echo()/2 {
			t.Errorf("waited %v", waited)
		}
		own.Respond(&raft.RequestPreVoteResponse{Term: 6}, nil)
		<-asked
		<-asked
	})
}
