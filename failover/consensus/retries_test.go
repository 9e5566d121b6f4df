package consensus

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// refuse makes the leader's requests to a follower fail at once, as long as refused reports true for them.
func refuse(leader, follower *member, refused func(request any) bool) *blackHole {
	hole := leader.valve.swallow(func(to raft.ServerID, request any) bool {
		return to == ServerID(follower.trans.local) && refused(request)
	})
	close(hole.over)
	return hole
}

func hasEntries(request any) bool {
	q, is := request.(*raft.AppendEntriesRequest)
	return is && !isHeartbeat(q)
}

func hasData(request any) bool {
	_, is := request.(*raft.InstallSnapshotRequest)
	return is || hasEntries(request)
}

// compactedWrites writes for a while, and takes a snapshot that leaves one entry in the log every other second.
func (m *member) compactedWrites(t *testing.T, length time.Duration) {
	t.Helper()
	config := m.raft.ReloadableConfig()
	config.TrailingLogs = 1
	must(t, m.raft.ReloadConfig(config))
	for began := time.Now(); time.Since(began) < length; time.Sleep(2 * time.Second) {
		m.skipsSnapshot(t)
	}
}

func (m *member) wantCaughtUp(t *testing.T, leader *member) {
	t.Helper()
	if has, want := m.fsm.Applied(), leader.fsm.Applied(); has != want {
		t.Errorf("the follower is at %d, the leader at %d", has, want)
	}
}

//test:long
func TestFollowerWhoseLogWasFullCatchesUpSoon(t *testing.T) {
	for _, length := range []time.Duration{24 * time.Second, 48 * time.Second, 2 * time.Minute} {
		inCluster(t, 3, func(t *testing.T, all []*member) {
			leader, follower := all[0], all[1]
			follower.full.Store(true)
			leader.write(t, 1)
			time.Sleep(length)
			if follower.fsm.Applied() == leader.fsm.Applied() {
				t.Fatal("the follower has stored the entry")
			}
			follower.full.Store(false)
			time.Sleep(time.Second)
			follower.wantCaughtUp(t, leader)
		})
	}
}

// A follower answers heartbeats, and all other requests to it end with an error.
//
//test:long
func TestFollowerThatHasRefusedCatchesUpSoon(t *testing.T) {
	for _, snapshots := range []bool{false, true} {
		for _, length := range []time.Duration{24 * time.Second, 48 * time.Second, 2 * time.Minute} {
			t.Run(fmt.Sprintf("snapshots=%v,%v", snapshots, length), func(t *testing.T) {
				inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
					leader, follower := all[0], all[1]
					hole := refuse(leader, follower, hasData)
					if leader.write(t, 1); snapshots {
						leader.compactedWrites(t, length)
					} else {
						time.Sleep(length)
					}
					if tries := hole.taken.Load(); time.Duration(tries-10)*repeatEvery > length {
						t.Errorf("the leader has tried %d times", tries)
					}
					leader.valve.hole.Store(nil)
					time.Sleep(time.Second)
					follower.wantCaughtUp(t, leader)
				})
			})
		}
	}
}

func TestRefusedEntriesGiveWayToASnapshot(t *testing.T) {
	inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
		leader, follower := all[0], all[1]
		leader.write(t, 1)
		time.Sleep(time.Second)
		last := leader.raft.LastIndex()
		refuse(leader, follower, func(request any) bool {
			q, is := request.(*raft.AppendEntriesRequest)
			return is && len(q.Entries) > 0 && q.PrevLogEntry <= last
		})
		leader.write(t, 1)
		time.Sleep(10 * time.Second)
		leader.compactedWrites(t, 2*time.Second)
		follower.wantCaughtUp(t, leader)
	})
}

func TestRefusedRequestFollowsANewAddress(t *testing.T) {
	inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
		leader, follower := all[0], all[1]
		var refusing atomic.Bool
		refusing.Store(true)
		refuse(leader, follower, func(request any) bool { return refusing.Load() && hasEntries(request) })
		leader.write(t, 1)
		time.Sleep(10 * time.Second)
		leader.inner.Connect("moved", follower.inner)
		must(t, leader.raft.AddVoter(ServerID(follower.trans.local), "moved", 0, 0).Error())
		leader.inner.Disconnect(follower.inner.LocalAddr())
		refusing.Store(false)
		leader.write(t, 1)
		time.Sleep(2 * time.Second)
		follower.wantCaughtUp(t, leader)
	})
}

func TestLeaderThatRepeatsARequestClosesAtOnce(t *testing.T) {
	inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
		refuse(all[0], all[1], hasEntries)
		all[0].write(t, 1)
		time.Sleep(10 * time.Second)
		began := time.Now()
		must(t, all[0].cons.Close())
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("the leader closes after %v", took)
		}
	})
}
