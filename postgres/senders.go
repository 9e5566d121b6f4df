package postgres

import (
	"context"
	"errors"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// senderPoll is the time between two attempts to end a WAL sender.
	senderPoll = 2 * time.Millisecond

	// askSenders has a row for the primary and one for each WAL sender: the name, whether it counts, and how far the
	// WAL is written, flushed and replayed. The view pg_stat_replication would wait for a lock on pg_authid.
	askSenders = `SELECT '', true, l, l, l, ` + askConfirmed + ` FROM pg_current_wal_flush_lsn() l;
	SELECT a.application_name, s.state IN ('streaming', 'stopping'), s.write_lsn, s.flush_lsn, s.replay_lsn, NULL
	FROM pg_stat_get_wal_senders() s, pg_stat_get_activity(s.pid) a`
)

// sender is a WAL sender of a primary.
type sender struct {
	name                       string
	node                       protocol.NodeID // NoNode: it does not count in the write quorum now
	written, flushed, replayed protocol.LSN
	confirmed                  protocol.LSN // only of the primary: see askConfirmed
}

// senders is how far a primary and its replicas have got. The first one stands for the primary.
type senders []sender

func listSenders(ctx context.Context, primary *session, q protocol.WriteQuorum) (all senders, _ error) {
	rows, err := primary.query(ctx, sampleEvery, askSenders)
	if err != nil {
		return nil, err
	}
	names := primary.server.names()
	for _, r := range rows {
		s := sender{name: r[0], written: wal.LSNOrZero(r[2]), flushed: wal.LSNOrZero(r[3]), replayed: wal.LSNOrZero(r[4]),
			confirmed: wal.LSNOrZero(r[5])}
		if r[1] == "t" {
			s.node = names.Node(q, s.name)
		}
		all = append(all, s)
	}
	all[0].node = primary.server.cfg.NodeID
	return all, nil
}

// own returns how far the primary has flushed.
func (all senders) own() protocol.LSN { return all[0].flushed }

// flushed returns how far a node has flushed, or 0.
func (all senders) flushed(id protocol.NodeID) (most protocol.LSN) {
	for _, s := range all {
		if s.node == id {
			most = max(most, s.flushed)
		}
	}
	return most
}

// replayed returns how far a node has replayed, or 0.
func (all senders) replayed(id protocol.NodeID) (most protocol.LSN) {
	for _, s := range all {
		if s.node == id {
			most = max(most, s.replayed)
		}
	}
	return most
}

// beat returns what the direct stream with a name is told.
func (all senders) beat(name string) stream.Beat {
	b := stream.Beat{Primary: all.own()}
	for _, s := range all {
		if s.name == name {
			b.Written, b.Flushed = max(b.Written, s.written), max(b.Flushed, s.flushed)
		}
	}
	return b
}

// durableWithout returns how far a quorum has flushed that does not include a node, or 0.
func (all senders) durableWithout(id protocol.NodeID, q protocol.WriteQuorum) protocol.LSN {
	return q.Durable(func(other protocol.NodeID) protocol.LSN {
		if other == id {
			return 0
		}
		return all.flushed(other)
	})
}

// mayMove reports whether commits can do without a node for the time of its move, or that time is short. A new stream
// begins at the start of the last WAL file. idle means that no commit has come lately.
func (all senders) mayMove(id protocol.NodeID, q protocol.WriteQuorum, fileSize uint64, idle bool) bool {
	without := all.durableWithout(id, q)
	return without != 0 && without+cheapMove >= all.own() || idle || uint64(all.own())%fileSize <= cheapMove
}

// offer returns the name for the direct stream of a replica, or why that replica must not move now.
func (db *DB) offer(id protocol.NodeID, epoch protocol.Epoch) (string, error) {
	// The names come first. Those of a later server must not be given for this epoch.
	names, now, v := db.server.names(), db.look(), db.monitor.look()
	if err := now.serves(epoch); err != nil {
		return "", err
	}
	if len(v.senders) == 0 {
		return "", errors.New("the primary's node has not seen its WAL senders yet")
	}
	if names.Node(now.primacy.Quorum, names.Direct(id)) != id {
		return "", errors.New("the write quorum does not include this replica")
	}
	w, err := wal.Open(db.server.path(dataDir))
	if err != nil {
		return "", err
	}
	if !v.senders.mayMove(id, now.primacy.Quorum, w.SegmentSize, v.idle) {
		return "", errors.New("commits need this replica, so it moves when the primary has begun a new WAL file")
	}
	return names.Direct(id), nil
}

// endSenders ends the WAL senders of a direct stream, and waits for their exit.
func (db *DB) endSenders(ctx context.Context, name string) error {
	p := db.server.postmaster.Current()
	if p == nil || p.Launch.names.Node(p.Launch.quorum, name) == protocol.NoNode { // it is from an earlier start
		return nil
	}
	// If one replica is enough, a second sender does no harm, and the replica must not wait for SQL.
	harmless := p.Launch.quorum.Copies <= 2
	if harmless {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, quickPatience)
		defer cancel()
	}
	for { // again and again, because the farewell of a sender can block on its full socket
		rows, err := db.quick.query(ctx, forever, `SELECT pg_terminate_backend(pid) FROM pg_stat_get_activity(NULL)
			WHERE backend_type = 'walsender' AND application_name = '`+name+`'`)
		if err == nil && len(rows) > 0 {
			err = sleep(ctx, senderPoll)
		} else if err == nil {
			return nil
		}
		if err != nil && harmless {
			return nil
		} else if err != nil {
			return err
		}
	}
}
