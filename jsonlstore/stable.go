package jsonlstore

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/logstore"
)

// MaxStateBytes bounds raft_state.json to 64 MiB.
const MaxStateBytes = statefile.MaxBytes

// Get implements raft.StableStore.
func (s *Store) Get(key []byte) ([]byte, error) {
	if s.closed.Load() {
		return nil, logstore.ErrClosed
	}
	val, ok := s.stable.Load().Values[string(key)]
	if !ok {
		return nil, logstore.ErrKeyNotFound
	}
	return logstore.StableValue(key, val), nil
}

// GetUint64 implements raft.StableStore.
func (s *Store) GetUint64(key []byte) (uint64, error) {
	if s.closed.Load() {
		return 0, logstore.ErrClosed
	}
	val, ok := s.stable.Load().Values[string(key)]
	if !ok {
		return 0, logstore.ErrKeyNotFound
	}
	return logstore.Uint64Value(key, val)
}

// SetUint64 implements raft.StableStore; see Set.
func (s *Store) SetUint64(key []byte, val uint64) error {
	return s.Set(key, binary.BigEndian.AppendUint64(nil, val))
}

// Set implements raft.StableStore. It writes all of raft_state.json, which is
// durable when Set returns, unless the value is unchanged. A lower CurrentTerm is
// ignored; see logstore.Store.
//
// An error wraps logstore.ErrVoted for a second vote, logstore.ErrTooLarge,
// logstore.ErrFailed, or the error of the file system. After a failed sync
// (ErrFailed) the store may have either value when it is reopened. After any other
// error the old value remains.
func (s *Store) Set(key, val []byte) error {
	return s.setStable(func(values map[string][]byte) error {
		err := logstore.SetStable(values, string(key), val)
		if err == nil && !bytes.Equal(values[string(key)], val) {
			s.logger.Warn("ignoring a lower term from Raft", "dir", s.dir, "term", binary.BigEndian.Uint64(val))
		}
		return err
	})
}

// SetVote implements logstore.VoteStore. Its errors are those of Set.
func (s *Store) SetVote(term uint64, candidate []byte) error {
	return s.setStable(func(values map[string][]byte) error { return logstore.SetVote(values, term, candidate) })
}

// setStable makes a change of the stable values durable, unless it changes nothing.
func (s *Store) setStable(change func(values map[string][]byte) error) error {
	if err := s.beginWrite(); err != nil {
		return err
	}
	defer s.endWrite()
	cur := s.stable.Load()
	next := &statefile.State{Values: maps.Clone(cur.Values), Commit: s.snap.Load().commit, First: cur.First, Cut: cur.Cut}
	if err := change(next.Values); err != nil {
		return err
	}
	if maps.EqualFunc(cur.Values, next.Values, bytes.Equal) {
		return nil
	}
	return s.replaceState(next)
}

// replaceState writes raft_state.json, then publishes the new state to readers.
func (s *Store) replaceState(next *statefile.State) error {
	text := statefile.Encode(next)
	if len(text) > MaxStateBytes {
		return &logstore.TooLargeError{What: s.statePath(), SizeBytes: int64(len(text)), Limit: MaxStateBytes}
	}
	if err := s.writeState(text); err != nil {
		return fmt.Errorf("replacing %s: %w", s.statePath(), err)
	}
	s.stable.Store(next)
	return s.checkAfterSet()
}
