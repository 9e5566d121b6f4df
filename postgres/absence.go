package postgres

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/protocol"
)

// A server that shuts down accepts no stream, so a replica without one would lack the last WAL, and confirm none of the
// last commits. So a replica asks the primary's node before it gives up a stream that works. That node refuses during a
// handover, and begins one only when the replicas that it needs are back.

// leavePatience is how long an operator's restart of a replica waits for the end of a handover.
const leavePatience = 10 * time.Second

// askLeave returns nil if this replica may give up its stream from t now.
func (s *server) askLeave(t target) error {
	if !s.cfg.TrustListener { // such nodes take no orders
		return nil
	}
	ctx, cancel := context.WithTimeout(t.current, stream.DialTimeout)
	defer cancel()
	usher, err := s.dialPeer(ctx, t.peer())
	if err != nil {
		return err
	}
	defer usher.Close()
	return stream.AskLeave(ctx, usher, s.cfg.NodeID, t.epoch())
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

// awaitStreams waits for the nodes that have given up their streams by choice, if the next primary is among them or
// commits need them. Clients go on meanwhile.
func (db *DB) awaitStreams(ctx context.Context, q protocol.WriteQuorum, to protocol.NodeID) {
	for {
		absent := map[protocol.NodeID]string{}
		for _, id := range q.Nodes {
			if name, expected := db.usher.Expected(id); expected {
				absent[id] = name
			}
		}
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
	absent = maps.Clone(absent)
	maps.DeleteFunc(absent, func(_ protocol.NodeID, name string) bool { return name != "" && all.beat(name).Written != 0 })
	_, lacksTarget := absent[to]
	return len(absent) == 0 || !lacksTarget && q.Durable(func(id protocol.NodeID) protocol.LSN {
		if _, is := absent[id]; is {
			return 0
		}
		return all.flushed(id)
	}) != 0
}
