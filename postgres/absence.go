package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A server that shuts down accepts no stream, so a replica without one would lack the last WAL, and confirm none of the
// last commits. So a replica asks the primary's node before it gives up a stream that works. That node refuses during a
// handover, and begins one only when the replicas that it needs are back.

const (
	// leavePatience is how long an operator's restart of a replica waits for the end of a handover.
	leavePatience = 10 * time.Second
	// sparePatience is how long the other replicas may take to show that commits can do without one.
	sparePatience = 500 * time.Millisecond
	// sparePoll is the time between two looks at them. A replica may ask in vain for as long as another is dead.
	sparePoll = 100 * time.Millisecond
)

// askLeave returns nil if this replica may give up its stream from t now.
func (s *server) askLeave(t target) error {
	if !s.cfg.TrustListener { // such nodes take no orders
		return nil
	}
	return s.askUsher(t, stream.AskLeave)
}

// askSpare is askLeave for a replica that should stay if commits need it, or if another one is away.
func (s *server) askSpare(t target) error {
	if !s.cfg.TrustListener {
		return stream.ErrCannotTell
	}
	return s.askUsher(t, stream.AskSpare)
}

func (s *server) askUsher(t target, ask func(context.Context, net.Conn, protocol.NodeID, protocol.Epoch) error) error {
	ctx, cancel := context.WithTimeout(t.current, stream.DialTimeout+sparePatience)
	defer cancel()
	usher, err := s.dialPeer(ctx, t.peer())
	if err != nil {
		return err
	}
	defer usher.Close()
	return ask(ctx, usher, s.cfg.NodeID, t.epoch())
}

// awaitLeave waits until this replica may give up its stream, or has none that works. After leavePatience it returns
// nil all the same.
func (db *DB) awaitLeave(ctx context.Context) (err error) {
	for began := time.Now(); err == nil && time.Since(began) < leavePatience; err = sleep(ctx, lookEvery) {
		if t := db.look().target; !t.named() || !db.relay.Progress().Working || db.server.askLeave(t) == nil {
			return nil
		}
	}
	return err
}

// serves returns nil if this node is primary of an epoch, and has not begun to stop its writes.
func (now standing) serves(epoch protocol.Epoch) error {
	if now.primacy == nil || now.primacy.Epoch != epoch || now.phase != serving {
		return fmt.Errorf("the primary's node does not serve epoch %d now", epoch)
	}
	return nil
}

// mayLeave returns nil unless a lock would keep a replica from coming back, or ifSpare is set and spare objects.
func (db *DB) mayLeave(ctx context.Context, id protocol.NodeID, ifSpare bool) error {
	if ifSpare {
		if err := db.spare(ctx, id); err != nil {
			return err
		}
	}
	if _, err := db.quick.query(ctx, sampleEvery, tryLoginLocks); pgwire.Code(err) == lockNotAvailable {
		return errors.New("a lock on a system catalog would keep the next stream from logging in")
	}
	return nil
}

// spare returns nil if commits go on without a replica, and all that have given up their streams are back.
func (db *DB) spare(ctx context.Context, id protocol.NodeID) error {
	now := db.look()
	p := db.server.postmaster.Current()
	if now.primacy == nil || p == nil || len(now.quorum.Nodes) > 0 && !p.Launch.counts(now.quorum) {
		return errors.New("the primary has to restart first")
	}
	q, absent := now.primacy.Quorum, db.absentees(now.primacy.Quorum)
	delete(absent, id)
	for wanted, began := protocol.LSN(0), time.Now(); time.Since(began) < sparePatience; {
		all, err := listSenders(ctx, db.quick, q)
		if err != nil {
			return err
		}
		if len(all.stillAbsent(absent)) > 0 {
			return stream.ErrNotItsTurn
		}
		if wanted = cmp.Or(wanted, all.own()); all.durableWithout(id, q) >= wanted {
			return nil
		}
		if err := sleep(ctx, sparePoll); err != nil {
			return err
		}
	}
	return errors.New("commits need this replica")
}

// absentees returns the nodes that have just given up their streams by choice, with the names of their next senders.
func (db *DB) absentees(q protocol.WriteQuorum) map[protocol.NodeID]string {
	absent := map[protocol.NodeID]string{}
	for _, id := range q.Nodes {
		if name, expected := db.usher.Expected(id); expected {
			absent[id] = name
		}
	}
	return absent
}

// stillAbsent returns the absentees whose next senders do not work yet.
func (all senders) stillAbsent(absent map[protocol.NodeID]string) map[protocol.NodeID]string {
	absent = maps.Clone(absent)
	maps.DeleteFunc(absent, func(_ protocol.NodeID, name string) bool { return name != "" && all.beat(name).Written != 0 })
	return absent
}

// awaitStreams waits for the nodes that have given up their streams by choice, if the next primary is among them or
// commits need them. Clients go on meanwhile.
func (db *DB) awaitStreams(ctx context.Context, q protocol.WriteQuorum, to protocol.NodeID) {
	for {
		absent := db.absentees(q)
		if len(absent) == 0 {
			return
		}
		all, err := listSenders(ctx, db.quick, q)
		if _, is := absent[to]; err != nil && !is { // a server that does not answer serves nobody meanwhile
			return
		}
		if err == nil && all.canSpare(absent, q, to) || sleep(ctx, senderPoll) != nil {
			return
		}
	}
}

// canSpare reports whether a handover need not wait for absent nodes, which have the names of their next senders.
func (all senders) canSpare(absent map[protocol.NodeID]string, q protocol.WriteQuorum, to protocol.NodeID) bool {
	absent = all.stillAbsent(absent)
	_, lacksTarget := absent[to]
	return len(absent) == 0 || !lacksTarget && q.Durable(func(id protocol.NodeID) protocol.LSN {
		if _, is := absent[id]; is {
			return 0
		}
		return all.flushed(id)
	}) != 0
}
