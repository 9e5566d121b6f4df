package postgres

import (
	"context"
	"errors"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// UseVacate implements failover.Readable.
func (db *DB) UseVacate(vacate failover.Vacate) { db.follower.Readers.Set(vacate) }

// Visible implements failover.Readable.
//
// A primary answers with the end of its last whole record. What it has flushed may end within a record, and a replica
// would not get there until the rest is flushed too.
func (db *DB) Visible(ctx context.Context) (v failover.Visibility, err error) {
	now := db.role.Look()
	if now.Primacy != nil {
		v.Primary, v.Epoch = true, now.Primacy.Epoch
		v.Position, err = db.locator.Position(ctx)
	} else {
		if now.Target.Named() {
			v.Epoch = now.Target.Epoch()
		}
		p := db.server.Current()
		v.Delayed = db.reviewer.Delayed.Load() && p != nil && !p.Launch.Undelayed
		v.Position, err = db.replayed(ctx, v.Epoch)
	}
	if err == nil && (now.Cutting != 0 || db.role.Look().Cuts != now.Cuts) {
		err = errors.New("the data is being replaced")
	}
	if err != nil {
		v.Position = protocol.Position{}
	}
	return v, err
}

// replayed returns how far a replica has replayed. The timeline comes from its own WAL, and not from the primary that
// it is to follow: a replica that needs a rewind has other records at the same LSNs.
func (db *DB) replayed(ctx context.Context, follows protocol.Epoch) (protocol.Position, error) {
	if db.store.WAL.Last().Timeline < follows {
		if _, err := db.locator.Position(ctx); err != nil { // it finds the first record of a new timeline
			return protocol.Position{}, err
		}
	}
	own := db.store.WAL.Last().Lineage
	rows, err := db.quick.Query(ctx, pace.PatienceBrief, "SELECT pg_last_wal_replay_lsn()")
	if err != nil {
		return protocol.Position{}, err
	}
	lsn := wal.LSNOrZero(rows[0][0])
	if timeline := own.EpochAt(lsn); timeline != 0 {
		return protocol.Position{Timeline: timeline, LSN: lsn}, nil
	}
	return protocol.Position{}, errors.New("the timeline of the replay is not known yet")
}
