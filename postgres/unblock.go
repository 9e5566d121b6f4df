package postgres

import (
	"context"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

const (
	// unblockEvery is the time between two searches for queries that hold up the replay.
	unblockEvery = 25 * time.Millisecond
	// blindPatience is how long such searches may fail before all clients are disconnected.
	blindPatience = 2 * time.Second
)

// replayWaits is an SQL condition: the replay of WAL waits for a client. Locks and pinned buffers are
// ordinary kinds of waiting, but the process that replays WAL waits for them only because of a client.
// The view pg_stat_activity would itself wait for a lock on pg_authid.
const replayWaits = `EXISTS (SELECT 1 FROM pg_stat_get_activity(NULL) WHERE backend_type = 'startup' AND
	(wait_event LIKE 'RecoveryConflict%' OR wait_event_type IN ('Lock', 'BufferPin')))`

// unblocker removes what holds up the replay of WAL. Until the replay continues, a replica cannot be
// promoted, and cannot follow a new primary either.
type unblocker struct {
	blind time.Time // since when the server has not said what it waits for
}

// endSlotSync ends the worker that copies logical slots, for which a promotion waits. The worker can miss PostgreSQL's
// own request to stop, and wait for a lock of the former primary that only the end of the promotion releases.
func (s *server) endSlotSync() {
	if p := s.postmaster.Current(); p != nil && p.Promoted.Load() && p.Launch.syncsSlots() {
		process.SignalAll(process.OfSlotSync(s.path(dataDir)), syscall.SIGTERM)
	}
}

// unblock ends the transactions that the replay waits for. If the server does not say whether there
// are any, signals end all sessions.
func (u *unblocker) unblock(ctx context.Context, quick *session) {
	s := quick.server
	rows, err := quick.query(ctx, quickPatience, `SELECT pg_terminate_backend(pid) FROM pg_stat_get_activity(NULL)
		WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND xact_start IS NOT NULL AND `+replayWaits)
	if len(rows) > 0 {
		s.cfg.Logger.Warn("ended transactions on this replica that held up the replay of WAL", "number", len(rows))
	}
	switch {
	case err == nil || ctx.Err() != nil || !s.postmaster.Ready():
		u.blind = time.Time{}
	case u.blind.IsZero():
		u.blind = time.Now()
	case time.Since(u.blind) > blindPatience:
		u.blind = time.Time{}
		s.cfg.Logger.Warn("ending all sessions on this replica, which may hold up the replay of WAL", "reason", err)
		process.SignalAll(process.OfClients(s.path(dataDir)), syscall.SIGTERM)
	}
}
