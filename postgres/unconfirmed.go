package postgres

import (
	"context"
	"errors"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// unconfirmedFile exists while a former primary may have commits that the cluster loses. The guard then refuses reads.
	unconfirmedFile = "unconfirmed"

	faultWithheld = "PostgreSQL refuses reads, because it was primary and may have commits that no quorum has confirmed"
	readAnyway    = "To read or dump it anyway, connect as a superuser with PGOPTIONS='-c aiondb_guard.read_anyway=on'"

	// askConfirmed returns how far a write quorum has had the WAL of a primary, or NULL without the guard.
	askConfirmed = "current_setting('aiondb_guard.confirmed', true)"
)

// tenure is the contents of the ledFile.
type tenure struct {
	wal.Mark
	// Confirmed is how far a write quorum has the WAL of that timeline, at least.
	Confirmed protocol.LSN `json:"confirmed,omitempty"`
}

// withhold must succeed before data that a primary has written gets its standbyFile.
func (s *server) withhold() error {
	s.withheld.Store(true)
	return s.account.WriteFile(s.path(unconfirmedFile), nil)
}

// release lets clients read a former primary if it has no commit that can still be lost: it follows a primary whose
// timeline is on a quorum, or a quorum has confirmed its last commit.
func (f *follower) release(r round) error {
	if !f.server.withheld.Load() || !r.Running || !(r.Connected && r.Established || f.allConfirmed(r.end)) {
		return nil
	}
	err := files.Remove(f.server.path(unconfirmedFile))
	f.server.withheld.Store(err != nil)
	return err
}

// allConfirmed reports whether the WAL ends on this node's own timeline, and a quorum has all commits in it.
func (f *follower) allConfirmed(end wal.End) bool {
	var led tenure
	if f.server.load(ledFile, &led) != nil || led.Confirmed == 0 || led.Timeline != end.Timeline {
		return false
	}
	asked := [2]protocol.LSN{led.Confirmed, end.LSN}
	if asked == f.unconfirmed { // the search may be long
		return false
	}
	all := f.store.wal.NoCommitAfter(led.Confirmed, end)
	if !all {
		f.unconfirmed = asked
	}
	return all
}

// leaseIsOver reports whether the server runs as the primary of an epoch that will never have a lease again. That lasts
// only while failover is paused.
func (now standing) leaseIsOver() bool {
	p := now.primacy
	return p != nil && now.phase == serving && p.Guard != nil && errors.Is(p.Guard.Check(p.Epoch), failover.ErrNotPrimary)
}

// endWaitingCommits closes the sessions whose commits wait for a quorum when the guard would not answer them anyway.
func (db *DB) endWaitingCommits(ctx context.Context, now standing) {
	const end = "SELECT pg_terminate_backend(pid) FROM pg_stat_get_activity(NULL) WHERE wait_event = 'SyncRep'"
	if db.server.cfg.Guard != "" && now.leaseIsOver() {
		_, _ = db.quick.query(ctx, quickPatience, end) // the next review tries again
	}
}

// refusal returns a warning if the guard keeps clients from reading a server, with the ways out.
func (s *server) refusal(now standing) string {
	switch {
	case s.cfg.Guard == "" || !s.postmaster.Running():
		return ""
	case now.primacy == nil && s.withheld.Load() && !now.target.named():
		return faultWithheld + ". That ends when it follows a primary. " + readAnyway
	case now.leaseIsOver():
		return "PostgreSQL refuses queries, because it has no lease. While failover is paused, that lasts until a " +
			"majority is back. " +
			readAnyway + ". Or restart this node: it then serves reads as a replica, if all its commits were confirmed"
	}
	return ""
}
