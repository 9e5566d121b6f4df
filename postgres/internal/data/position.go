package data

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/position"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// ErrStarting means that the data has no position yet.
var ErrStarting = fmt.Errorf("PostgreSQL: %w", failover.ErrStarting)

// Locator finds where the WAL ends, with the cheapest means that the role of the server allows.
type Locator struct {
	Role   *role.State
	Server *process.Server
	Store  *Store
	Relay  *stream.Relay
	Quick  *session.Session
}

// Position returns the end of the last whole record on
// disk, which is where PostgreSQL starts a new timeline. It comes from the files.
func (l *Locator) Position(ctx context.Context) (protocol.Position, error) {
	now := l.Role.Look()
	if now.Primacy != nil && now.Phase == role.Promoting {
		return now.Primacy.Fork, nil
	}
	switch held := l.Store.Look(); {
	case now.Sealed.LSN != 0 && now.Fence > now.Sealed.Timeline: // pg_upgrade may still write
		return protocol.Position{}, ErrStarting
	case now.Sealed.LSN != 0:
		return now.Sealed, nil
	case held.Spare() || held.State == NoData:
		return protocol.Position{}, nil
	case now.Cutting != 0:
		return protocol.Position{}, ErrStarting
	case held.State == LostData:
		return protocol.Position{}, position.ErrLost
	case held.Origin.Foreign == "" && (held.Rejoin != nil || l.recovering()):
		return protocol.Position{}, ErrStarting
	}
	end, err := l.walEnd(ctx, now)
	l.Store.NotePromotionByHand()
	switch origin := l.Store.Look().Origin; {
	case l.Role.Look().Cuts != now.Cuts:
		return protocol.Position{}, ErrStarting
	case origin.Foreign != "": // its timeline may have the ID of an epoch, with other contents
		return protocol.Position{}, errors.New(origin.Foreign)
	case err != nil || origin.Unused && end.Timeline == 1:
		return protocol.Position{}, err
	case origin.Unused:
		err = l.Store.MarkUsed()
	}
	return end.Position, err
}

// recovering reports whether the server has crashed, and has not replayed its WAL yet. That can take
// long, so the node stays out of ballots meanwhile, and one that is ready wins.
func (l *Locator) recovering() bool {
	crash := l.Role.Look().Crash
	if crash == nil {
		return false
	}
	if p := l.Server.Current(); p == nil || p.Ended.Load() || !p.Ready() && !l.Relay.Progress().Asking {
		return true
	}
	l.Role.Update(func(cur *role.Standing) {
		if errors.Is(cur.Crash, crash) {
			cur.Crash = nil
		}
	})
	return false
}

// walEnd returns the end of the durable WAL. If the server says what it has flushed, that saves a sync.
func (l *Locator) walEnd(ctx context.Context, now role.Standing) (wal.End, error) {
	if now.Primacy == nil || now.Phase != role.Serving {
		p := l.Relay.Progress()
		if !p.Direct {
			return l.Store.ReceivedEnd(p)
		}
		end, _ := l.askEnd(ctx, p.Epoch, 2*pace.Poll, "SELECT pg_last_wal_receive_lsn()")
		if end.LSN != 0 { // else the files say it
			return end, nil
		}
		return l.Store.WAL.End()
	}
	end, err := l.askEnd(ctx, now.Primacy.Epoch, pace.Poll, "SELECT pg_current_wal_flush_lsn()")
	if err == nil {
		return end, nil
	} else if errors.Is(err, context.DeadlineExceeded) && l.Server.Ready() {
		if err := l.Server.Ping(ctx); err != nil {
			return wal.End{}, fmt.Errorf("PostgreSQL answers neither queries nor connection attempts: %w", err)
		}
	}
	return l.Store.WAL.End()
}

// askEnd returns the end of the WAL that the server has flushed in an epoch. It sends no query while the files have
// nothing new, and the server answers those of the monitor, which are up to sampled apart.
func (l *Locator) askEnd(ctx context.Context, epoch protocol.Epoch, sampled time.Duration,
	query string) (wal.End, error) {
	if l.Quick.AnsweredWithin(sampled + session.QuickPatience) {
		if end, same := l.Store.WAL.Unchanged(epoch); same {
			return end, nil
		}
	}
	rows, err := l.Quick.Poll(ctx, session.QuickPatience, query)
	if err != nil {
		return wal.End{}, err
	}
	return l.Store.WAL.Flushed(epoch, wal.LSNOrZero(rows[0][0]))
}

// ReceivedEnd returns the end of a replica's WAL without a query. The end of a direct stream may be a moment old.
func (st *Store) ReceivedEnd(p stream.Progress) (wal.End, error) {
	if p.Open {
		return st.WAL.Flushed(p.Epoch, p.Flushed)
	}
	return st.WAL.End()
}
