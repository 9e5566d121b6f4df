package consensus

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// The files safety_*_test.go test one safety condition at a time, also where another one would hide its
// absence. internal/lab/mutants lists the conditions.

const slowWrite = 50 * time.Millisecond

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// inSettled runs f with three Rafts that have applied an entry of the leader's term.
func inSettled(t *testing.T, f func(t *testing.T, leader, follower *member, all []*member)) {
	t.Helper()
	inCluster(t, 3, func(t *testing.T, all []*member) {
		lead(t, all[0])
		time.Sleep(time.Second)
		f(t, all[0], all[1], all)
	})
}

func (m *member) storedIndex() uint64 {
	last, _ := m.trans.replaced.LastIndex()
	return last
}

func (m *member) header() raft.RPCHeader {
	id := ServerID(m.trans.local)
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id),
		Addr: m.trans.EncodePeer(id, m.inner.LocalAddr())}
}

// nextEntry returns the request with which m would send one more entry.
func (m *member) nextEntry() *raft.AppendEntriesRequest {
	term, last := m.raft.CurrentTerm(), m.raft.LastIndex()
	return &raft.AppendEntriesRequest{RPCHeader: m.header(), Term: term, PrevLogEntry: last, PrevLogTerm: term,
		Entries: []*raft.Log{{Index: last + 1, Term: term, Type: raft.LogNoop}}}
}

// confirms sends a request to m over a connection of its own.
func (m *member) confirms(request *raft.AppendEntriesRequest) bool {
	_, connection := raft.NewInmemTransportWithTimeout("sender", 5*time.Second)
	connection.Connect(m.inner.LocalAddr(), m.inner)
	var answer raft.AppendEntriesResponse
	return connection.AppendEntries("", m.inner.LocalAddr(), request, &answer) == nil && answer.Success
}

func TestSoleVoterStoresBeforeItCommits(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, all []*member) {
		all[0].storing.Store(int64(slowWrite))
		lead(t, all[0])
		if stored, commit := all[0].storedIndex(), all[0].raft.CommitIndex(); stored < commit {
			t.Errorf("committed %d, stored %d", commit, stored)
		}
	})
}

func TestFollowersStoreBeforeTheyConfirm(t *testing.T) {
	inSettled(t, func(t *testing.T, leader, follower *member, _ []*member) {
		follower.storing.Store(int64(slowWrite))
		if request := leader.nextEntry(); !follower.confirms(request) || follower.storedIndex() <= request.PrevLogEntry {
			t.Errorf("stored %d after the answer for %d", follower.storedIndex(), request.PrevLogEntry+1)
		}
	})
}

// The new configuration has a sole voter, so no answer of another node holds its commit back.
func TestConfigurationIsStoredBeforeItIsUsed(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, all []*member) {
		lead(t, all[0])
		all[0].storing.Store(int64(slowWrite))
		change := all[0].raft.DemoteVoter(ServerID(all[1].trans.local), 0, 0)
		must(t, change.Error())
		if stored := all[0].storedIndex(); stored < change.Index() {
			t.Errorf("committed %d, stored %d", change.Index(), stored)
		}
	})
}

// The next leader has the entry that the former one is still storing, so Raft sees nothing left to store.
func TestFormerLeaderFinishesStoring(t *testing.T) {
	for _, step := range []string{"entries", "snapshot", "restart"} {
		inSettled(t, func(t *testing.T, leader, next *member, all []*member) {
			snapshot, data := leader.takeSnapshot(t)
			request := leader.nextEntry()
			entry := request.Entries[0]
			leader.isolate(all)
			leader.storing.Store(int64(time.Second))
			leader.raft.Apply(put(t, "v"), 0)
			synctest.Wait()
			switch step {
			case "entries":
				request.RPCHeader, request.Term = next.header(), entry.Term+1
				leader.confirms(request)
			case "snapshot":
				snapshot.Term, snapshot.LastLogIndex = entry.Term+1, entry.Index
				must(t, sendTo(leader, snapshot, new(raft.InstallSnapshotResponse), bytes.NewReader(data)))
			case "restart":
				must(t, leader.cons.Restart(patient(leader), time.Second))
			}
			if stored := leader.storedIndex(); stored < entry.Index {
				t.Errorf("%s: done with %d stored, want %d", step, stored, entry.Index)
			}
		})
	}
}

// failToStore puts m into the state after a failed write of entries.
func (m *member) failToStore(entries ...*raft.Log) {
	m.trans.log.mu.Lock()
	defer m.trans.log.mu.Unlock()
	m.trans.log.waiting, m.trans.log.failure = entries, errFull
}

// sendSlowly sends a request through a new pipeline to a follower that takes slowWrite to store it.
func (m *member) sendSlowly(t *testing.T, to *member, request *raft.AppendEntriesRequest) raft.AppendPipeline {
	to.storing.Store(int64(slowWrite))
	p, err := m.trans.AppendEntriesPipeline(ServerID(to.trans.local), to.inner.LocalAddr())
	must(t, err)
	_, err = p.AppendEntries(request, new(raft.AppendEntriesResponse))
	must(t, err)
	return p
}

func TestAnswerDoesNotCountIfTheLeaderCannotStore(t *testing.T) {
	inSettled(t, func(t *testing.T, leader, follower *member, _ []*member) {
		request := leader.nextEntry()
		p := leader.sendSlowly(t, follower, request)
		defer p.Close()
		leader.failToStore(request.Entries...)
		if (<-p.Consumer()).Response().Success {
			t.Error("Raft would count two copies, and there is one")
		}
	})
}

func TestUnfitNodeSendsNothing(t *testing.T) {
	for want, spoil := range map[error]func(*member){
		errFull:      func(m *member) { m.failToStore() },
		errNotJoined: func(m *member) { m.cons.Leave() },
		errReplaced:  func(m *member) { m.trans.replaced.lacks(100, 200) },
	} {
		inSettled(t, func(t *testing.T, to, m *member, _ []*member) {
			id, addr := ServerID(to.trans.local), to.inner.LocalAddr()
			p, err := m.trans.AppendEntriesPipeline(id, addr)
			must(t, err)
			defer p.Close()
			spoil(m)
			sent := map[string]error{
				"vote":     m.trans.RequestVote(id, addr, new(raft.RequestVoteRequest), new(raft.RequestVoteResponse)),
				"pre-vote": m.trans.RequestPreVote(id, addr, new(raft.RequestPreVoteRequest), new(raft.RequestPreVoteResponse)),
			}
			if want != errReplaced {
				sent["request"] = m.trans.AppendEntries(id, addr, new(raft.AppendEntriesRequest), new(raft.AppendEntriesResponse))
				_, sent["pipeline"] = p.AppendEntries(new(raft.AppendEntriesRequest), new(raft.AppendEntriesResponse))
			}
			for what, err := range sent {
				if !errors.Is(err, want) {
					t.Errorf("%s: %v, want %v", what, err, want)
				}
			}
		})
	}
}

func TestOnlyCompactedEntriesGoUncompared(t *testing.T) {
	inSettled(t, func(t *testing.T, leader, _ *member, _ []*member) {
		leader.write(t, 5)
		must(t, leader.trans.log.DeleteRange(1, 3))
		kept := leader.trans.replication.withoutCompacted(&raft.AppendEntriesRequest{PrevLogEntry: 4, PrevLogTerm: 9})
		gone := leader.trans.replication.withoutCompacted(&raft.AppendEntriesRequest{PrevLogEntry: 2, LeaderCommitIndex: 6})
		if kept.PrevLogTerm != 9 || gone.PrevLogEntry != 0 || gone.LeaderCommitIndex != 0 {
			t.Errorf("after a kept entry: %+v; after a deleted one: %+v", kept, gone)
		}
	})
}

func TestWhichSnapshotsANodeHas(t *testing.T) {
	inSettled(t, func(t *testing.T, leader, m *member, all []*member) {
		m.takeSnapshot(t)
		leader.write(t, 3)
		time.Sleep(time.Second)
		m.isolate(all)
		term, commit := m.raft.CurrentTerm(), m.raft.CommitIndex()
		m.confirms(leader.nextEntry())
		expect := func(what string, want bool, term, index, lastTerm uint64) {
			request := &raft.InstallSnapshotRequest{Term: term, LastLogIndex: index, LastLogTerm: lastTerm}
			if m.trans.snapshots.overtook(request) != want {
				t.Errorf("%s: want %v", what, want)
			}
		}
		expect("of a former leader", false, term-1, commit, term)
		expect("in the log", true, term, commit+1, term)
		expect("different from the log", false, term+1, commit+1, term+1)
		expect("committed", true, term, commit, 0) // no entry has that term, so the log does not help
		m.restoring.Store(int64(time.Minute))
		began := time.Now()
		must(t, m.cons.Restart(patient(m), time.Second))
		expect("committed before a restart", true, term, commit, 0)
		if time.Since(began) >= time.Minute || m.fsm.Applied() != commit {
			t.Error("the restart has restored an older snapshot")
		}
	})
}

func TestShortSnapshotIsRefused(t *testing.T) {
	inSettled(t, func(t *testing.T, leader, m *member, all []*member) {
		m.isolate(all)
		leader.write(t, 3)
		request, data := leader.takeSnapshot(t)
		request.Size++ // the state machine finds no fault in the data
		if sendTo(m, request, new(raft.InstallSnapshotResponse), bytes.NewReader(data)) == nil {
			t.Error("it was accepted")
		}
	})
}
