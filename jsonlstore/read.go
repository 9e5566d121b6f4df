package jsonlstore

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// FirstIndex implements raft.LogStore.
func (s *Store) FirstIndex() (uint64, error) {
	if s.closed.Load() {
		return 0, logstore.ErrClosed
	}
	return s.snap.Load().firstIndex(), nil
}

// LastIndex implements raft.LogStore.
func (s *Store) LastIndex() (uint64, error) {
	if s.closed.Load() {
		return 0, logstore.ErrClosed
	}
	return s.snap.Load().last(), nil
}

// IsMonotonic implements raft.MonotonicLogStore. It returns true, except as described for WithSnapshots.
func (s *Store) IsMonotonic() bool { return !s.continuesSnapshot() }

// StageCommitIndex implements raft.CommitTrackingLogStore. It never waits for a
// write in progress.
func (s *Store) StageCommitIndex(index uint64) error {
	if s.closed.Load() {
		return logstore.ErrClosed
	}
	s.staged.Store(index)
	return nil
}

// GetCommitIndex implements raft.CommitTrackingLogStore.
func (s *Store) GetCommitIndex() (uint64, error) {
	if s.closed.Load() {
		return 0, logstore.ErrClosed
	}
	return s.snap.Load().commit, nil
}

// GetLog implements raft.LogStore. Every read verifies the line; if it is damaged,
// the error wraps logstore.ErrCorrupt. A read error of the disk affects only this
// call.
func (s *Store) GetLog(index uint64, log *raft.Log) error {
	defer measure(s.metrics.getLog, time.Now())
	for {
		if s.closed.Load() {
			return logstore.ErrClosed
		}
		snap := s.snap.Load()
		if !snap.holds(index) {
			return raft.ErrLogNotFound
		}
		at, err := s.place(snap, index)
		if errors.Is(err, fs.ErrClosed) || errors.Is(err, fs.ErrNotExist) && s.snap.Load() != snap {
			continue // the part was removed, or the store was closed
		}
		if err != nil {
			return fmt.Errorf("reading log entry %d: %w", index, err)
		}
		buf := lineBuffers.Get().(*lineBuffer) //nolint:forcetypeassert // the pool contains no other type
		text, err := buf.line(at, snap.gen)
		if errors.Is(err, fs.ErrClosed) {
			giveBack(buf)
			continue // the file was replaced, or the store was closed
		}
		// Use the bytes only if no suffix was deleted meanwhile. Otherwise they may
		// belong to a later batch that is not synced yet.
		if s.snap.Load().gen != snap.gen {
			buf.file = nil
			giveBack(buf)
			continue
		}
		if err != nil && !errors.Is(err, io.EOF) {
			giveBack(buf)
			return fmt.Errorf("reading log entry %d from %s: %w", index, s.pathOf(at), err)
		}
		err = s.rules.Entry(text, index, log)
		if err == nil {
			giveBack(buf)
			return nil
		}
		buf.file = nil
		giveBack(buf)
		if at.part != nil && s.cache.recheck(at.part, at.loaded) {
			continue
		}
		return s.damageAt(at, index, err)
	}
}

// place is the position of the line of an entry.
type place struct {
	file     vfs.File
	from, to int64
	limit    int64 // end of the last entry in the file

	part   *sealedPart // nil: the open part
	loaded *loadedPart
}

func (s *Store) place(snap *snapshot, index uint64) (at place, err error) {
	if index >= snap.base {
		at.file, at.limit = snap.file, snap.end
		at.from, at.to = snap.span(index)
		return at, nil
	}
	at.part = snap.parts[snap.partOf(index)]
	if at.loaded, err = s.cache.get(at.part); err != nil {
		return at, err
	}
	at.file, at.limit = at.loaded.file, at.loaded.Bytes
	at.from, at.to = at.loaded.Span(index)
	return at, nil
}

func (s *Store) pathOf(at place) string {
	if at.part != nil {
		return at.part.path
	}
	return s.logPath()
}

// lineBuffer contains bytes of a log file. The bytes before the end of a snapshot
// do not change while file and gen stay the same, so later reads can reuse them.
// For sequential reads it reads ahead.
type lineBuffer struct {
	bytes []byte
	file  vfs.File // nil: the bytes are invalid
	gen   uint64
	from  int64 // offset of the bytes in the file
	next  int64 // end of the last line
}

// readAheadBytes is how much is read at a time for sequential reads.
const readAheadBytes = 16 << 10

// line returns the bytes of a line in a file that has not changed since gen. They
// are valid until the next call. After an error there may be fewer.
func (b *lineBuffer) line(at place, gen uint64) ([]byte, error) {
	same := b.file == at.file && b.gen == gen
	goesOn := same && at.from == b.next
	b.next = at.to
	if same && at.from >= b.from && at.to <= b.from+int64(len(b.bytes)) {
		return b.bytes[at.from-b.from : at.to-b.from], nil
	}
	size := int(at.to - at.from)
	if goesOn {
		size = max(size, int(min(at.limit-at.from, readAheadBytes)))
	}
	if cap(b.bytes) < size {
		b.bytes = make([]byte, size, max(size, min(size+size/2, keepLineBytes)))
	}
	n, err := at.file.ReadAt(b.bytes[:size], at.from)
	b.bytes, b.file, b.gen, b.from = b.bytes[:n], at.file, gen, at.from
	if err != nil {
		b.file = nil
	}
	if n >= int(at.to-at.from) {
		return b.bytes[:at.to-at.from], nil
	}
	return b.bytes, err
}

// lineBuffers avoids all allocations in a read except the bytes of the entry.
var lineBuffers = sync.Pool{New: func() any { return new(lineBuffer) }}

// keepLineBytes is the maximum size of a buffer in lineBuffers.
const keepLineBytes = 256 << 10

func giveBack(b *lineBuffer) {
	if cap(b.bytes) <= keepLineBytes {
		lineBuffers.Put(b)
	}
}

// damageAt returns the error for a damaged line.
func (s *Store) damageAt(at place, index uint64, reason error) error {
	return &logstore.CorruptionError{
		File: s.pathOf(at), Line: logfile.LineAt(at.file, at.from), Offset: at.from, Index: index,
		Reason: reason.Error(), Advice: logfile.Advice,
	}
}
