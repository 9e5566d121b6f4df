package postgres

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/protocol"
)

// moveEvery is the time between two decisions about the way of the WAL.
const moveEvery = sampleEvery

// mover moves the stream of a replica between the relay and a direct connection. chooseWay decides.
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

	reason atomic.Pointer[string] // see chooseWay
}

// way returns the way of the WAL and the reason for it, or nothing if there is no stream.
func (m *mover) way() (way, reason string) {
	switch p, reason := m.db.relay.Progress(), m.reason.Load(); {
	case !p.Open:
		return "", ""
	case p.Direct:
		return directWay, ""
	case reason == nil:
		return relayWay, ""
	default:
		return relayWay, *reason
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
	next, reason := chooseWay(m.observe(ctx, now))
	switch next {
	case goBack:
		if m.db.server.askLeave(t) != nil { // the next decision asks again
			return
		}
		fallthrough
	case fallBack:
		m.db.log.Info("returning to the relay", "reason", reason)
		m.db.relay.Leave(reason)
	case goDirect:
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

func (m *mover) observe(ctx context.Context, now standing) wayState {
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
	o := wayState{Progress: db.relay.Progress(), impossible: stream.CanWatch(), setting: v.way,
		turn:    time.Since(m.setAt) >= turn,
		counted: db.store.look().rejoin == nil && db.store.wal.Mark().Timeline == t.epoch(),
		settled: time.Since(m.unproven) >= moveAfter+turn,
		delayed: db.monitor.delayed.Load(), keepsUp: v.keepsUp}
	if !db.server.cfg.TrustListener {
		o.impossible = errors.New("direct streams need nodes that authenticate each other")
	}
	if time.Now().Before(m.retryAt) {
		o.failure = m.failure
	}
	if o.Behind >= stream.StandstillAfter {
		rows, _ := db.quick.query(ctx, quickPatience, receiverOnDisk) // without an answer, the relay is the safer way
		o.onDisk = len(rows) > 0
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
