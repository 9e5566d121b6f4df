package replog

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path/filepath"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/protocol"
)

// identityName is the file that tells this database from all others.
const identityName = "database.json"

var errForeign = errors.New("this node holds another database")

type identityJSON struct {
	ID string `json:"id"`
}

// WriteIdentity sets the identity of a database that is not open.
func WriteIdentity(dir, id string) error {
	return durable.ReplaceJSON(filepath.Join(dir, identityName), identityJSON{id})
}

// readIdentity returns "" for a database that has none.
func readIdentity(dir string) (string, error) {
	var stored identityJSON
	err := durable.ReadJSON(filepath.Join(dir, identityName), &stored)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return stored.ID, err
}

// setIdentity stores the identity. The caller holds the append lock.
func (db *DB) setIdentity(id string) error {
	if err := db.cfg.writeIdentity(id); err != nil {
		return err
	}
	db.mu.Lock()
	defer db.mu.Unlock()
	db.identity = id
	return nil
}

// shareIdentity takes the identity of the primary's database, unless this node has data under another one.
func (f *follower) shareIdentity(id string) error {
	db := f.db
	if err := db.append.lock(f.ctx); err != nil {
		return err
	}
	defer db.append.unlock()
	if err := f.mayWrite(); err != nil {
		return err
	}
	switch own := db.Contents().ID; {
	case own == "" && id != db.identity:
		return db.setIdentity(id)
	case own != "" && id != "" && own != id:
		return fmt.Errorf("%w, %s, than node %d, %s (%w)", errForeign, own, f.primary, id, errGiveUp)
	}
	return nil
}

// sampleRecords is the number of records in a sample.
const sampleRecords = 8

// sample returns a checksum of the last records up to an LSN; "" if the log lacks one. It tells apart databases that
// are older than identities, and forks of one database.
func (db *DB) sample(upTo protocol.LSN) string {
	var sum uint32
	for lsn := max(upTo, sampleRecords) - sampleRecords + 1; lsn <= upTo; lsn++ {
		r, err := db.wal.get(lsn)
		if err != nil {
			return ""
		}
		sum = crc32.Update(sum, crc32.IEEETable, r.change)
	}
	return fmt.Sprint(sum)
}

// Contents implements failover.Identifier.
func (db *DB) Contents() failover.Contents {
	last, _ := db.wal.position() // a failed log still has its data
	db.mu.Lock()
	defer db.mu.Unlock()
	var c failover.Contents
	if last.LSN > 0 {
		c.ID = db.identity
	}
	if diverged := (*DivergedError)(nil); errors.Is(db.blocked, errForeign) || errors.As(db.blocked, &diverged) {
		c.Foreign = db.blocked.Error()
	}
	return c
}

// Discard implements failover.Discarder. It renames the directory and continues with an empty one.
func (db *DB) Discard(ctx context.Context) error {
	db.mu.Lock()
	err := db.usable()
	if db.primacy != nil {
		err = errors.New("a primary keeps its data")
	}
	db.stopFollowing()
	db.mu.Unlock()
	if err != nil {
		return err
	}
	err = db.moveAside(ctx)
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.usable() == nil {
		db.follow(db.demotion)
	}
	return err
}

func (db *DB) moveAside(ctx context.Context) error {
	db.compaction.mu.Lock()
	defer db.compaction.mu.Unlock()
	if err := db.append.lock(ctx); err != nil {
		return err
	}
	defer db.append.unlock()
	db.applying.Lock()
	defer db.applying.Unlock()
	aside := durable.AsideName(db.cfg.Dir, "discarded")
	moved := errors.Join(db.wal.close(), durable.Rename(db.cfg.Dir, aside))
	if err := db.load(); err != nil {
		err = db.wal.fail(err)
		db.fail(err)
		return err
	}
	if moved == nil {
		db.log.Warn("moved the database aside on an operator's order", "to", aside)
	}
	return moved
}
