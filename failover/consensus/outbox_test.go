package consensus

import (
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// blackHole keeps chosen calls of a valve waiting until the test ends.
type blackHole struct {
	takes func(to raft.ServerID, request any) bool
	taken atomic.Int64
	over  chan struct{}
}

var errSwallowed = errors.New("no answer")

func (v *valve) swallow(takes func(raft.ServerID, any) bool) *blackHole {
	h := &blackHole{takes: takes, over: make(chan struct{})}
	v.hole.Store(h)
	return h
}

func (v *valve) swallows(to raft.ServerID, request any) bool {
	h := v.hole.Load()
	if h == nil || !h.takes(to, request) {
		return false
	}
	h.taken.Add(1)
	select {
	case <-h.over:
	case <-time.After(time.Minute):
	}
	return true
}

func (v *valve) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if v.swallows(id, args) {
		_, err := io.Copy(io.Discard, data)
		return errors.Join(errSwallowed, err)
	}
	return v.InmemTransport.InstallSnapshot(id, target, args, resp, data)
}

func (v *valve) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse) error {
	if v.swallows(id, args) {
		return errSwallowed
	}
	return v.InmemTransport.RequestPreVote(id, target, args, resp)
}

func (v *valve) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest,
	resp *raft.RequestVoteResponse) error {
	if v.swallows(id, args) {
		return errSwallowed
	}
	return v.InmemTransport.RequestVote(id, target, args, resp)
}

func ofType[T any](node *member) func(raft.ServerID, any) bool {
	return func(to raft.ServerID, request any) bool {
		_, is := request.(T)
		return is && to == ServerID(node.trans.local)
	}
}

// stickInSnapshot leaves the leader with a snapshot for a follower that gets no answer.
func stickInSnapshot(t *testing.T, leader, follower *member) *blackHole {
	t.Helper()
	config := leader.raft.ReloadableConfig()
	config.TrailingLogs = 1
	must(t, leader.raft.ReloadConfig(config))
	hole := leader.valve.swallow(ofType[*raft.InstallSnapshotRequest](follower))
	leader.valve.cut.Store(ServerID(follower.trans.local))
	leader.write(t, 10)
	leader.takeSnapshot(t)
	leader.valve.cut.Store(raft.ServerID(""))
	return hole
}

func (h *blackHole) await(t *testing.T) {
	t.Helper()
	if time.Sleep(time.Second); h.taken.Load() == 0 {
		t.Fatal("no call waits")
	}
}

// Raft ends the heartbeats to a node only after the replication to it. That node would refuse all pre-votes.
func TestFormerLeaderSendsNoHeartbeats(t *testing.T) {
	inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
		hole := stickInSnapshot(t, all[0], all[1])
		defer close(hole.over)
		hole.await(t)
		all[0].raft.Shutdown()
		if time.Sleep(2 * time.Second); all[2].raft.State() != raft.Leader {
			t.Errorf("no other leader: %v, %v", all[1].raft, all[2].raft)
		}
	})
}

func TestRestartWaitsForNoOtherNode(t *testing.T) {
	newTerm := func(t *testing.T, m *member, takes func(raft.ServerID, any) bool) *blackHole {
		hole := m.valve.swallow(takes)
		must(t, m.cons.NewTerm(bounded(t, time.Second)))
		return hole
	}
	for name, stick := range map[string]func(*testing.T, *member, *member) *blackHole{
		"snapshot": stickInSnapshot,
		"heartbeat": func(_ *testing.T, m, other *member) *blackHole {
			return m.valve.swallow(ofType[*raft.AppendEntriesRequest](other))
		},
		"vote": func(t *testing.T, m, other *member) *blackHole {
			return newTerm(t, m, ofType[*raft.RequestVoteRequest](other))
		},
		"pipeline": func(t *testing.T, m, other *member) *blackHole {
			return newTerm(t, m, ofType[raft.ServerAddress](other))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
				all[0].write(t, 3)
				restartBeside(t, all[0], stick(t, all[0], all[1]))
			})
		})
	}
	t.Run("pre-vote", func(t *testing.T) {
		inCluster(t, 3, func(t *testing.T, all []*member) {
			all[1].isolate(all)
			restartBeside(t, all[1], all[1].valve.swallow(ofType[*raft.RequestPreVoteRequest](all[2])))
		})
	})
}

func restartBeside(t *testing.T, m *member, hole *blackHole) {
	t.Helper()
	defer close(hole.over)
	hole.await(t)
	began := time.Now()
	must(t, m.cons.Restart(patient(m), MinStallLimit))
	if took := time.Since(began); took > 100*time.Millisecond {
		t.Errorf("the restart took %v", took)
	}
}

func TestSnapshotThatStandsStill(t *testing.T) {
	for _, away := range []bool{false, true} {
		inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
			leader, follower := all[0], all[1]
			hole := stickInSnapshot(t, leader, follower)
			defer close(hole.over)
			hole.await(t)
			leader.valve.hole.Store(nil)
			if away {
				leader.valve.cut.Store(ServerID(follower.trans.local))
				time.Sleep(100 * time.Millisecond)
				leader.valve.cut.Store(raft.ServerID(""))
			}
			time.Sleep(pace.Near.Work())
			if again := follower.fsm.Applied() == leader.fsm.Applied(); again != away {
				t.Errorf("the node was away: %v; the snapshot was sent again: %v", away, again)
			}
		})
	}
}
