package postgres

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/health"
	"github.com/aiondb/aiondb-ha/postgres/internal/replica"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
)

// A replica that has been away may have data of any age, so it does not serve before its stream works.
func TestReplicaServesOnlyOnceItStreams(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	primary := c.elect(2, 1, 2, 3)
	id := primary%3 + 1
	c.untilFault(id, "")
	c.kill(id)
	c.nodes[id-1] = c.open(id, nil)
	c.until("a fault of the stream", func() error {
		got := c.nodes[id-1].Condition()
		if got.Fault == "" {
			t.Fatal("the replica serves without a stream")
		}
		if !strings.HasPrefix(got.Fault, health.FaultNoWAL) || !got.Disconnected {
			return errors.New(got.Fault)
		}
		return nil
	})
	c.demote(id, 2, primary)
	c.untilFault(id, "")
}

// The relay shows that a replica keeps up, also before its server has answered a query.
func TestNoMoveBeforeTheSettingIsRead(t *testing.T) {
	t.Parallel()
	c := workingCluster(t, decide.WaySetting+" = relay")
	c.untilWay(2, decide.RelayWay, decide.WaySetting)
	db := c.nodes[1]
	db.role.Update(func(cur *role.Standing) { cur.Target.Since = time.Now().Add(-time.Minute) })
	var unanswered role.Shared[health.Vitals]
	unanswered.Set(health.Vitals{KeepsUp: true})
	mover := &replica.Mover{Role: db.role, Server: db.server, Store: db.store, Relay: db.relay, Spares: db.spares,
		Peers: db.peers, Quick: db.quick, Vitals: &unanswered, Delayed: db.mover.Delayed, Renewed: db.mover.Renewed}
	if mover.Tend(c.within()); db.relay.Progress().Direct {
		t.Error("the replica has left the relay")
	}
}

func TestMoveWaitsForAPausedReplay(t *testing.T) {
	t.Parallel()
	c := workingCluster(t, decide.WaySetting+" = relay")
	c.untilWay(2, decide.RelayWay, decide.WaySetting)
	c.must(2, "SELECT pg_wal_replay_pause()")
	db := c.nodes[1]
	db.role.Update(func(cur *role.Standing) { cur.Target.Since = time.Now().Add(-time.Minute) })
	var idle role.Shared[health.Vitals] // without new WAL, a paused replica keeps up
	idle.Set(health.Vitals{KeepsUp: true, WayRead: true})
	mover := &replica.Mover{Role: db.role, Server: db.server, Store: db.store, Relay: db.relay, Spares: db.spares,
		Peers: db.peers, Quick: db.quick, Vitals: &idle, Delayed: db.mover.Delayed, Renewed: db.mover.Renewed}
	c.until("the refusal of a move", func() error {
		if mover.Tend(c.within()); db.relay.Progress().Direct {
			t.Fatal("the replica has left the relay")
		}
		if _, reason := mover.Way(); !strings.Contains(reason, "the replay is paused") {
			return errors.New(reason)
		}
		return nil
	})
}

func TestUnansweredSampleKeepsTheReplayLag(t *testing.T) {
	t.Parallel()
	c := workingCluster(t, decide.WaySetting+" = relay")
	c.must(2, "SELECT pg_wal_replay_pause()")
	c.untilAnswer(2, "SELECT pg_get_wal_replay_pause_state()", "paused")
	c.must(1, "CREATE TABLE late ()")
	db := c.nodes[1]
	m := &health.Monitor{Role: db.role, Server: db.server, Store: db.store, Tenure: db.monitor.Tenure,
		Relay: new(stream.Relay), Quick: db.quick, Delayed: db.mover.Delayed}
	c.until("a lag", func() error {
		if m.Sample(c.within()); m.Condition().ReplayLag == 0 {
			return errors.New("there is none")
		}
		return nil
	})
	over, cancel := context.WithCancel(t.Context())
	cancel()
	if m.Sample(over); m.Condition().ReplayLag == 0 {
		t.Error("the lag is gone")
	}
}
