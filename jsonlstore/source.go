package jsonlstore

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/survey"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// Keys implements logstore.KeyLister.
func (s *Store) Keys() ([][]byte, error) {
	if s.closed.Load() {
		return nil, logstore.ErrClosed
	}
	return sortedKeys(s.stable.Load().Values), nil
}

func sortedKeys(values map[string][]byte) [][]byte {
	var keys [][]byte
	for _, k := range slices.Sorted(maps.Keys(values)) {
		keys = append(keys, []byte(k))
	}
	return keys
}

// Source reads a state directory without changing it, for example to copy it. While
// it is open, no Store can open the directory, unless the directory has no lock
// file. It is safe for concurrent use.
type Source struct {
	dir         string
	opts        []Option
	unlock      func() error
	first, last uint64
	values      map[string][]byte
}

var (
	_ logstore.Source = (*Source)(nil)
	_ logstore.Source = (*Store)(nil)
)

// OpenSource opens a state directory and verifies all of it. It ignores an
// interrupted write. Errors wrap *logstore.InUseError if a Store has the directory
// open, and logstore.ErrCorrupt for damage.
func OpenSource(dir string, opts ...Option) (*Source, error) {
	if _, err := os.Stat(dir); err != nil {
		return nil, err
	}
	s := &Source{dir: dir, opts: opts, unlock: func() error { return nil }}
	unlock, err := vfs.LockShared(filepath.Join(dir, LockFile))
	var locked *vfs.LockedError
	switch {
	case err == nil:
		s.unlock = unlock
	case errors.As(err, &locked):
		return nil, &logstore.InUseError{Dir: dir, Holder: locked.Holder}
	case !errors.Is(err, fs.ErrNotExist):
		return nil, err
	}
	if err := s.load(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Source) load() error {
	_, sv, err := inspect(s.dir, s.opts, survey.Payloads)
	if err != nil {
		return err
	}
	if sv.Damage.Count > 0 {
		return sv.Damage.List[0]
	}
	if sv.Loaded.St == nil {
		return fmt.Errorf("%s has no %s, so its term and vote are unknown; open it once with Open to "+
			"derive the file from the log", s.dir, StateFile)
	}
	s.first, s.last, s.values = sv.Entries.First, sv.Entries.Last, sv.Loaded.St.Values
	return nil
}

// FirstIndex implements logstore.Source.
func (s *Source) FirstIndex() (uint64, error) { return s.first, nil }

// LastIndex implements logstore.Source.
func (s *Source) LastIndex() (uint64, error) { return s.last, nil }

// GetLog implements logstore.Source. It reads the log up to the entry; use Each to
// read many entries.
func (s *Source) GetLog(index uint64, log *raft.Log) error {
	if s.last == 0 || index < s.first || index > s.last {
		return raft.ErrLogNotFound
	}
	missing := raft.ErrLogNotFound // without a lock file, a node may have deleted the entry
	err := s.Each(index, func(l *raft.Log) bool {
		if l.Index == index {
			*log, missing = *l, nil
		}
		return false
	})
	return cmp.Or(err, missing)
}

// Each calls yield with every entry from index on, in order, until yield returns
// false. The caller owns the entries.
func (s *Source) Each(index uint64, yield func(*raft.Log) bool) error {
	for l, err := range Cat(s.dir, s.opts...) {
		if err != nil {
			return err
		}
		if l.Index >= index && l.Index <= s.last && !yield(l) {
			return nil
		}
	}
	return nil
}

// Get implements logstore.Source.
func (s *Source) Get(key []byte) ([]byte, error) {
	value, ok := s.values[string(key)]
	if !ok {
		return nil, logstore.ErrKeyNotFound
	}
	return logstore.StableValue(key, value), nil
}

// Keys implements logstore.Source.
func (s *Source) Keys() ([][]byte, error) { return sortedKeys(s.values), nil }

// Close unlocks the directory. Call it only once.
func (s *Source) Close() error { return s.unlock() }
