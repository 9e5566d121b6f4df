package consensus

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// These tests hold assumptions of docs/design/raft.md against hashicorp/raft without our Transport.

// obedient is the transport of a Raft whose peers grant and confirm everything.
type obedient struct {
	raft.Transport
	sending func(*raft.AppendEntriesRequest)
}

func (obedient) RequestVote(_ raft.ServerID, _ raft.ServerAddress, q *raft.RequestVoteRequest,
	a *raft.RequestVoteResponse) error {
	a.Term, a.Granted = q.Term, true
	return nil
}

func (o obedient) AppendEntries(_ raft.ServerID, _ raft.ServerAddress, q *raft.AppendEntriesRequest,
	a *raft.AppendEntriesResponse) error {
	o.sending(q)
	a.Term, a.Success = q.Term, true
	return nil
}

func (obedient) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// plainLeader returns the leader of two voters. It starts in the term 40.
func plainLeader(t *testing.T, sending func(*raft.AppendEntriesRequest)) *raft.Raft {
	t.Helper()
	_, inner := raft.NewInmemTransport("a")
	conf, store, snapshots := raft.DefaultConfig(), raft.NewInmemStore(), raft.NewInmemSnapshotStore()
	conf.LocalID, conf.LogLevel = "1", "OFF"
	voters := raft.Configuration{Servers: []raft.Server{{ID: "1", Address: "a"}, {ID: "2", Address: "b"}}}
	if err := raft.BootstrapCluster(conf, store, store, snapshots, inner, voters); err != nil {
		t.Fatal(err)
	}
	if err := raiseTerm(store, 40); err != nil {
		t.Fatal(err)
	}
	r, err := raft.NewRaft(conf, &raft.MockFSM{}, store, store, snapshots, obedient{inner, sending})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Shutdown().Error() })
	<-r.LeaderCh()
	return r
}

func TestRaftReadsTheTermThatWeStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if term := plainLeader(t, func(*raft.AppendEntriesRequest) {}).CurrentTerm(); term != 41 {
			t.Errorf("it leads in the term %d, want 41", term)
		}
	})
}

// Heartbeats are confirmed meanwhile, and keep it leader.
func TestRaftCommitsOnlyByAnswersToEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		held, heartbeats := make(chan struct{}), make(chan struct{})
		r := plainLeader(t, func(q *raft.AppendEntriesRequest) {
			if !isHeartbeat(q) {
				<-held
			}
			select {
			case heartbeats <- struct{}{}:
			case <-held:
			}
		})
		write := r.Apply([]byte("x"), 0)
		for range 50 {
			<-heartbeats
		}
		if r.CommitIndex() != 0 {
			t.Errorf("committed up to %d without an answer", r.CommitIndex())
		}
		close(held)
		if err := write.Error(); err != nil {
			t.Error(err)
		}
	})
}

func TestRaftContinuesAfterWhatWasSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		held := make(chan struct{})
		var sent sync.Map
		r := plainLeader(t, func(q *raft.AppendEntriesRequest) {
			if len(q.Entries) > 0 {
				<-held
				q.Entries = q.Entries[:1]
				sent.Store(q.Entries[0].Index, true)
			}
		})
		var writes []raft.ApplyFuture
		for range 10 {
			writes = append(writes, r.Apply([]byte("x"), time.Second))
		}
		synctest.Wait()
		close(held)
		for _, w := range writes {
			if err := w.Error(); err != nil {
				t.Fatal(err)
			}
			if _, was := sent.Load(w.Index()); !was {
				t.Errorf("the entry %d is committed, and was never sent", w.Index())
			}
		}
	})
}
