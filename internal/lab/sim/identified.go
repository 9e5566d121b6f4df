package sim

import (
	"context"
	"strconv"

	"github.com/aiondb/aiondb-ha/failover"
)

// identified is a database with an identity, which is the checksum of its first record.
type identified struct{ *database }

var (
	_ failover.Identifier = identified{}
	_ failover.Discarder  = identified{}
)

func (db identified) Contents() failover.Contents {
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.log.end() == 0 {
		return failover.Contents{}
	}
	return failover.Contents{ID: strconv.FormatUint(db.log.sum(1), 16)}
}

func (db identified) Discard(context.Context) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.log, db.flushed = wal{}, 0
	db.cuts++
	db.changed()
	return nil
}
