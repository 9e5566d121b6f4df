// Package demodb is the demo's database: a small key-value store on the replicated log of package replog.
// It takes the place of an embedding server's database. It holds all values in memory, and all keys,
// deleted ones included.
package demodb

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/aiondb/aiondb-ha/internal/replog"
)

var (
	// ErrNotFound is returned for a key that has no value.
	ErrNotFound = errors.New("no such key")
	// ErrTooLarge is returned for a value beyond its limit.
	ErrTooLarge = errors.New("too large")
	// ErrBadKey is returned for a key that is empty, too long or not UTF-8.
	ErrBadKey = errors.New("bad key")
)

// Config is what Open needs. Open sets its Machine.
type Config = replog.Config

// DB is the database of one node. It is safe for concurrent use.
type DB struct {
	*replog.DB
	state *state
}

// Open opens the database in cfg.Dir; see replog.Open.
func Open(cfg Config) (*DB, error) {
	s := &state{path: filepath.Join(cfg.Dir, snapshotName)}
	cfg.Machine = s
	log, err := replog.Open(cfg)
	if err != nil {
		return nil, err
	}
	return &DB{log, s}, nil
}

// Put sets key to value. It returns when a quorum of the voters has flushed the write and
// the guard still allows acknowledgements. The key is UTF-8 of 1 to MaxKeyLen bytes.
//
// An error that wraps ErrUnknownOutcome means that the write may be in the log and was not
// acknowledged. With every other error nothing was written: a *NotPrimaryError, one that
// wraps ErrNoQuorum, ErrTooLarge or ErrBadKey, or the error of ctx if writes
// were held back until ctx ended.
func (db *DB) Put(ctx context.Context, key string, value []byte) (replog.Ack, error) {
	if len(value) > MaxValueLen {
		return replog.Ack{}, fmt.Errorf("%w: value of %d bytes, the limit is %d", ErrTooLarge, len(value), MaxValueLen)
	}
	ack, _, err := db.submit(ctx, newPut(key, value))
	return ack, err
}

// Delete removes key, whether it has a value or not. Its errors are those of Put.
func (db *DB) Delete(ctx context.Context, key string) (replog.Ack, error) {
	ack, _, err := db.submit(ctx, newDelete(key))
	return ack, err
}

// submit does a write. It also returns how long the acknowledgement is valid, as a time on
// the guard's clock.
func (db *DB) submit(ctx context.Context, c change) (replog.Ack, time.Duration, error) {
	if err := checkKey(c.key()); err != nil {
		return replog.Ack{}, 0, err
	}
	return db.Append(ctx, c.text())
}

// Get returns the current value of key, which includes every write acknowledged before the
// call. Only a primary answers, once the begin record of its epoch is committed. It asks
// its guard after it has read the value. The error is ErrNotFound, a *NotPrimaryError, or
// wraps ErrNoQuorum if ctx ends first.
func (db *DB) Get(ctx context.Context, key string) (Entry, error) {
	e, _, err := db.get(ctx, key)
	return e, err
}

// get also returns until when the answer is valid, on the guard's clock. ErrNotFound is an
// answer too.
func (db *DB) get(ctx context.Context, key string) (Entry, time.Duration, error) {
	var e Entry
	var ok bool
	until, err := db.Current(ctx, func() error {
		e, ok = db.state.get(key)
		return nil
	})
	if err == nil && !ok {
		err = ErrNotFound
	}
	return e, until, err
}

// GetStale returns the value of key that this node has, whatever its role, and an upper
// limit of its age: every write that was acknowledged before that is included. The age is
// AgeUnknown if the node has not had contact with a primary since it started.
func (db *DB) GetStale(key string) (e Entry, age time.Duration, err error) {
	age, err = db.Age()
	if err != nil {
		return Entry{}, age, err
	}
	e, ok := db.state.get(key)
	if !ok {
		err = ErrNotFound
	}
	return e, age, err
}
