package postgres

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/protocol"
)

// deafen makes a process ignore all signals but SIGKILL, as a debugger does.
func deafen(t *testing.T, pid int) {
	attached := make(chan error)
	go func() {
		runtime.LockOSThread() // the tracer is a thread
		err := syscall.PtraceAttach(pid)
		attached <- err
		for status := syscall.WaitStatus(0x7f); status.Stopped() && (err == nil || errors.Is(err, syscall.EINTR)); {
			_, err = syscall.Wait4(pid, &status, syscall.WALL, nil)
		}
	}()
	if err := <-attached; err != nil {
		t.Skipf("this system lets the test trace no process: %v", err)
	}
}

// The primary dies while both receivers hang. One is only suspended, and costs its server nothing.
func TestFailoverEndsReceiversThatHang(t *testing.T) {
	c := directCluster(t, "")
	c.configure(2, decide.WaySetting+" = relay")
	c.untilWay(2, decide.RelayWay, decide.WaySetting)
	c.untilAnswer(2, "SELECT status FROM pg_stat_wal_receiver", "streaming")
	server := c.nodes[1].server.Current()
	c.stall(2, receiverPID)
	deafen(t, process.Number(c.must(3, receiverPID)[0][0]))
	c.kill(1)
	fenced, ctx := make(chan error, 1), c.within()
	go func() { fenced <- errors.Join(c.nodes[2].Fence(ctx, 3), c.nodes[1].Fence(ctx, 3)) }()
	c.untilFault(3, "WAL receiver")
	check(t, <-fenced)
	next := c.elect(3, 2, 3)
	c.must(next, "INSERT INTO t VALUES (2)")
	c.untilRows(5-next, "2")
	if c.nodes[1].server.Current() != server {
		t.Error("the server of the suspended receiver has restarted")
	}
}

// A receiver without a stream holds up no fence, but the promotion waits for it, and so does the next stream.
func TestReceiversThatHangWithoutAStream(t *testing.T) {
	setReplayPatience(t, 15*time.Second)
	c := workingCluster(t, decide.WaySetting+" = relay")
	c.kill(1)
	for _, db := range c.nodes[1:] {
		check(t, db.Fence(c.within(), 3))
		c.until("the next receiver", func() error {
			asking := db.relay.Progress().Asking
			pids, err := db.store.Receivers()
			if !asking || len(pids) != 1 {
				return errors.Join(err, errors.New("there is none"))
			}
			return syscall.Kill(pids[0], syscall.SIGSTOP)
		})
	}
	c.must(c.elect(3, 2, 3), "INSERT INTO t VALUES (2)")
}

// The replay hangs with no WAL left, so the replica gets no new receiver.
func TestReplayThatStartsNoReceiver(t *testing.T) {
	setReplayPatience(t, time.Second)
	c := workingCluster(t, decide.WaySetting+" = relay")
	c.untilRows(2, "1")
	server := c.nodes[1].server.Current()
	c.suspend(2, "backend_type = 'startup'")
	check(t, syscall.Kill(process.Number(c.must(2, receiverPID)[0][0]), syscall.SIGTERM))
	c.until("a restart", func() error {
		if c.nodes[1].server.Current() == server {
			return errors.New("the server runs on")
		}
		return nil
	})
	c.must(1, "INSERT INTO t VALUES (2)")
	c.untilRows(2, "2")

	t.Log("a shutdown continues a suspended process")
	db := c.nodes[1]
	c.suspend(2, "backend_type = 'background writer'")
	check(t, db.role.Lock(c.within()))
	defer db.role.Unlock()
	if !db.server.Stop(process.FastShutdown, process.ShutdownLimit) {
		t.Error("the shutdown has waited for it")
	}
}

// The postmaster of PostgreSQL 15 can sleep through the request for the next receiver. Here it hears of none.
func TestPostmasterThatMissesTheRequestForAReceiver(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay")
	c.untilRows(2, "1")
	server := c.nodes[1].server.Current()
	replay := c.must(2, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'")[0][0]
	mute := exec.CommandContext(t.Context(), "strace", "-o", os.DevNull, "-e", "inject=kill:retval=0", "-p", replay)
	said, err := mute.StderrPipe()
	if err = errors.Join(err, mute.Start()); err != nil {
		t.Skipf("needs strace: %v", err)
	}
	t.Cleanup(func() { _ = mute.Wait() }) // the end of the test has killed it
	if line, _ := bufio.NewReader(said).ReadString('\n'); !strings.Contains(line, "attached") {
		t.Skipf("this system lets the test trace no process: %s", line)
	}
	for row := 2; row <= 4; row++ {
		receiver := process.Number(c.must(2, receiverPID)[0][0])
		check(t, syscall.Kill(receiver, syscall.SIGTERM))
		c.untilAnswer(2, fmt.Sprint("SELECT count(*) FROM pg_stat_wal_receiver WHERE pid <> ", receiver), "1")
		c.must(1, fmt.Sprintf("INSERT INTO t VALUES (%d)", row))
		c.untilRows(2, fmt.Sprint(row))
		if c.nodes[1].server.Current() != server {
			t.Fatal("the server has restarted")
		}
	}
}

// The replica starts from a checkpoint at which a transaction had too many subtransactions for a snapshot. So it
// accepts no connection, and has no receiver, while its replay sleeps on a commit.
func TestDelayedReplicaWithoutQueriesIsLeftAlone(t *testing.T) {
	setReplayPatience(t, time.Second)
	c := workingCluster(t, decide.WaySetting+" = relay")
	c.hold(1, "BEGIN;"+strings.Repeat("SAVEPOINT s; INSERT INTO t VALUES (0);", 70))
	c.must(1, "CHECKPOINT")
	c.must(1, "INSERT INTO t VALUES (2)")
	c.untilRows(2, "2")
	c.must(2, "CHECKPOINT")
	c.delay(2)
	c.must(1, "INSERT INTO t VALUES (3)")
	c.untilAnswer(2, "SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'", "RecoveryApplyDelay")
	db := c.reopen(2)
	c.demote(2, 2, 1)
	var server *process.Postmaster
	c.until("the start", func() error {
		if server = db.server.Current(); server == nil {
			return errors.New("there is no server")
		}
		return nil
	})
	c.must(1, "SELECT pg_sleep(5)")
	if db.server.Current() != server || server.Ready() || db.relay.Progress().Asking {
		t.Errorf("the server has restarted, or does not wait: %+v", db.relay.Progress())
	}
}

// delay makes the replay of a replica an hour late.
func (c *cluster) delay(id protocol.NodeID) {
	c.t.Helper()
	c.configure(id, "recovery_min_apply_delay = 1h")
	c.untilWarning(id, "delayed by 1h")
}

// A receiver has all WAL of a timeline long before the replay gets there. If it hangs meanwhile, only the replay
// shows that.
func TestReceiverAtTheEndOfATimeline(t *testing.T) {
	setReplayPatience(t, time.Second)
	c := workingCluster(t, decide.WaySetting+" = relay")
	db := c.nodes[2]
	c.delay(3)
	check(t, db.Fence(c.within(), 3))
	c.must(1, "INSERT INTO t VALUES (2)")
	next := c.elect(3, 1, 2)
	c.demote(3, 3, next)
	c.until("the end of the timeline", func() error {
		if p := db.relay.Progress(); !p.Parked {
			return fmt.Errorf("the relay has seen %+v", p)
		}
		return nil
	})
	const pid = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walreceiver'"
	before := c.must(3, pid)
	c.must(next, "SELECT pg_sleep(5)")
	if after := c.must(3, pid); len(after) != 1 || after[0][0] != before[0][0] {
		t.Fatalf("the receiver was %v, and is %v", before, after)
	}
	c.suspend(3, "backend_type = 'walreceiver'")
	c.configure(3, "recovery_min_apply_delay = 0")
	c.must(next, "INSERT INTO t VALUES (3)")
	c.untilRows(3, "3")
}

// The server goes on showing the wait for the disk in which a receiver was suspended.
func TestDirectReceiverSuspendedDuringAWrite(t *testing.T) {
	c := directCluster(t, "")
	undo := c.allowStalls(2) // the receiver has to outlast each look
	pid := process.Number(c.must(2, receiverPID)[0][0])
	t.Cleanup(func() { _ = syscall.Kill(pid, syscall.SIGCONT) })
	writing, stop := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop()
	conn := c.client()
	writer.Go(func() {
		for err := error(nil); err == nil; {
			_, err = conn.Query(writing, "SELECT pg_logical_emit_message(true, 'test', repeat('x', 200000))")
		}
	})
	c.until("a write of the receiver", func() error {
		check(t, syscall.Kill(pid, syscall.SIGSTOP))
		wait := c.must(2, "SELECT wait_event_type FROM pg_stat_activity WHERE backend_type = 'walreceiver'")[0][0]
		if wait == "IO" && process.Suspended(pid) {
			return nil
		}
		return errors.Join(errors.New("it waits for "+wait), syscall.Kill(pid, syscall.SIGCONT))
	})
	undo()
	stop()
	c.kill(3)
	c.must(1, "INSERT INTO t VALUES (2)")
}

// An ordered copy waits while commits need the replica, and then outlasts a suspension of pg_basebackup.
func TestCopyTakesTheTurnAndContinuesItsProgram(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay")
	db := c.nodes[1]
	c.untilWay(2, decide.RelayWay, decide.WaySetting)
	c.kill(3)
	c.untilAnswer(1, "SELECT count(*) FROM pg_stat_replication", "1")
	resume := c.suspend(1, "backend_type = 'checkpointer'") // a copy begins with a checkpoint
	check(t, db.follower.OrderCopy())
	c.until("the refusal", func() error {
		if trouble := db.role.Look().Trouble; !strings.Contains(fmt.Sprint(trouble), decide.ErrNeeded.Error()) {
			return fmt.Errorf("the trouble is %v", trouble)
		}
		return nil
	})
	db.server.Stop(process.FastShutdown, process.ShutdownLimit) // it also waits without a stream, and gets a new one
	db.role.Wake.Ring()
	c.must(1, "INSERT INTO t VALUES (2)")
	c.reopen(3)
	c.demote(3, 2, 1)
	c.until("pg_basebackup", func() error {
		pids := process.OfConnection("-D\x00" + filepath.Join(db.server.Dir, "data."))
		if process.SignalAll(pids, syscall.SIGSTOP); len(pids) == 0 {
			return errors.New("it does not run")
		}
		return nil
	})
	resume()
	c.must(1, "INSERT INTO t VALUES (3)")
	c.untilRows(2, "3")
}

func TestRestartsContinueASuspendedCheckpointer(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay")
	for _, id := range []protocol.NodeID{2, 1} {
		c.untilWay(3, decide.RelayWay, decide.WaySetting)
		c.suspend(id, "backend_type = 'checkpointer'")
		check(t, c.nodes[id-1].restartServer(c.within()))
		c.untilRows(id, "1")
	}
}
