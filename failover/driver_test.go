package failover

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestDriverPath(t *testing.T) {
	withBench(t, func(b *bench) {
		b.position = protocol.Position{Timeline: 3, LSN: 100}
		b.start()
		b.expect("fence 3, floor 3, barred 3, guard open false", "demote 3, primary 0 \"\", guard open false")
		b.lead()
		b.expect("fence 7, floor 7, barred 7, guard open false", // the position of the fork is read after the fence
			"fork {Epoch:7 NodeID:1 Parent:3 LSN:102 Lease:880ms}",
			"promote 7, lineage [{3 102} {7 18446744073709551615}], guard open true in 7")
		if got := b.floor.Current(); got.Epoch != 7 || got.NodeID != 1 {
			t.Errorf("floor %+v", got)
		}
		status := b.driver.Status()
		if status.State != machine.Promoted || status.Role != protocol.RolePrimary || status.Primary != 1 ||
			status.Epoch != 7 {
			t.Errorf("status %+v", status)
		}
		if hb := b.driver.Heartbeat(); hb.Role != protocol.RolePrimary || hb.Epoch != 7 || hb.NodeID != 1 ||
			hb.WALLSN != 102 {
			t.Errorf("heartbeat %+v", hb)
		}
		b.raft.changes <- machine.LeadershipChanged{}
		b.expect("demote 7, primary 0 \"\", guard open false") // the guard closes first
		if b.guard.Check(7) == nil || b.driver.Heartbeat().Role != protocol.RoleReplica {
			t.Error("primary after leadership was lost")
		}
	})
}

func TestStartAndClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.fenceErr = errors.New("not mounted")
		if err := b.driver.Start(t.Context()); err == nil || !strings.Contains(err.Error(), "not mounted") {
			t.Errorf("started without a fence: %v", err)
		}
		b.fenceErr = nil
		records := b.driver.Subscribe(t.Context())
		b.start()
		if err := b.driver.Start(t.Context()); err == nil {
			t.Error("started twice")
		}
		b.lead()
		b.takeCalls()
		var all sync.WaitGroup
		for range 3 {
			all.Go(func() {
				if err := b.driver.Close(); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		b.expect("demote 7, primary 0 \"\", guard open false")
		if _, err := b.driver.HandleMessage(t.Context(), 2, protocol.Heartbeat{}); !errors.Is(err, ErrClosed) {
			t.Errorf("answers after Close: %v", err)
		}
		if err := b.driver.Switchover(t.Context(), 2); err == nil {
			t.Error("switched over after Close")
		}
		n := 0
		for range records {
			n++
		}
		if n == 0 || len(b.driver.Subscribe(t.Context())) != 0 {
			t.Error("records")
		}
		unstarted := newBench(t)
		if err := unstarted.driver.Close(); err != nil {
			t.Error(err)
		}
		if err := unstarted.driver.Start(t.Context()); !errors.Is(err, ErrClosed) {
			t.Errorf("started after Close: %v", err)
		}
	})
}

// TestCloseWithHangingDatabase checks that Close returns although a call of the database does not.
func TestCloseWithHangingDatabase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		release := make(chan struct{})
		b.promote = func(context.Context) error { <-release; return nil }
		b.start()
		b.lead()
		began := time.Now()
		first, second := b.driver.Close(), b.driver.Close()
		if first == nil || first != second {
			t.Errorf("answers %v, %v", first, second)
		}
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("took %v", took)
		}
		close(release)
		synctest.Wait()
	})
}

func TestDriverConfigValidate(t *testing.T) {
	err := DriverConfig{Timing: machine.Timing{Grace: -1}}.Validate()
	for _, want := range []string{"local node ID", "Raft", "Peers", "Cluster", "Database", "Floor", "Guard", "Grace"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v does not mention %s", err, want)
		}
	}
	if _, err := NewDriver(DriverConfig{}); err == nil {
		t.Error("a driver without dependencies")
	}
}

// The lease of a primary has the length that its fork contains, even if the timing changes
// between the two.
func TestLeaseHasTheCommittedLength(t *testing.T) {
	withBench(t, func(b *bench) {
		b.driver.SetTiming(machine.Timing{Lease: time.Second}, time.Second, time.Second, "longer")
		b.start()
		b.raft.forked = func() {
			b.driver.SetTiming(machine.Timing{Lease: time.Minute}, time.Second, time.Second, "longer again")
		}
		b.lead()
		if committed := b.History()[0].Lease; committed != time.Second || b.raft.renewed.Load() != int64(committed) {
			t.Errorf("committed %v, used %v", committed, time.Duration(b.raft.renewed.Load()))
		}
	})
}

func TestNoTimingGoesWithoutALease(t *testing.T) {
	for _, changed := range []bool{false, true} {
		withBench(t, func(b *bench) {
			if changed {
				b.driver.SetTiming(machine.Timing{}, 0, 0, "zero")
			}
			b.start()
			if b.lead(); b.raft.renewed.Load() != int64(DefaultLease) {
				t.Errorf("after SetTiming: %v, the lease is %v", changed, time.Duration(b.raft.renewed.Load()))
			}
		})
	}
}

// The defaults derive from the classes of time, and programs and the manual rely on their values.
func TestDefaultTimes(t *testing.T) {
	c := DriverConfig{}.withDefaults()
	if got := fmt.Sprint(c.Timing, c.Timeouts, c.PollInterval, DefaultRaftTimeout); got !=
		"{500ms 25ms 2s 50ms 2s 10s 10s 880ms} {5s 1s 5s 5s 3s 0s} 20ms 2s" {
		t.Error(got)
	}
}
