// Package mirror keeps the files of an AionDB server on every node.
//
//	server ──► its own segments ──► Tail ──► rounds ──► replicated log ──► Mirror ──► files/
//	   ▲                                                                                │
//	   └──────────────────────── Stage (at once) or Feed (bit by bit) ◄─────────────────┘
//
// A Mirror holds only committed rounds, and no server ever writes to its files. They have the server's format,
// but the Tail decides what they say: whole transactions whose replay gives what the live server had.
// Appends are not synced: the replicated log keeps every round until the manifest covers it.
package mirror

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/replog"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Names in the directory of a node's database.
const (
	filesName    = "files"
	copyName     = ".files-incoming" // being received
	replacedName = ".files-replaced" // by a copy
	snapshotName = ".snapshot-next"
)

// maxWorthBytes limits the replicated log that is kept to spare a late node the copy of a large database.
const maxWorthBytes = 256 << 20

// Mirror is the copy of the server's files on one node. It implements replog.Machine.
type Mirror struct {
	// Uncorrected leaves altered tables as the server logs them. Only tests set it, to get a log that does not replay.
	Uncorrected bool

	dir   string
	files directory

	saving sync.Mutex // held while the manifest changes; locked before mu
	saved  state

	mu         sync.Mutex // held while files are appended to, linked or removed
	state      state
	log        replog.Reader
	damaged    error // what the last Scrub has found
	generation int   // counts the replacements of all files
	// writer is at least the epoch of the last round that was applied or copied since New.
	writer protocol.Epoch
}

// New returns the mirror in the directory of a replicated log, which loads it.
func New(dir string) *Mirror {
	return &Mirror{dir: dir, files: directory(filepath.Join(dir, filesName))}
}

// End returns the position of the stopped database in dir.
func End(dir string) (protocol.Position, error) {
	s, err := New(dir).files.manifest()
	if errors.Is(err, fs.ErrNotExist) {
		s, err = directory(filepath.Join(dir, replacedName)).manifest()
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return protocol.Position{}, err
	}
	return replog.End(dir, s.Lineage)
}

// Load implements replog.Machine. It refuses files that the manifest and the log do not explain.
func (m *Mirror) Load(log replog.Reader) (protocol.Lineage, error) {
	m.saving.Lock()
	defer m.saving.Unlock()
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.settleCopy(); err != nil {
		return nil, err
	}
	s, err := m.files.manifest()
	if errors.Is(err, fs.ErrNotExist) {
		s = state{Format: manifestFormat}
		if err = m.files.create(); err == nil {
			err = m.files.check(s, s)
		}
		if err == nil {
			err = m.files.save(s, state{})
		}
	}
	if err != nil {
		return nil, err
	}
	if err := m.settleSnapshot(s); err != nil {
		return nil, err
	}
	if err := m.files.verify(s, log); err != nil {
		return nil, err
	}
	m.state, m.saved, m.log = s.clone(), s, log
	m.damaged = nil
	m.generation++
	return slices.Clone(s.Lineage), m.files.trim(s)
}

// Check implements replog.Machine.
func (*Mirror) Check(change []byte) error {
	_, err := parsePart(change)
	return err
}

// Apply implements replog.Machine.
func (m *Mirror) Apply(records []replog.Record) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range records {
		if r.Position().LSN <= replog.Last(m.state.Lineage).LSN {
			continue // applied before the disk was full
		}
		rounds := m.state.Rounds
		if err := m.state.apply(r, m.log, m.files.append); err != nil {
			if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
				return cmp.Or(m.files.trim(m.state), err)
			}
			return err
		}
		if m.state.Rounds != rounds {
			m.writer = r.Position().Timeline
		}
	}
	return nil
}

// WrittenAfter reports whether the primary of a later epoch has added a round. A server that has served until that
// epoch has old data then.
func (m *Mirror) WrittenAfter(epoch protocol.Epoch) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.writer > epoch
}

// Save implements replog.Machine.
func (m *Mirror) Save() (protocol.LSN, int64, error) {
	m.saving.Lock()
	defer m.saving.Unlock()
	s := m.current()
	if err := m.files.save(s, m.saved); err != nil {
		return 0, 0, err
	}
	m.saved = s
	return replog.Last(s.Lineage).LSN, min(s.Snapshot.Size/4, maxWorthBytes), nil
}

func (m *Mirror) current() state {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.clone()
}

// Inspect returns an error that wraps ErrChanged if files have appeared, vanished or changed their size, or if
// Scrub has found other content.
func (m *Mirror) Inspect() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return cmp.Or(m.damaged, m.files.check(m.state, m.state))
}

// Scrub compares all files with their checksums, beside appends. It returns early if ctx ends.
func (m *Mirror) Scrub(ctx context.Context) {
	m.mu.Lock()
	s, generation := m.state.draft(), m.generation
	m.mu.Unlock()
	var damaged error
	for name, c := range s.files() {
		if err := m.files.read(io.Discard, name, c); errors.Is(err, ErrChanged) {
			damaged = err
		}
		if ctx.Err() != nil {
			return
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.generation == generation && m.state.Snapshot == s.Snapshot { // otherwise other files may have been read
		m.damaged = damaged
	}
}

// Summary describes the committed files.
type Summary struct {
	Login         Login
	SnapshotBytes int64
	// LogBytes is the size of each log.
	LogBytes [format.Logs]int64
	// UnquietBytes is how much of the rows follows the last place at which a snapshot is possible.
	UnquietBytes int64
	// Quiet changes when there is a new place of that kind.
	Quiet  uint64
	Rounds uint64

	storage bool
	segment [format.Logs]int64
}

// Empty reports whether no server has written to the database yet.
func (s Summary) Empty() bool { return s.LogBytes == [format.Logs]int64{} }

// Summary returns the present Summary.
func (m *Mirror) Summary() Summary {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &m.state
	sum := Summary{Login: s.Login, SnapshotBytes: s.Snapshot.Size, Rounds: s.Rounds, storage: s.Storage.Size > 0,
		UnquietBytes: bytesOf(s.Logs[format.Rows][s.lastQuiet():])}
	if rows := s.Logs[format.Rows]; len(rows) > 0 {
		sum.Quiet = rows[s.lastQuiet()].Number
	}
	for l := range format.Logs {
		sum.LogBytes[l], sum.segment[l] = bytesOf(s.Logs[l]), s.last(l).Size
	}
	return sum
}
