package consensus

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/protocol"
)

func (m *member) promiseNextEpoch() { m.trans.Bar(protocol.Epoch(m.raft.CurrentTerm() + 1)) }

func TestRemovedNodeGetsNoAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		addr, inner := raft.NewInmemTransport("")
		inner.Connect(addr, inner)
		trans := NewTransport(inner, Options{Local: 1, Removed: func(id protocol.NodeID) bool { return id == 2 }})
		trans.serve(new(raft.Raft))
		defer trans.Close()
		request := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ID: []byte("2")}}
		if err := inner.AppendEntries("1", addr, request, new(raft.AppendEntriesResponse)); !errors.Is(err, errRemoved) {
			t.Errorf("got %v", err)
		}
	})
}

func TestNodeWithoutVoteDoesNotStand(t *testing.T) {
	inSettled(t, func(t *testing.T, leader, m *member, _ []*member) {
		must(t, leader.raft.DemoteVoter(ServerID(m.trans.local), 0, 0).Error())
		time.Sleep(time.Second)
		if m.trans.elections.standNow(t.Context()) == nil {
			t.Error("it stands for election")
		}
	})
}

func TestWhatIsConfirmedBesideTheMainLoop(t *testing.T) {
	inSettled(t, func(t *testing.T, leader, follower *member, all []*member) {
		term := leader.raft.CurrentTerm()
		epoch, heartbeat := protocol.Epoch(term), &raft.AppendEntriesRequest{Term: term}
		all[2].stuck.Store(new(time.Now().Add(-time.Hour)))
		for what, confirmed := range map[string]bool{
			"a heartbeat":       follower.trans.replication.steady(heartbeat, epoch),
			"entries":           follower.trans.replication.steady(leader.nextEntry(), epoch),
			"of another leader": follower.trans.replication.steady(heartbeat, epoch+1),
			"of a past term":    follower.trans.replication.steady(&raft.AppendEntriesRequest{Term: term - 1}, epoch-1),
			"to a leader":       leader.trans.replication.steady(heartbeat, epoch),
			"with a hung disk":  all[2].trans.replication.steady(heartbeat, epoch),
		} {
			if confirmed != (what == "a heartbeat") {
				t.Errorf("%s: confirmed %v", what, confirmed)
			}
		}
	})
}

func TestPromiseEndsHeartbeatsBesideTheMainLoop(t *testing.T) {
	inSettled(t, func(t *testing.T, leader, m *member, _ []*member) {
		m.storing.Store(int64(slowWrite))
		go m.confirms(leader.nextEntry())
		synctest.Wait()
		heartbeat := &raft.AppendEntriesRequest{RPCHeader: leader.header(), Term: leader.raft.CurrentTerm()}
		before := m.confirms(heartbeat)
		m.promiseNextEpoch()
		if after := m.confirms(heartbeat); !before || after {
			t.Errorf("confirmed before the promise: %v, after it: %v", before, after)
		}
	})
}

// The answer is withheld anyway, so this looks at the log.
func TestPromiseKeepsOlderLeadersOutOfTheLog(t *testing.T) {
	inSettled(t, func(t *testing.T, leader, m *member, _ []*member) {
		m.promiseNextEpoch()
		m.trans.Bar(1)
		if request := leader.nextEntry(); m.confirms(request) || m.storedIndex() > request.PrevLogEntry {
			t.Error("the entry was taken")
		}
	})
}

func TestPromiseDuringASnapshot(t *testing.T) {
	inSettled(t, func(t *testing.T, leader, m *member, all []*member) {
		m.isolate(all)
		leader.write(t, 3)
		request, data := leader.takeSnapshot(t)
		m.restoring.Store(int64(slowWrite))
		time.AfterFunc(slowWrite/2, m.promiseNextEpoch)
		err := sendTo(m, request, new(raft.InstallSnapshotResponse), bytes.NewReader(data))
		if !errors.Is(err, errWithheld) || m.fsm.Applied() >= request.LastLogIndex {
			t.Errorf("applied %d of %d: %v", m.fsm.Applied(), request.LastLogIndex, err)
		}
	})
}

func TestOnlyASuccessInTheTermCounts(t *testing.T) {
	for i, answer := range []raft.AppendEntriesResponse{{Term: 5, Success: true}, {Term: 5}, {Term: 6, Success: true}} {
		trans := idle()
		trans.replication.answered("2", &raft.AppendEntriesRequest{Term: 5}, &answer, time.Second)
		if _, counts := trans.renewals.Since(5, time.Minute, []protocol.NodeID{2}); counts != (i == 0) {
			t.Errorf("%+v: counts %v", answer, counts)
		}
	}
}

func TestPipelineStampsTheSending(t *testing.T) {
	inSettled(t, func(t *testing.T, leader, follower *member, all []*member) {
		sender := all[2] // it sends nothing else
		request, sent := leader.nextEntry(), sender.trans.clock()
		p := sender.sendSlowly(t, follower, request)
		defer p.Close()
		<-p.Consumer()
		voters := []protocol.NodeID{follower.trans.local}
		if at, _ := sender.trans.renewals.Since(protocol.Epoch(request.Term), sender.trans.clock(), voters); at != sent {
			t.Errorf("sent at %v, stamped %v", sent, at)
		}
	})
}

func TestNoLeaseBeforeItsLengthIsKnown(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		epoch := protocol.Epoch(all[0].raft.CurrentTerm())
		must(t, all[0].guard.Open(epoch))
		time.Sleep(time.Second)
		if all[0].guard.Check(epoch) == nil {
			t.Error("the guard was extended without Renew")
		}
	})
}

func TestLeaseIsMeasuredOnTheClockOfItsGuard(t *testing.T) {
	guard := fencing.NewGuard(func() time.Duration { return -time.Hour })
	if now := newHost(new(Inner), Options{Guard: guard}).clock(); now != guard.Now() {
		t.Errorf("the transport reads %v, the guard %v", now, guard.Now())
	}
}

func TestReachBelongsToOneTerm(t *testing.T) {
	var r reach
	r.note(5, 2, 10)
	r.note(4, 2, 99)
	if now, next := r.of(5, 2), r.of(6, 2); now != 10 || next != 0 {
		t.Errorf("reached %d in this term and %d in the next", now, next)
	}
}

func TestFreshnessIsNeverOverstated(t *testing.T) {
	leader, follower, restarted := newFreshness(), newFreshness(), newFreshness()
	leader.arrived("2", follower.stamp(time.Minute), time.Hour)
	message := leader.tell("2", time.Hour-time.Second, 0)
	follower.hear(message, 0)
	if at, known := follower.current(0); !known || at > time.Minute-time.Second {
		t.Errorf("current at %v, although the leader's quorum is a second older than the stamp", at)
	}
	restarted.hear(message, 0)
	if at, known := restarted.current(0); known {
		t.Errorf("current at %v by the clock of an earlier process", at)
	}
}

func TestOwnVoteIsOnlyThatOfACandidate(t *testing.T) {
	inSettled(t, func(t *testing.T, _, m *member, all []*member) {
		_, asFollower := m.cons.OwnVote(m.raft.CurrentTerm() + 1)
		m.isolate(all)
		time.Sleep(2 * time.Second)
		_, next := m.cons.OwnVote(m.raft.CurrentTerm() + 1)
		_, same := m.cons.OwnVote(m.raft.CurrentTerm())
		if asFollower || !next || same {
			t.Errorf("as follower %v; as candidate in the next term %v, in the same %v", asFollower, next, same)
		}
	})
}

func TestShortLogNeitherGetsNorAsksForVotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		addr, inner := raft.NewInmemTransport("")
		inner.Connect(addr, inner)
		trans := NewTransport(inner, Options{Local: 1, Committed: func() uint64 { return 1 }})
		trans.serve(new(raft.Raft))
		defer trans.Close()
		for to, from := range map[raft.ServerAddress]Inner{addr: inner, "nobody": trans} {
			vote := from.RequestVote("", to, new(raft.RequestVoteRequest), new(raft.RequestVoteResponse))
			pre := from.RequestPreVote("", to, new(raft.RequestPreVoteRequest), new(raft.RequestPreVoteResponse))
			if !errors.Is(vote, errShortLog) || !errors.Is(pre, errShortLog) {
				t.Errorf("from %T: %v; %v", from, vote, pre)
			}
		}
	})
}
