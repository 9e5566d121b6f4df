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
	return failover.Contents{ID: db.identity(db.p.m.version.Load())}
}

// identity returns that of the log in a major version. The caller holds mu.
func (db identified) identity(version int64) string {
	if db.log.end() == 0 {
		return ""
	}
	return strconv.FormatUint(db.log.sum(1)+uint64(version), 16)
}

func (db identified) Discard(context.Context) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.log, db.flushed = wal{}, 0
	db.cuts++
	db.changed()
	return nil
}
