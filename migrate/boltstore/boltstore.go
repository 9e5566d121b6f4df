package boltstore

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/aiondb/aiondb-ha/logstore"
)

const (
	filePerm = 0o600

	// lockWait is how long Open waits for another process to close the file.
	lockWait = 200 * time.Millisecond

	indexBytes = 8 // length of a key in the bucket of entries
)

func logsBucket() []byte { return []byte("logs") }
func confBucket() []byte { return []byte("conf") }

// ErrNotRaft is wrapped if a file is not a database of raft-boltdb.
var ErrNotRaft = errors.New("not a database of raft-boltdb")

// Options configure Open. The zero value opens the file for reading and writing and
// creates it if it does not exist.
type Options struct {
	// ReadOnly opens an existing file without changing it. It assumes that the file
	// may be damaged and checks all pages first. Other processes may read the file
	// at the same time, but none may write.
	ReadOnly bool

	// NoSync skips the syncs to disk until Sync or Close. It is for a file that is
	// useless until it is complete.
	NoSync bool

	// Times is the format in which times are written. Default: OldTimes.
	Times TimeFormat
}

// Store is an open file. It is safe for concurrent use. Use Open, and Close it
// after use.
type Store struct {
	path   string
	db     *bbolt.DB
	noSync bool
	times  TimeFormat
	read   codec.MsgpackHandle // accepts both time formats
	write  codec.MsgpackHandle
}

var (
	_ logstore.Raw    = (*Store)(nil)
	_ logstore.Source = (*Store)(nil)
)

// Open opens the file at path. Errors wrap *logstore.InUseError if another process
// has it open, fs.ErrNotExist, ErrNotRaft, or logstore.ErrCorrupt if the file is
// damaged.
func Open(path string, o Options) (*Store, error) {
	o.Times = cmp.Or(o.Times, OldTimes)
	if err := o.Times.Validate(); err != nil {
		return nil, err
	}
	if o.ReadOnly {
		if err := checkFile(path); err != nil {
			return nil, err
		}
	}
	db, err := openBolt(path, o)
	if err != nil {
		return nil, err
	}
	s := &Store{path: path, db: db, noSync: o.NoSync, times: o.Times}
	// s.read must not set this, or it would accept only the old format.
	s.write.TimeNotBuiltin = o.Times == OldTimes
	if err := s.buckets(o.ReadOnly); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return s, nil
}

// checkFile rejects files that bbolt cannot open safely. It would turn an empty
// file into a database, and would fault on the missing pages of a truncated one.
func checkFile(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s: %w: not a regular file", path, ErrNotRaft)
	}
	return checkMeta(path)
}

func openBolt(path string, o Options) (db *bbolt.DB, err error) {
	defer guard(path, &err)()
	db, err = bbolt.Open(path, filePerm, &bbolt.Options{
		Timeout:      lockWait,
		ReadOnly:     o.ReadOnly,
		NoSync:       o.NoSync,
		FreelistType: bbolt.FreelistMapType,
	})
	switch {
	case err == nil && o.ReadOnly: // bbolt now locks out writers
		if err := checkTree(path, db); err != nil {
			return nil, errors.Join(err, db.Close())
		}
		return db, nil
	case err == nil:
		return db, nil
	case isTimeout(err):
		return nil, &logstore.InUseError{Dir: path}
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, fs.ErrPermission):
		return nil, err
	case errors.As(err, new(syscall.Errno)): // such as a full disk, which is no damage
		return nil, fmt.Errorf("opening %s: %w", path, err)
	}
	return nil, damaged(path, err.Error())
}

// buckets creates the two buckets or, if read-only, checks that they exist.
func (s *Store) buckets(readOnly bool) (err error) {
	defer guard(s.path, &err)()
	if readOnly {
		return s.db.View(func(tx *bbolt.Tx) error {
			for _, name := range [][]byte{logsBucket(), confBucket()} {
				if tx.Bucket(name) == nil {
					return fmt.Errorf("%s: %w: it has no bucket %q", s.path, ErrNotRaft, name)
				}
			}
			return nil
		})
	}
	return s.db.Update(func(tx *bbolt.Tx) error {
		if _, err := tx.CreateBucketIfNotExists(logsBucket()); err != nil {
			return err
		}
		_, err := tx.CreateBucketIfNotExists(confBucket())
		return err
	})
}

// Close closes the file. It may be called more than once.
func (s *Store) Close() error {
	var err error
	if s.noSync {
		err = s.Sync()
	}
	return errors.Join(err, s.db.Close())
}

// Sync syncs everything written with NoSync to disk. After Close it does nothing.
func (s *Store) Sync() error {
	if s.db.Path() == "" {
		return nil
	}
	return s.db.Sync()
}

// FirstIndex implements raft.LogStore.
func (s *Store) FirstIndex() (uint64, error) {
	return s.end((*bbolt.Cursor).First)
}

// LastIndex implements raft.LogStore.
func (s *Store) LastIndex() (uint64, error) {
	return s.end((*bbolt.Cursor).Last)
}

func (s *Store) end(move func(*bbolt.Cursor) ([]byte, []byte)) (index uint64, err error) {
	err = s.view(func(tx *bbolt.Tx) error {
		key, _ := move(tx.Bucket(logsBucket()).Cursor())
		if key == nil {
			return nil
		}
		index, err = s.index(key)
		return err
	})
	return index, err
}

func (s *Store) index(key []byte) (uint64, error) {
	if len(key) != indexBytes {
		return 0, damaged(s.path, fmt.Sprintf("the bucket of entries has a key of %d bytes instead of %d",
			len(key), indexBytes))
	}
	return binary.BigEndian.Uint64(key), nil
}

// GetLog implements raft.LogStore.
func (s *Store) GetLog(index uint64, log *raft.Log) error {
	return s.view(func(tx *bbolt.Tx) error {
		value := tx.Bucket(logsBucket()).Get(key(index))
		if value == nil {
			return raft.ErrLogNotFound
		}
		return s.decode(index, value, log)
	})
}

// Each calls yield with every entry from index on, in order, until yield returns
// false. It runs in one transaction, so yield must not write to the store. The
// caller owns the entries.
func (s *Store) Each(index uint64, yield func(*raft.Log) bool) error {
	return s.view(func(tx *bbolt.Tx) error {
		cursor := tx.Bucket(logsBucket()).Cursor()
		for k, v := cursor.Seek(key(index)); k != nil; k, v = cursor.Next() {
			at, err := s.index(k)
			if err != nil {
				return err
			}
			var log raft.Log
			if err := s.decode(at, v, &log); err != nil {
				return err
			}
			if !yield(&log) {
				return nil
			}
		}
		return nil
	})
}

func (s *Store) decode(index uint64, value []byte, log *raft.Log) error {
	var l portableEntry
	if err := codec.NewDecoderBytes(value, &s.read).Decode(&l); err != nil {
		return s.damagedEntry(index, err.Error())
	}
	if l.Index != index {
		return s.damagedEntry(index, fmt.Sprintf("the entry has the index %d", l.Index))
	}
	if l.PortableTime != nil {
		if err := l.AppendedAt.UnmarshalBinary(l.PortableTime); err != nil {
			return s.damagedEntry(index, err.Error())
		}
	}
	*log = l.Log
	return nil
}

// StoreLog implements raft.LogStore.
func (s *Store) StoreLog(log *raft.Log) error { return s.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore in one transaction. Like raft-boltdb, it
// replaces existing entries and accepts any index.
func (s *Store) StoreLogs(logs []*raft.Log) error {
	return s.update(func(tx *bbolt.Tx) error {
		bucket := tx.Bucket(logsBucket())
		bucket.FillPercent = 0.9 // entries come in order
		for _, l := range logs {
			value, err := s.encode(l)
			if err != nil {
				return fmt.Errorf("encoding log entry %d: %w", l.Index, err)
			}
			if err := bucket.Put(key(l.Index), value); err != nil {
				return fmt.Errorf("storing log entry %d: %w", l.Index, err)
			}
		}
		return nil
	})
}

// DeleteRange implements raft.LogStore. Like raft-boltdb, it deletes all entries
// from minIndex to maxIndex, wherever they are in the log.
func (s *Store) DeleteRange(minIndex, maxIndex uint64) error {
	return s.update(func(tx *bbolt.Tx) error {
		bucket := tx.Bucket(logsBucket())
		cursor := bucket.Cursor()
		// Seek again after each key, because Next may skip one after Delete.
		for k, _ := cursor.Seek(key(minIndex)); k != nil && bytes.Compare(k, key(maxIndex)) <= 0; k,
			_ = cursor.Seek(key(minIndex)) {
			if err := cursor.Delete(); err != nil {
				return err
			}
		}
		return nil
	})
}

// Set implements raft.StableStore.
func (s *Store) Set(k, v []byte) error {
	return s.update(func(tx *bbolt.Tx) error { return tx.Bucket(confBucket()).Put(k, v) })
}

// SetUint64 implements raft.StableStore.
func (s *Store) SetUint64(k []byte, v uint64) error { return s.Set(k, key(v)) }

// Get implements raft.StableStore.
func (s *Store) Get(k []byte) (value []byte, err error) {
	err = s.view(func(tx *bbolt.Tx) error {
		v := tx.Bucket(confBucket()).Get(k)
		if v == nil {
			return logstore.ErrKeyNotFound
		}
		value = logstore.StableValue(k, v)
		return nil
	})
	return value, err
}

// GetUint64 implements raft.StableStore.
func (s *Store) GetUint64(k []byte) (uint64, error) {
	v, err := s.Get(k)
	if err != nil {
		return 0, err
	}
	if len(v) != indexBytes {
		return 0, fmt.Errorf("the value of %q is not a number: it has %d bytes instead of %d", k, len(v), indexBytes)
	}
	return binary.BigEndian.Uint64(v), nil
}

// Keys implements logstore.KeyLister.
func (s *Store) Keys() (keys [][]byte, err error) {
	err = s.view(func(tx *bbolt.Tx) error {
		return tx.Bucket(confBucket()).ForEach(func(k, v []byte) error {
			if v == nil {
				return damaged(s.path, fmt.Sprintf("the bucket of stable values contains the bucket %q", k))
			}
			keys = append(keys, bytes.Clone(k))
			return nil
		})
	})
	return keys, err
}

func (s *Store) view(do func(*bbolt.Tx) error) (err error) {
	defer guard(s.path, &err)()
	return closedAs(s.db.View(do))
}

func (s *Store) update(do func(*bbolt.Tx) error) (err error) {
	defer guard(s.path, &err)()
	return closedAs(s.db.Update(do))
}

func key(index uint64) []byte { return binary.BigEndian.AppendUint64(nil, index) }
