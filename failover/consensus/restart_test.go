package consensus

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// patient returns the configuration of a member with a longer heartbeat timeout.
func patient(m *member) *raft.Config {
	config := raft.DefaultConfig()
	config.LocalID, config.LogLevel = ServerID(m.trans.local), "OFF"
	config.HeartbeatTimeout, config.ElectionTimeout = 2*time.Second, 2*time.Second
	config.LeaderLeaseTimeout, config.CommitTimeout = 2*time.Second, 10*time.Millisecond
	return config
}

func set(t *testing.T, m *member, key, value string) error {
	t.Helper()
	write, err := command.Encode(command.UpdateConfig{Key: key, Value: value})
	if err != nil {
		t.Fatal(err)
	}
	_, _, err = m.cons.Propose(bounded(t, time.Second), write)
	return err
}

// All nodes change their timeouts, the leader last. Its successor is elected at once, and the
// state never goes back.
func TestRestartWithOtherTimeouts(t *testing.T) {
	for _, snapshot := range []bool{false, true} {
		t.Run(fmt.Sprint("snapshot ", snapshot), func(t *testing.T) { restartAll(t, snapshot) })
	}
}

func restartAll(t *testing.T, snapshot bool) {
	inCluster(t, 3, func(t *testing.T, all []*member) {
		leader := all[0]
		for i := range 20 {
			if err := set(t, leader, fmt.Sprint("before ", i), "v"); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(100 * time.Millisecond)
		for _, m := range all {
			var applied atomic.Uint64
			applied.Store(m.fsm.Applied())
			m.fsm.OnApply(func(c fsm.Change) {
				if before := applied.Swap(c.Index); c.Index <= before {
					t.Errorf("entry %d is applied again after entry %d", c.Index, before)
				}
			})
			if snapshot {
				if err := m.raft.Snapshot().Error(); err != nil {
					t.Fatal(err)
				}
			}
		}
		for _, m := range []*member{all[1], all[2]} {
			if err := m.cons.Restart(patient(m), MinStallLimit); err != nil {
				t.Fatal(err)
			}
			if err := set(t, leader, "meanwhile", m.trans.local.String()); err != nil {
				t.Errorf("while a follower restarts: %v", err)
			}
			time.Sleep(time.Second)
			if m.cons.Raft().State() != raft.Follower || m.cons.Raft().ReloadableConfig().HeartbeatTimeout != 2*time.Second {
				t.Errorf("after the restart: %v", m.cons.Raft())
			}
		}
		if leader.raft.State() != raft.Leader {
			t.Error("the restart of followers has deposed the leader")
		}
		if change := <-leader.cons.Leadership(); !change.Leading {
			t.Error("the gain of leadership was not reported")
		}
		if err := leader.cons.Transfer(bounded(t, time.Second), all[1].trans.local); err != nil {
			t.Fatal(err)
		}
		if err := leader.cons.Restart(patient(leader), MinStallLimit); err != nil {
			t.Fatal(err)
		}
		if change := <-leader.cons.Leadership(); change.Leading {
			t.Error("the loss of leadership was not reported")
		}
		synctest.Wait() // Transfer returns when the leader has stepped down; the election takes no time
		if err := set(t, all[1], "after", "v"); err != nil {
			t.Errorf("the new leader: %v", err)
		}
		time.Sleep(time.Second)
		for _, m := range all {
			m.fsm.Read(func(s *fsm.State) {
				if len(s.Settings()) != 22 {
					t.Errorf("node %v has %d settings, want 22", m.trans.local, len(s.Settings()))
				}
			})
			if m.fsm.Applied() != all[1].fsm.Applied() {
				t.Errorf("node %v has applied %d, the leader %d", m.trans.local, m.fsm.Applied(), all[1].fsm.Applied())
			}
		}
	})
}

// A leader may restart too. Requests during the restart fail, and none hangs.
//
//test:long
func TestRestartOfALeader(t *testing.T) {
	for _, n := range []int{1, 3} {
		inCluster(t, n, func(t *testing.T, all []*member) {
			leader := all[0]
			answered := make(chan error)
			stop := make(chan struct{})
			for i := range 4 {
				go func() {
					for {
						var err error
						if i%2 == 0 {
							err = set(t, leader, fmt.Sprint(i), time.Now().String())
						} else {
							_, err = leader.cons.ReadIndex(bounded(t, time.Second))
						}
						if err != nil && !errors.Is(err, failover.ErrNotLeader) && !errors.Is(err, failover.ErrNoQuorum) &&
							!errors.Is(err, failover.ErrOutcomeUnknown) {
							t.Errorf("request %d: %v", i, err)
						}
						select {
						case <-stop:
							answered <- err
							return
						case <-time.After(5 * time.Millisecond):
						}
					}
				}()
			}
			for range 5 {
				time.Sleep(50 * time.Millisecond)
				if err := leader.cons.Restart(patient(leader), MinStallLimit); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(10 * time.Second)
			close(stop)
			for range 4 {
				if err := <-answered; n == 1 && err != nil {
					t.Errorf("after the restarts: %v", err)
				}
			}
		})
	}
}

// A restart forgets neither the promise of a voter nor when it supported a leader.
func TestRestartKeepsThePromise(t *testing.T) {
	inClusterOf(t, 3, true, func(t *testing.T, all []*member) {
		m, epoch := all[1], protocol.Epoch(all[0].raft.CurrentTerm())
		time.Sleep(time.Second)
		m.trans.Bar(epoch + 1)
		before, of := m.trans.Age(epoch + 1)
		if err := m.cons.Restart(patient(m), MinStallLimit); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if after, now := m.trans.Age(epoch + 1); after < before+time.Second || now != of {
			t.Errorf("supported epoch %d %v ago, before the restart epoch %d %v ago", now, after, of, before)
		}
	})
}
