package postgres

import (
	"errors"
	"fmt"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/postgres/internal/health"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/protocol"
)

// promoteNode2 kills node 1 and begins the promotion of node 2 in epoch 3. The channel gets the result.
func (c *cluster) promoteNode2() <-chan error {
	c.t.Helper()
	if runtime.GOOS != "linux" {
		c.t.Skip("only Linux shows the processes of a server")
	}
	c.kill(1)
	for _, id := range others(1) {
		check(c.t, c.nodes[id-1].Fence(c.within(), 3))
	}
	at := c.position(2)
	c.history = append(c.history, protocol.Fork{Epoch: 3, NodeID: 2, Parent: at.Timeline, LSN: at.LSN})
	ctx, promotion := c.within(), failover.Promotion{Epoch: 3, Lineage: c.lineage(3), Quorum: c.quorum()}
	result := make(chan error, 1)
	go func() { result <- c.nodes[1].Promote(ctx, promotion) }()
	return result
}

func setReplayPatience(t *testing.T, to time.Duration) {
	patience := health.ReplayPatience
	t.Cleanup(func() { health.ReplayPatience = patience }) // after the nodes have been closed
	health.ReplayPatience = to
}

// withDeafWorker returns a cluster in which node 2's worker that copies slots does not stop when PostgreSQL asks it to.
// A worker that has just started misses that request. A suspended one stands in, because the gap lasts a millisecond.
func withDeafWorker(t *testing.T) (c *cluster, pid string, resume func()) {
	if in, _ := process.Find(emptyCluster(t).bin); in.Major < 17 {
		t.Skip("needs PostgreSQL 17 or later: make postgres-short")
	}
	c = workingCluster(t, "wal_level = logical\nhot_standby_feedback = on\nsync_replication_slots = on\n"+
		"log_startup_progress_interval = 1s")
	const worker = "backend_type = 'slotsync worker' AND wait_event = 'ReplicationSlotsyncMain'"
	c.untilAnswer(2, "SELECT count(*) FROM pg_stat_activity WHERE "+worker, "1")
	pid = c.must(2, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'slotsync worker'")[0][0]
	return c, pid, c.suspend(2, "pid = "+pid)
}

func TestPromotionEndsTheWorkerThatCopiesSlots(t *testing.T) {
	c, pid, resume := withDeafWorker(t)
	promoted := c.promoteNode2()
	c.until("the signal that ends the worker", func() error {
		mask := regexp.MustCompile(`ShdPnd:\s*(\w+)`).FindStringSubmatch(contentOf("/proc/" + pid + "/status"))
		if mask == nil {
			return errors.New("the worker has gone")
		}
		if pending, _ := strconv.ParseUint(mask[1], 16, 64); pending&(1<<(syscall.SIGTERM-1)) == 0 {
			return fmt.Errorf("it has the signals %s", mask[1])
		}
		return nil
	})
	resume()
	check(t, <-promoted)
}

func TestPromotionThatStandsStill(t *testing.T) {
	setReplayPatience(t, 2*time.Second)
	c := workingCluster(t, "")
	c.suspend(2, "backend_type = 'startup'")
	if err := <-c.promoteNode2(); err == nil || !strings.Contains(err.Error(), "has stood still") {
		t.Fatalf("the promotion of a server that hangs: %v", err)
	}
	check(t, c.nodes[1].Demote(c.within(), failover.Demotion{Epoch: 3}))
	c.must(c.elect(4, 3, 2), "INSERT INTO t VALUES (2)")
	for _, id := range others(1) {
		c.untilRows(id, "2")
	}
}

// The server waits by polling, and a timer wakes it every second. Neither is work.
func TestPromotionThatOnlyPolls(t *testing.T) {
	setReplayPatience(t, 2*time.Second)
	c, _, _ := withDeafWorker(t)
	if err := <-c.promoteNode2(); err == nil || !strings.Contains(err.Error(), "has stood still") {
		t.Fatalf("the promotion of a server that waits for good: %v", err)
	}
}

func TestPromotionWaitsForACommand(t *testing.T) {
	setReplayPatience(t, 2*time.Second)
	c := workingCluster(t, "recovery_end_command = 'if [ -e slow ]; then sleep 5; rm slow; fi'")
	s := c.nodes[1].server
	check(t, s.Account().WriteFile(s.DataPath("slow"), []byte("x")))
	check(t, <-c.promoteNode2())
	if contentOf(s.DataPath("slow")) != "" {
		t.Error("the command has not run to its end")
	}
}

// A node starts again before its turn to restart for a new write quorum. Its promotion needs no second start.
func TestServerStartsWithTheLastQuorum(t *testing.T) {
	c := workingCluster(t, "")
	prepared := protocol.NewWriteQuorum([]protocol.NodeID{1, 2, 3, 4}, nil)
	db := c.nodes[1]
	db.PrepareQuorum(prepared)
	check(t, db.role.Lock(c.within()))
	_, err := db.follower.TakeStep()
	db.role.Unlock()
	check(t, err)
	db = c.reopen(2)
	c.untilRows(2, "1")
	if l := db.server.Current().Launch; !l.Counts(prepared) {
		t.Errorf("the server counts by %v", l.Quorum)
	}
}
