package failover

import (
	"context"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Readable is implemented by a Database whose replicas answer queries. Proxies then lead sessions that only read to
// them. No rule of the failover depends on it.
type Readable interface {
	// Visible reads how current the answers of the database are now. Calls do not overlap, and may follow each other
	// without a pause.
	Visible(ctx context.Context) (Visibility, error)
	// UseVacate receives the function that a replica calls before it restarts on purpose. It must not block.
	UseVacate(Vacate)
}

// Visibility is the result of Readable.Visible. With an error, only Position is zero.
type Visibility struct {
	// Primary reports that the database is primary, or is being promoted.
	Primary bool
	// Epoch is that of the primary that the database is or follows. It is 0 if there is none.
	Epoch protocol.Epoch
	// Delayed reports that this replica replays late on purpose.
	Delayed bool
	// Position is the end of a record. On a primary, no commit that it has acknowledged is after it. On a replica, every
	// query that begins now sees all commits up to there.
	Position protocol.Position
}

// Vacate returns when proxies have taken their sessions away from this replica, after the drain timeout, or when ctx
// ends. They bring none back before reopen is called.
type Vacate func(ctx context.Context) (reopen func())
