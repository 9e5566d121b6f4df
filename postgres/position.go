package postgres

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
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
	if p := db.server.postmaster.Current(); p == nil || p.Ended.Load() || !db.server.postmaster.Ready() &&
		!db.relay.Progress().Asking {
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
func (db *DB) walEnd(ctx context.Context, now standing) (wal.End, error) {
	if now.primacy == nil || now.phase != serving {
		p := db.relay.Progress()
		if !p.Direct {
			return db.receivedEnd(p)
		}
		end, _ := db.askEnd(ctx, p.Epoch, "SELECT pg_last_wal_receive_lsn()") // without an answer, the files say it
		if end.LSN != 0 {
			return end, nil
		}
		return db.store.wal.End()
	}
	end, err := db.askEnd(ctx, now.primacy.Epoch, "SELECT pg_current_wal_flush_lsn()")
	if err == nil {
		return end, nil
	} else if errors.Is(err, context.DeadlineExceeded) && db.server.postmaster.Ready() {
		if err := db.server.ping(ctx); err != nil {
			return wal.End{}, fmt.Errorf("PostgreSQL answers neither queries nor connection attempts: %w", err)
		}
	}
	return db.store.wal.End()
}

// askEnd returns the end of the WAL that the server has flushed in an epoch. It sends no query while the files have
// nothing new, and the server answers those of the monitor.
func (db *DB) askEnd(ctx context.Context, epoch protocol.Epoch, query string) (wal.End, error) {
	if db.quick.answeredWithin(sampleEvery + quickPatience) {
		if end, same := db.store.wal.Unchanged(epoch); same {
			return end, nil
		}
	}
	rows, err := db.quick.query(ctx, quickPatience, query)
	if err != nil {
		return wal.End{}, err
	}
	return db.store.wal.Flushed(epoch, wal.LSNOrZero(rows[0][0]))
}

// receivedEnd is walEnd for a replica, without a query. The end of a direct stream may be a moment old.
func (db *DB) receivedEnd(p stream.Progress) (wal.End, error) {
	if p.Open {
		return db.store.wal.Flushed(p.Epoch, p.Flushed)
	}
	return db.store.wal.End()
}

// End returns where the WAL of a server ends that does not run, also after a crash. dir is its
// Config.Dir. If there is no database, the error wraps fs.ErrNotExist.
func End(_ context.Context, dir string) (protocol.Position, error) {
	data := filepath.Join(dir, dataDir)
	if _, err := os.Stat(filepath.Join(data, "PG_VERSION")); err != nil {
		return protocol.Position{}, err
	}
	end, err := wal.NewTracker(data).End()
	if err != nil {
		return protocol.Position{}, errors.New("the database is damaged: " + err.Error()) // but it exists
	}
	return end.Position, nil
}
