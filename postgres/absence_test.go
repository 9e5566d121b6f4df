package postgres

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fencing/leasefile"
	"github.com/aiondb/aiondb-ha/internal/plan/ops"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/primary"
	"github.com/aiondb/aiondb-ha/postgres/internal/replica"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/protocol"
)

// outdate makes the restart in advance of a replica due.
func (c *cluster) outdate(id protocol.NodeID) {
	db := c.nodes[id-1]
	db.PrepareQuorum(protocol.NewWriteQuorum([]protocol.NodeID{1, 2, 3, 4}, nil))
	db.role.Update(func(cur *role.Standing) {
		cur.Outdated, cur.Target.Since = cur.Outdated.Add(-time.Hour), cur.Target.Since.Add(-replica.RenewAfter)
	})
	db.role.Wake.Ring()
}

// handOverWithout hands over to node 2 when leave has ended its stream on a way. resume lets it open the next one.
func (c *cluster) handOverWithout(way string, leave func() (resume func())) {
	c.t.Helper()
	c.allowStalls(1, 2, 3)
	c.untilWay(2, way, "") // a replica asks for the turn only if its stream works
	sender := c.must(1, "SELECT pid FROM pg_stat_replication WHERE application_name LIKE '%node2'")[0][0]
	resume := leave()
	c.untilAnswer(1, "SELECT count(*) FROM pg_stat_replication WHERE pid = "+sender, "0")
	time.AfterFunc(time.Second, resume)
	c.handOver(primary.LastGrace)
	c.untilLevel(2)
}

// stallMove makes node 2 give up its stream for another way, and keeps it from opening the next one until resume. A
// replica does not move with WAL that it has not replayed, so this begins again if the primary has written some.
func (c *cluster) stallMove(from, to string) (resume func()) {
	c.t.Helper()
	for {
		c.untilWay(2, from, "")
		resume = c.suspend(2, "backend_type = 'startup'")
		c.configure(2, decide.WaySetting+" = "+to)
		var lags bool
		c.until("node 2 to give up its stream", func() error {
			if c.must(1, "SELECT count(*) FROM pg_stat_replication")[0][0] == "1" {
				return nil
			}
			if lags = c.must(2, "SELECT pg_last_wal_receive_lsn() > pg_last_wal_replay_lsn()")[0][0] == "t"; lags {
				return nil
			}
			return errors.New("it still streams")
		})
		if !lags {
			return resume
		}
		c.configure(2, decide.WaySetting+" = "+from)
		c.untilAnswer(2, "SHOW "+decide.WaySetting, from)
		c.until("node 2 to see the setting", func() error {
			if way := c.nodes[1].monitor.Vitals.Look().Way; way != from {
				return errors.New("it has " + way)
			}
			return nil
		})
		resume()
	}
}

func TestHandoverDuringAReturnToTheRelay(t *testing.T) {
	c := directCluster(t, "")
	c.untilRows(2, "1")
	c.handOverWithout(decide.DirectWay, func() func() { return c.stallMove(decide.DirectWay, decide.RelayWay) })
}

func TestHandoverDuringARestartInAdvance(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay")
	c.untilRows(2, "1")
	c.handOverWithout(decide.RelayWay, func() func() {
		resume := c.suspend(2, "backend_type = 'background writer'")
		c.outdate(2)
		return resume
	})
}

func TestHandoverDuringAnOrderedRestart(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay")
	c.untilRows(2, "1")
	restarted, ctx := make(chan error), c.within()
	c.handOverWithout(decide.RelayWay, func() func() {
		resume := c.suspend(2, "backend_type = 'background writer'")
		go func() { restarted <- c.nodes[1].restartServer(ctx) }()
		return resume
	})
	check(t, <-restarted)
}

func TestReplicaKeepsItsStreamDuringAHandover(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay")
	c.untilWay(2, decide.RelayWay, decide.WaySetting)
	c.untilRows(2, "1")
	primary, second := c.nodes[0], c.nodes[1]
	server := second.server.Current()
	primary.role.Update(func(cur *role.Standing) { cur.Phase = role.HandingOver })
	check(t, second.role.Lock(c.within()))
	c.outdate(2)
	next, err := second.follower.TakeStep()
	second.role.Unlock()
	if kept := second.server.Current() == server; next != decide.Renew || err != nil || !kept {
		t.Fatalf("the step %q ends with %v, and the server runs on: %t", next, err, kept)
	}
	hurry, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := second.restartServer(hurry); err == nil || second.server.Current() != server {
		t.Fatalf("an ordered restart ends with %v", err)
	}
	primary.role.Update(func(cur *role.Standing) { cur.Phase = role.Serving })
	c.untilAnswer(2, "SELECT current_setting('synchronous_standby_names') LIKE '%node4%'", "t")
}

// A failover takes much longer while the replicas count by an old quorum, and commits must not wait for the cure.
func TestRestartInAdvanceComesEarlyAndHoldsUpNoCommit(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay")
	primary, second := c.nodes[0], c.nodes[1]
	renews := func() bool {
		check(t, second.role.Lock(c.within()))
		defer second.role.Unlock()
		second.PrepareQuorum(protocol.NewWriteQuorum([]protocol.NodeID{1, 2, 3, 4}, nil))
		second.role.Update(func(cur *role.Standing) {
			cur.Outdated = cur.Outdated.Add(-replica.RenewAfter)
			cur.Target.Since = cur.Target.Since.Add(-replica.RenewAfter)
		})
		defer second.PrepareQuorum(c.quorum())
		server := second.server.Current()
		second.follower.Refused = time.Time{}
		if next, err := second.follower.TakeStep(); next != decide.Renew || err != nil {
			t.Fatalf("the step %q ends with %v", next, err)
		}
		return second.server.Current() != server
	}
	c.untilWay(2, decide.RelayWay, decide.WaySetting)

	resumeReplay := c.suspend(3, "backend_type = 'startup'") // or it would replace the receiver, which its node soon ends
	resume := c.suspend(3, "backend_type = 'walreceiver'")
	c.must(1, "INSERT INTO t VALUES (2)")
	if renews() {
		t.Fatal("the only replica that confirms commits has restarted")
	}
	resume()
	resumeReplay()
	c.untilRows(3, "2")

	primary.PrepareQuorum(protocol.NewWriteQuorum([]protocol.NodeID{1, 2, 3, 4}, nil))
	if renews() {
		t.Fatal("it has restarted before the primary")
	}
	primary.PrepareQuorum(c.quorum())

	c.allowStalls(1, 2)
	holder := c.hold(1, "BEGIN; LOCK pg_authid")
	if renews() {
		t.Fatal("it has given up its stream although the next one cannot log in")
	}
	if replica.AskTurn(second.peers, second.role.Look().Target, decide.Insist, true) == nil {
		t.Fatal("it may give up its stream for another reason")
	}
	check(t, holder.Close())

	c.until("the restart", func() error {
		if !renews() {
			return errors.New("the primary's node refuses it")
		}
		return nil
	})
}

// The other replica is dead, and commits come. Neither a setting nor an operator takes the last one.
func TestReplicaThatCommitsNeedStays(t *testing.T) {
	c := directCluster(t, "")
	db := c.nodes[1]
	c.allowStalls(2)
	server, receiver := db.server.Current(), c.must(2, receiverPID)[0][0]
	c.kill(3)
	c.must(1, "INSERT INTO t VALUES (2)")
	c.configure(2, decide.WaySetting+" = relay")
	c.until("the end of node 3's last turn", func() error {
		err := replica.AskTurn(db.peers, db.role.Look().Target, decide.Spare, false)
		if errors.Is(err, decide.ErrNotItsTurn) {
			return err
		}
		return nil
	})
	hurry, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	if err := db.restartServer(hurry); err == nil || !strings.Contains(err.Error(), "commits need") {
		t.Errorf("an ordered restart ends with %v", err)
	}
	if db.server.Current() != server || c.must(2, receiverPID)[0][0] != receiver {
		t.Error("the replica has given up its stream")
	}
	c.reopen(3)
	c.demote(3, 2, 1)
	c.untilWay(2, decide.RelayWay, decide.WaySetting)
}

// An update has taken the guard away, so the server would not start again.
func TestReplicaThatCouldNotStartDoesNotRestartInAdvance(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay")
	guard, lease := buildGuard(t, c.bin, c.dir), filepath.Join(c.dir, "lease")
	writer, _, err := leasefile.Create(lease, time.Minute)
	check(t, errors.Join(err, c.nodes[1].Close()))
	t.Cleanup(func() { _ = writer.Close() })
	bin := c.linkedBin()
	db := c.open(2, func(cfg *Config) { cfg.Bin, cfg.Guard, cfg.LeaseFile = bin, guard, lease })
	c.nodes[1] = db
	c.demote(2, 2, 1)
	c.untilWay(2, decide.RelayWay, decide.WaySetting)
	server := db.server.Current()
	check(t, errors.Join(os.Remove(guard), db.role.Lock(c.within())))
	defer db.role.Unlock()
	c.outdate(2)
	c.until("the step", func() error {
		if next, err := db.follower.TakeStep(); next != decide.Renew || err != nil {
			return errors.Join(errors.New(string(next)), err)
		}
		return nil
	})
	if db.server.Current() != server {
		t.Error("the server has stopped")
	}
}

func TestRestartWaitsForAnUpgradeAndNotForADelay(t *testing.T) {
	c := workingCluster(t, decide.WaySetting+" = relay")
	db := c.nodes[1]
	c.untilRows(2, "1")
	db.operations.UseOperations(func() ops.Running { return ops.Running{{Kind: ops.Upgrade}} })
	for _, err := range []error{db.restartServer(c.within()), db.follower.OrderCopy()} {
		if err == nil || !strings.Contains(err.Error(), "an upgrade") {
			t.Fatalf("an order during an upgrade ends with %v", err)
		}
	}
	db.operations.UseOperations(nil)
	c.configure(2, "recovery_min_apply_delay = '1h'")
	c.until("a commit that is delayed", func() error {
		if c.must(1, "INSERT INTO t SELECT count(*) + 1 FROM t"); !db.follower.AwaitsDelay(t.Context()) {
			return errors.New("the replay does not wait")
		}
		return nil
	})
	check(t, db.restartServer(c.within()))
	check(t, awaitRestart(c.within(), db))
}
