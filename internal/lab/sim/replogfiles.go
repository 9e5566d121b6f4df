package sim

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/replog"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// replogFiles is what internal/replog keeps on a disk. The zero value is an empty disk.
type replogFiles struct {
	log      *logstore.Memory
	saved    wal // the state of the machine
	identity string
}

// replogStorage is the simulated disk of internal/replog in one process. It shows each change of the log in the
// model database, whose lock guards files.
//
// Only appends and truncations take time. replog compacts its log and installs a copy under a sync.Mutex, and virtual
// time stands still while a goroutine waits for one.
type replogStorage struct {
	*logs
	db    *replogDatabase
	shown *database
	files replogFiles
}

var _ replog.Storage = (*replogStorage)(nil)

func newReplogStorage(db *replogDatabase) *replogStorage {
	m := db.p.m
	m.mu.Lock()
	defer m.mu.Unlock()
	files := m.replog
	files.log = cmp.Or(files.log, logstore.NewMemory()).Clone()
	return &replogStorage{logs: &logs{Memory: files.log, p: db.p}, db: db, shown: db.p.db, files: files}
}

// left returns what a crash leaves now. The caller holds the lock of the model database.
func (s *replogStorage) left() replogFiles {
	files := s.files
	files.log = files.log.Clone()
	return files
}

func (s *replogStorage) locked(change func() error) error {
	s.shown.mu.Lock()
	defer s.shown.mu.Unlock()
	return change()
}

func (s *replogStorage) OpenLog() (logstore.Store, error) { return s, nil }
func (s *replogStorage) Close() error                     { return nil }
func (s *replogStorage) TryRoom() error                   { return s.p.m.dataVolume.room() }

func (s *replogStorage) ReadIdentity() (id string, err error) {
	err = s.locked(func() error { id = s.files.identity; return nil })
	return id, err
}

func (s *replogStorage) WriteIdentity(id string) error {
	if err := s.TryRoom(); err != nil {
		return err
	}
	return s.write(func() error { return s.locked(func() error { s.files.identity = id; return nil }) })
}

func (s *replogStorage) StoreLog(entry *raft.Log) error { return s.StoreLogs([]*raft.Log{entry}) }

func (s *replogStorage) StoreLogs(entries []*raft.Log) error {
	if err := s.TryRoom(); err != nil {
		return err
	}
	if epoch := s.db.follows.Load(); epoch != 0 {
		s.p.c.ledger.received(s.p, protocol.Epoch(epoch))
	}
	return s.flushing(func() error {
		err := s.Memory.StoreLogs(entries)
		for i := 0; err == nil && i < len(entries); i++ {
			s.shown.log.write(protocol.Epoch(entries[i].Term), written(entries[i].Data))
		}
		return err
	})
}

func (s *replogStorage) DeleteRange(from, to uint64) error {
	var compacts bool
	_ = s.locked(func() error { compacts = int(to) <= s.files.saved.end(); return nil })
	if compacts {
		return s.Memory.DeleteRange(from, to)
	}
	return s.flushing(func() error {
		s.shown.log.cut(int(from) - 1)
		s.shown.flushed = min(s.shown.flushed, s.shown.log.end())
		return s.Memory.DeleteRange(from, to)
	})
}

// flushing makes a change of the log that is durable when it returns.
func (s *replogStorage) flushing(change func() error) error {
	err := s.write(func() error { return s.locked(change) })
	return cmp.Or(err, s.locked(func() error { s.shown.flushed = s.shown.log.end(); return nil }))
}

// written returns the number that a client has written in a record, 0 for the first record of an epoch.
func written(change []byte) uint64 {
	if len(change) == 0 {
		return 0
	}
	return binary.LittleEndian.Uint64(change)
}

// replogMachine is a replog.Machine whose state is the checksums of all records that it has applied.
type replogMachine struct {
	files *replogStorage

	mu      sync.Mutex
	applied wal
}

var _ replog.Machine = (*replogMachine)(nil)

// now returns the records so far, which the caller must not change.
func (m *replogMachine) now() wal {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.applied.upTo(m.applied.end())
}

func (m *replogMachine) Load(replog.Reader) (protocol.Lineage, error) {
	var saved wal
	_ = m.files.locked(func() error { saved = m.files.files.saved; return nil })
	m.mu.Lock()
	defer m.mu.Unlock()
	m.applied = saved.copy(saved.end())
	return saved.lineage, nil
}

func (m *replogMachine) Check([]byte) error { return nil }

func (m *replogMachine) Apply(records []replog.Record) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.files.p
	for _, r := range records {
		if at := r.Position(); int(at.LSN) != m.applied.end()+1 {
			p.c.ledger.violated("history", "node %d applies %v after LSN %d", p.id, at, m.applied.end())
		}
		m.applied.write(r.Position().Timeline, written(r.Change()))
	}
	p.c.ledger.applied(p, &m.applied)
	return nil
}

func (m *replogMachine) Save() (upTo protocol.LSN, worth int64, err error) {
	m.mu.Lock()
	state := m.applied.copy(m.applied.end())
	m.mu.Unlock()
	return protocol.LSN(state.end()), 0, m.files.locked(func() error { m.files.files.saved = state; return nil })
}

// exportedRecord is a record in a copy.
type exportedRecord struct{ Epoch, Sum uint64 }

func (m *replogMachine) Export() (io.ReadCloser, int64, error) {
	var data []byte
	for _, r := range m.now().records {
		data = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(data, uint64(r.epoch)), r.sum)
	}
	return io.NopCloser(bytes.NewReader(data)), int64(len(data)), nil
}

func (m *replogMachine) Import(from io.Reader) (replog.Copy, error) {
	data, err := io.ReadAll(from)
	if err != nil {
		return replog.Copy{}, err
	}
	records := make([]exportedRecord, len(data)/binary.Size(exportedRecord{}))
	if n, err := binary.Decode(data, binary.LittleEndian, records); err != nil || n != len(data) {
		return replog.Copy{}, fmt.Errorf("a copy of %d bytes ends inside a record", len(data))
	}
	var state wal
	for _, r := range records {
		state.take(record{protocol.Epoch(r.Epoch), r.Sum})
	}
	return replog.Copy{Lineage: state.lineage, Drop: func() {}, Install: func() error { return m.install(state) }}, nil
}

func (m *replogMachine) install(state wal) error {
	s := m.files
	s.p.c.copies.Add(1)
	s.p.c.ledger.applied(s.p, &state)
	_ = s.locked(func() error {
		s.files.saved, s.shown.log, s.shown.flushed = state, state.copy(state.end()), state.end()
		return nil
	})
	_, err := m.Load(nil)
	return err
}

// applied checks the records that a node has applied. They are committed, so no node may ever apply others.
func (l *ledger) applied(p *process, log *wal) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch common := min(log.end(), l.committed.end()); {
	case p.isDead(): // it may have applied what its disk has not kept
	case !l.committed.has(common, log.sum(common)):
		l.broke("history", "node %d has applied other records up to LSN %d than a node before it", p.id, common)
	case log.end() > common:
		l.committed = log.upTo(log.end())
	}
}
