package demodb

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"sync"

	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/replog"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Entry is a key's value and the record that set it.
type Entry struct {
	Value []byte
	Epoch protocol.Epoch
	LSN   protocol.LSN
}

// version is the last change of a key. Nobody modifies it. That of a deleted key stays, so that a dump
// shows the deletion after the log is compacted.
type version struct {
	Entry
	key     string
	deleted bool
}

// state is the committed content of the database. It implements replog.Machine.
type state struct {
	path string // of the snapshot

	mu       sync.RWMutex
	versions map[string]*version
	lineage  protocol.Lineage
	saved    snapshot
}

// versionOf returns what a record makes of its key; nil for a begin record.
func versionOf(r replog.Record) (*version, error) {
	if len(r.Change()) == 0 {
		return nil, nil
	}
	at := r.Position()
	c, err := parseChange(r.Change())
	if err != nil {
		return nil, fmt.Errorf("lsn %d: %w", at.LSN, err)
	}
	value, err := c.value()
	return &version{Entry{Value: value, Epoch: at.Timeline, LSN: at.LSN}, c.key(), c.Delete != nil}, err
}

// Check implements replog.Machine.
func (*state) Check(text []byte) error {
	_, err := parseChange(text)
	return err
}

// Apply implements replog.Machine.
func (s *state) Apply(records []replog.Record) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range records {
		v, err := versionOf(r)
		if err != nil {
			return err
		}
		if v != nil {
			s.versions[v.key] = v
		}
		s.lineage = replog.Extend(s.lineage, r.Position())
	}
	return nil
}

func (s *state) get(key string) (Entry, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if v := s.versions[key]; v != nil && !v.deleted {
		return v.Entry, true
	}
	return Entry{}, false
}

// restore replaces the content.
func (s *state) restore(from snapshot) {
	versions := make(map[string]*version, len(from.versions))
	for _, v := range from.versions {
		versions[v.key] = v
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.versions, s.lineage, s.saved = versions, slices.Clone(from.lineage), from
}

// savedFrom returns the versions of the snapshot from an LSN on, and the LSN that follows the snapshot.
func (s *state) savedFrom(lsn protocol.LSN) ([]*version, protocol.LSN) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	i, _ := slices.BinarySearchFunc(s.saved.versions, lsn,
		func(v *version, lsn protocol.LSN) int { return cmp.Compare(v.LSN, lsn) })
	return s.saved.versions[i:], replog.Last(s.saved.lineage).LSN + 1
}

// Load implements replog.Machine.
func (s *state) Load(replog.Reader) (protocol.Lineage, error) {
	saved, err := loadSnapshot(s.path)
	s.restore(saved)
	return saved.lineage, err
}

// Save implements replog.Machine.
func (s *state) Save() (protocol.LSN, int64, error) {
	s.mu.RLock()
	now := snapshot{slices.Clone(s.lineage), slices.Collect(maps.Values(s.versions))}
	s.mu.RUnlock()
	slices.SortFunc(now.versions, func(a, b *version) int { return cmp.Compare(a.LSN, b.LSN) })
	if err := durable.Replace(s.path, now.write); err != nil {
		return 0, 0, err
	}
	info, err := os.Stat(s.path)
	if err != nil {
		return 0, 0, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.saved = now
	return replog.Last(now.lineage).LSN, info.Size(), nil
}

// Export implements replog.Machine.
func (s *state) Export() (io.ReadCloser, int64, error) {
	info, err := os.Stat(s.path)
	if err != nil {
		return nil, 0, err
	}
	file, err := os.Open(s.path)
	return file, info.Size(), err
}

// Import implements replog.Machine.
func (s *state) Import(from io.Reader) (replog.Copy, error) {
	var received snapshot
	staged := s.path + durable.TempSuffix
	err := durable.Create(staged, func(w io.Writer) (err error) {
		received, err = readSnapshot(io.TeeReader(from, w))
		return err
	})
	install := func() error {
		s.restore(received)
		return durable.Rename(staged, s.path)
	}
	return replog.Copy{Lineage: received.lineage, Install: install, Drop: func() { _ = os.Remove(staged) }}, err
}
