package storetest

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/logstore"
)

// ghostStore is the store on a machine until that crashes, and a copy in memory from then on. Raft panics at some
// errors of its store, so a trial lets the program run to its end, and ignores what it does after the crash.
type ghostStore struct {
	machine Machine
	store   logstore.Store // nil: the machine has crashed in Open
	ghost   *raft.InmemStore
	refused chan error // the first error of a write before the crash
}

func newGhostStore(m Machine, store logstore.Store) *ghostStore {
	return &ghostStore{machine: m, store: store, ghost: raft.NewInmemStore(), refused: make(chan error, 1)}
}

// raftStore has the methods that the store and its ghost share.
type raftStore interface {
	raft.LogStore
	raft.StableStore
}

func (g *ghostStore) write(do func(raftStore) error) error {
	if !g.machine.Crashed() {
		if err := do(g.store); err != nil && !g.machine.Crashed() {
			select {
			case g.refused <- err:
			default:
			}
			return err
		}
	}
	return do(g.ghost)
}

func readFrom[T any](g *ghostStore, do func(raftStore) (T, error)) (T, error) {
	if !g.machine.Crashed() {
		if value, err := do(g.store); !g.machine.Crashed() {
			return value, err
		}
	}
	return do(g.ghost)
}

func (g *ghostStore) IsMonotonic() bool { return g.machine.Crashed() || g.store.IsMonotonic() }

func (g *ghostStore) FirstIndex() (uint64, error) { return readFrom(g, raftStore.FirstIndex) }

func (g *ghostStore) LastIndex() (uint64, error) { return readFrom(g, raftStore.LastIndex) }

func (g *ghostStore) GetLog(index uint64, l *raft.Log) error {
	_, err := readFrom(g, func(s raftStore) (any, error) { return nil, s.GetLog(index, l) })
	return err
}

func (g *ghostStore) Get(key []byte) ([]byte, error) {
	return readFrom(g, func(s raftStore) ([]byte, error) { return s.Get(key) })
}

func (g *ghostStore) GetUint64(key []byte) (uint64, error) {
	return readFrom(g, func(s raftStore) (uint64, error) { return s.GetUint64(key) })
}

func (g *ghostStore) StoreLog(l *raft.Log) error { return g.StoreLogs([]*raft.Log{l}) }

func (g *ghostStore) StoreLogs(logs []*raft.Log) error {
	return g.write(func(s raftStore) error { return s.StoreLogs(logs) })
}

func (g *ghostStore) DeleteRange(from, to uint64) error {
	return g.write(func(s raftStore) error { return s.DeleteRange(from, to) })
}

func (g *ghostStore) Set(key, value []byte) error {
	return g.write(func(s raftStore) error { return s.Set(key, value) })
}

func (g *ghostStore) SetUint64(key []byte, value uint64) error {
	return g.write(func(s raftStore) error { return s.SetUint64(key, value) })
}

func (g *ghostStore) Close() error {
	if g.store == nil {
		return nil
	}
	return g.store.Close()
}

// memorySnapshots is a raft.SnapshotStore in which a snapshot appears when it is closed, as in a directory.
type memorySnapshots struct {
	mu      sync.Mutex
	machine Machine       // nil: it never crashes
	all     []*memorySink // the newest first
}

// setMachine moves the snapshots to a machine, without those that were closed after the crash of the previous one.
func (m *memorySnapshots) setMachine(machine Machine) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.machine, m.all = machine, slices.DeleteFunc(m.all, func(s *memorySink) bool { return s.lost })
}

func (m *memorySnapshots) Create(version raft.SnapshotVersion, index, term uint64, members raft.Configuration,
	membersIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	return &memorySink{store: m, meta: raft.SnapshotMeta{Version: version, ID: fmt.Sprintf("%d-%d", term, index),
		Index: index, Term: term, Configuration: members, ConfigurationIndex: membersIndex}}, nil
}

func (m *memorySnapshots) List() (list []*raft.SnapshotMeta, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.all {
		list = append(list, &s.meta)
	}
	return list, nil
}

func (m *memorySnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.all {
		if s.meta.ID == id {
			return &s.meta, io.NopCloser(bytes.NewReader(s.Bytes())), nil
		}
	}
	return nil, nil, fmt.Errorf("there is no snapshot %s", id)
}

// memorySink is a snapshot of memorySnapshots.
type memorySink struct {
	bytes.Buffer
	store        *memorySnapshots
	meta         raft.SnapshotMeta
	closed, lost bool
}

func (s *memorySink) ID() string { return s.meta.ID }

func (s *memorySink) Cancel() error { return nil }

func (s *memorySink) Close() error {
	m := s.store
	m.mu.Lock()
	defer m.mu.Unlock()
	if !s.closed {
		s.closed, s.lost, s.meta.Size = true, m.machine != nil && m.machine.Crashed(), int64(s.Len())
		m.all = slices.Insert(m.all, 0, s)
	}
	return nil
}
