package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/protocol"
)

// quickPatience is how long the node waits for a query that it can do without.
const quickPatience = 100 * time.Millisecond

var errStarting = fmt.Errorf("PostgreSQL: %w", failover.ErrStarting)

// Position implements failover.Database. It returns the end of the last whole record on
// disk, which is where PostgreSQL starts a new timeline. It comes from the files.
func (db *DB) Position(ctx context.Context) (protocol.Position, error) {
	now := db.look()
	if now.primacy != nil && now.phase == promoting {
		return now.primacy.fork, nil
	}
	switch data := db.store.look(); {
	case data.spare() || data.state == noData:
		return protocol.Position{}, nil
	case now.cutting != 0:
		return protocol.Position{}, errStarting
	case data.state == lostData:
		return protocol.Position{}, errors.New("this node has no usable data until it has been copied from a primary")
	case data.origin.Foreign == "" && (data.rejoin != nil || db.recovering()):
		return protocol.Position{}, errStarting
	}
	end, err := db.walEnd(ctx, now)
	db.store.notePromotionByHand()
	switch origin := db.store.look().origin; {
	case db.look().cuts != now.cuts:
		return protocol.Position{}, errStarting
	case origin.Foreign != "": // its timeline may have the ID of an epoch, with other contents
		return protocol.Position{}, errors.New(origin.Foreign)
	case err != nil || origin.Unused && end.Timeline == 1:
		return protocol.Position{}, err
	case origin.Unused:
		err = db.store.markUsed()
	}
	return end.Position, err
}

// recovering reports whether the server has crashed, and has not replayed its WAL yet. That can take
// long, so the node stays out of ballots meanwhile, and one that is ready wins.
func (db *DB) recovering() bool {
	crash := db.look().crash
	if crash == nil {
		return false
	}
	if p := db.server.current(); p == nil || p.ended.Load() || !db.server.ready() && !db.relay.progress().asking {
		return true
	}
	db.update(func() {
		if errors.Is(db.crash, crash) {
			db.crash = nil
		}
	})
	return false
}

// walEnd returns the end of the durable WAL. If the server says what it has flushed, that saves a sync.
func (db *DB) walEnd(ctx context.Context, now standing) (walEnd, error) {
	if now.primacy == nil || now.phase != serving {
		if p := db.relay.progress(); p.open {
			return db.store.wal.flushed(p.epoch, p.flushed)
		}
		return db.store.wal.end()
	}
	if rows, err := db.quick.query(ctx, quickPatience, "SELECT pg_current_wal_flush_lsn()"); err == nil {
		return db.store.wal.flushed(now.primacy.Epoch, lsnOrZero(rows[0][0]))
	} else if errors.Is(err, context.DeadlineExceeded) && db.server.ready() {
		if err := db.server.ping(ctx); err != nil {
			return walEnd{}, fmt.Errorf("PostgreSQL answers neither queries nor connection attempts: %w", err)
		}
	}
	return db.store.wal.end()
}

// lsnOrZero parses a column of the type pg_lsn, which may be NULL.
func lsnOrZero(text string) protocol.LSN {
	lsn, _ := parseLSN(text)
	return lsn
}
