package session

import (
	"context"
	"slices"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// AskConfirmed returns how far a write quorum has had the WAL of a primary, or NULL without the guard.
	AskConfirmed = "current_setting('aiondb_guard.confirmed', true)"
	// askOwn has a row for the primary, and askSenders one for each WAL sender: the name, whether it counts, and how far
	// the WAL is written, flushed and replayed. The view pg_stat_replication would wait for a lock on pg_authid.
	askOwn = `SELECT '', true, l, l, l, ` + AskConfirmed + `,
	age(xid(pg_snapshot_xmin(pg_current_snapshot()))) = 0 FROM pg_current_wal_flush_lsn() l`
	askSenders = `SELECT a.application_name, s.state IN ('streaming', 'stopping'), s.write_lsn, s.flush_lsn,
	s.replay_lsn, NULL, false FROM pg_stat_get_wal_senders() s, pg_stat_get_activity(s.pid) a`
)

// Sender is a WAL sender of a primary.
type Sender struct {
	Name                       string
	Node                       protocol.NodeID // NoNode: it does not count in the write quorum now
	Member                     protocol.NodeID // like Node, but also while it catches up
	Written, Flushed, Replayed protocol.LSN
	Confirmed                  protocol.LSN // only of the primary: see AskConfirmed
	NoWriters                  bool         // only of the primary: no running or prepared transaction has an ID
}

// Senders is how far a primary and its replicas have got. The first one stands for the primary.
type Senders []Sender

// Senders asks a primary how far it and its replicas have got.
func (s *Session) Senders(ctx context.Context, q protocol.WriteQuorum) (all Senders, _ error) {
	rows, err := s.Poll(ctx, pace.Poll, askOwn, askSenders)
	if err != nil {
		return nil, err
	}
	names := s.Server.Names()
	for _, r := range rows {
		one := Sender{Name: r[0], Written: wal.LSNOrZero(r[2]), Flushed: wal.LSNOrZero(r[3]), Replayed: wal.LSNOrZero(r[4]),
			Confirmed: wal.LSNOrZero(r[5]), NoWriters: r[6] == "t"}
		if one.Member = names.Node(q, one.Name); r[1] == "t" {
			one.Node = one.Member
		}
		all = append(all, one)
	}
	all[0].Node, all[0].Member = s.Server.Node, s.Server.Node
	return all, nil
}

// Own returns how far the primary has flushed.
func (all Senders) Own() protocol.LSN { return all[0].Flushed }

// Flushed returns how far a node has flushed, or 0.
func (all Senders) Flushed(id protocol.NodeID) protocol.LSN { return all.best(id).Flushed }

// Replayed returns how far a node has replayed, or 0.
func (all Senders) Replayed(id protocol.NodeID) protocol.LSN { return all.best(id).Replayed }

// best returns the furthest positions among the senders of a node.
func (all Senders) best(id protocol.NodeID) (most Sender) {
	for _, s := range all {
		if s.Node == id {
			most.Flushed, most.Replayed = max(most.Flushed, s.Flushed), max(most.Replayed, s.Replayed)
		}
	}
	return most
}

// CaughtUp reports whether a sender with a name counts, and its replica no longer receives WAL that it had.
func (all Senders) CaughtUp(name string) bool {
	return slices.ContainsFunc(all, func(s Sender) bool {
		return s.Name == name && s.Node != protocol.NoNode && s.Written >= s.Flushed
	})
}

// Beat returns what the direct stream with a name is told.
func (all Senders) Beat(name string) stream.Beat {
	b := stream.Beat{Primary: all.Own()}
	for _, s := range all {
		if s.Name == name {
			b.Written, b.Flushed = max(b.Written, s.Written), max(b.Flushed, s.Flushed)
		}
	}
	return b
}
