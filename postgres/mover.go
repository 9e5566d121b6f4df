package postgres

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// moveEvery is the time between two decisions about the way of the WAL.
	moveEvery = sampleEvery
	// moveAfter is how long a quorum must have had a timeline before replicas move. That spares a failover the load.
	moveAfter = 2 * time.Second
	// moveRetryMin and moveRetryMax bound the time from a failed move to the next attempt. It doubles.
	moveRetryMin, moveRetryMax = time.Second, time.Minute
	// steadyDirect is how long a direct stream must last for its end not to count as a failed move.
	steadyDirect = time.Minute
	// wayTurn is the time from one replica to the next when all of them have to move.
	wayTurn = time.Second
	// cheapMove is how much of its last WAL file a replica may have to receive again while commits wait for it.
	cheapMove = 4 << 20
)

// mover moves the stream of a replica between the relay and a direct connection. decide.Way decides.
type mover struct {
	db *DB

	// Owned by tend:
	about    context.Context // of the target that the failures are about
	unproven time.Time       // when its timeline was last seen without a quorum
	failures int
	failure  string
	retryAt  time.Time
	ended    time.Time // of the last direct stream that was counted
	setting  string
	setAt    time.Time

	reason atomic.Pointer[string] // see decide.Way
}

// way returns the way of the WAL and the reason for it, or nothing if there is no stream.
func (m *mover) way() (way, reason string) {
	switch p, reason := m.db.relay.Progress(), m.reason.Load(); {
	case !p.Open:
		return "", ""
	case p.Direct:
		return decide.DirectWay, ""
	case reason == nil:
		return decide.RelayWay, ""
	default:
		return decide.RelayWay, *reason
	}
}

// tend observes, decides, and takes one step.
func (m *mover) tend(ctx context.Context) {
	now := m.db.look()
	t := now.target
	if now.primacy != nil || !t.named() {
		m.reason.Store(nil)
		return
	}
	next, reason := decide.Way(m.observe(ctx, now))
	switch next {
	case decide.GoBack:
		if m.db.server.askLeave(t) != nil { // the next decision asks again
			return
		}
		fallthrough
	case decide.FallBack:
		m.db.log.Info("returning to the relay", "reason", reason)
		m.db.relay.Leave(reason)
	case decide.GoDirect:
		route, err := m.db.server.probeDirect(t)
		if err == nil {
			err = m.db.relay.Move(t.current, m.db.server.cfg.NodeID, t.epoch(), route)
		}
		if err == nil {
			m.db.log.Info("moved to a direct stream", "primary", t.Primary, "epoch", t.epoch())
			return
		}
		if reason = err.Error(); reason != m.failure && t.named() {
			m.db.log.Info("the WAL goes on through the relay", "reason", reason)
		}
		if m.fail(reason); errors.Is(err, stream.ErrNotItsTurn) {
			m.failures, m.retryAt = m.failures-1, time.Now().Add(wayTurn)
		}
	}
	m.reason.Store(&reason)
}

func (m *mover) observe(ctx context.Context, now standing) decide.WayState {
	db, t := m.db, now.target
	if t.current != m.about {
		m.about, m.unproven, m.failures, m.failure, m.retryAt = t.current, t.since, 0, "", time.Time{}
	}
	if !t.Established {
		m.unproven = time.Now()
	}
	v := db.monitor.look()
	if v.way != m.setting {
		m.setting, m.setAt, m.failures, m.retryAt = v.way, time.Now(), 0, time.Time{}
	}
	if last := db.relay.LastDirect(); last.At.After(m.ended) {
		if m.ended = last.At; last.Lasted >= steadyDirect {
			m.failures = 0
		}
		m.fail(cmp.Or(last.Why, "the last direct stream has ended, and the replica will move again"))
	}
	turn := turnOf(db.server.cfg.NodeID, t.Primary, now.quorum.Nodes)
	o := decide.WayState{Progress: db.relay.Progress(), Impossible: stream.CanWatch(), Setting: v.way,
		Turn:    time.Since(m.setAt) >= turn,
		Counted: db.store.look().rejoin == nil && db.store.wal.Mark().Timeline == t.epoch(),
		Settled: time.Since(m.unproven) >= moveAfter+turn,
		Delayed: db.monitor.delayed.Load(), KeepsUp: v.keepsUp}
	if !db.server.cfg.TrustListener {
		o.Impossible = errors.New("direct streams need nodes that authenticate each other")
	}
	if time.Now().Before(m.retryAt) {
		o.Failure = m.failure
	}
	if o.Behind >= decide.StandstillAfter {
		rows, _ := db.quick.query(ctx, quickPatience, receiverOnDisk) // without an answer, the relay is the safer way
		o.OnDisk = len(rows) > 0
	}
	return o
}

// turnOf returns how long a replica waits for the moves of those before it.
func turnOf(replica, primary protocol.NodeID, nodes []protocol.NodeID) (turn time.Duration) {
	for _, id := range nodes {
		if id < replica && id != primary {
			turn += wayTurn
		}
	}
	return turn
}

// receiverOnDisk has a row while the WAL receiver waits for the disk, which no other stream would cure.
const receiverOnDisk = `SELECT 1 FROM pg_stat_get_activity(NULL)
	WHERE backend_type = 'walreceiver' AND wait_event_type = 'IO'`

// fail puts off the next move.
func (m *mover) fail(reason string) {
	m.failure, m.retryAt = reason, time.Now().Add(min(moveRetryMin<<min(m.failures, 10), moveRetryMax))
	m.failures++
}
