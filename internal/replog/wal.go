package replog

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// oldLogName is the log of development versions, in a format of its own.
	oldLogName = "wal.log"
	// trialName is the file that tryRoom writes.
	trialName = "room.tmp"
	// recentBytes limits the records kept in memory for those who read them
	// directly after they were written: the senders and the applier.
	recentBytes = 512 << 10
	// roomBytes is how much tryRoom writes: one block.
	roomBytes = 4 << 10
)

// disk holds the functions that tests replace to inject faults.
type disk struct {
	open    func(dir string, logger hclog.Logger) (logstore.Store, error)
	tryRoom func(dir string) error
}

var realDisk = disk{open: openStore, tryRoom: tryRoom}

func openStore(dir string, logger hclog.Logger) (logstore.Store, error) {
	if old := filepath.Join(dir, oldLogName); exists(old) {
		return nil, fmt.Errorf("%s was written by a development version, in a format that this version does not read: "+
			"while all other nodes run, move this node's data directory away and start the node empty", old)
	}
	return jsonlstore.Open(dir, jsonlstore.WithLogger(logger), jsonlstore.WithMaxEntrySize(MaxChangeBytes))
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// wal is the log: a log store whose indexes are LSNs and whose terms are epochs. One
// goroutine at a time appends or truncates (DB.append is the lock for that). Reads may
// run concurrently and see only flushed records.
type wal struct {
	dir    string
	opened atomic.Pointer[logstore.Store]
	disk   disk

	mu      sync.RWMutex
	first   protocol.LSN      // the first record that is not compacted
	last    protocol.Position // of the last flushed record
	lineage protocol.Lineage  // of the flushed records; the last segment ends at last.LSN
	size    int64             // bytes of all records; those cut off count until the next start
	recent  []Record          // the last ones, without gaps
	cached  int               // bytes of them
	failed  error             // set for good
}

// open opens the store, which cuts a torn tail off. load must follow.
func (w *wal) open(logger hclog.Logger) error {
	store, err := w.disk.open(w.dir, logger)
	if err == nil {
		w.opened.Store(&store)
	}
	return err
}

func (w *wal) store() logstore.Store { return *w.opened.Load() }

// load reads all records, so that damage anywhere keeps the node from starting. They must continue or
// overlap the saved state of the Machine. load returns the size of those that overlap it.
func (w *wal) load(saved protocol.Lineage) (covered int64, err error) {
	first, firstErr := w.store().FirstIndex()
	last, err := w.store().LastIndex()
	if err = errors.Join(firstErr, err, saved.Valid()); err != nil {
		return 0, err
	}
	base := Last(saved)
	found := wal{first: protocol.LSN(first), last: base, lineage: slices.Clone(saved)}
	for lsn := found.first; last > 0 && lsn <= protocol.LSN(last); lsn++ {
		r, err := w.get(lsn)
		if err != nil {
			return 0, err
		}
		if lsn <= base.LSN && saved.EpochAt(lsn) == r.epoch {
			covered += int64(r.size())
			continue
		}
		if err := r.follows(found.last); err != nil {
			return 0, fmt.Errorf("%w: %w", logstore.ErrCorrupt, err)
		}
		found.note(r)
	}
	if last > 0 && protocol.LSN(last) < base.LSN { // a copy has replaced these records
		if err := w.store().DeleteRange(first, last); err != nil {
			return 0, err
		}
		last, covered = 0, 0
	}
	if last == 0 {
		found.first = base.LSN + 1
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.first, w.last, w.lineage, w.size = found.first, found.last, found.lineage, found.size+covered
	w.recent, w.cached = nil, 0
	return covered, nil
}

func (w *wal) firstLSN() protocol.LSN {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.first
}

// trim removes the records that a save covers. It may run beside appends.
func (w *wal) trim(s save) error {
	w.mu.Lock()
	w.first = max(w.first, s.upTo+1)
	w.mu.Unlock()
	first, err := w.store().FirstIndex()
	if err == nil && first > 0 && first <= uint64(s.upTo) {
		err = w.store().DeleteRange(first, uint64(s.upTo))
	}
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.size -= s.bytes
	return nil
}

// get reads one record. Its change belongs to the caller.
func (w *wal) get(lsn protocol.LSN) (Record, error) {
	var l raft.Log
	if err := w.store().GetLog(uint64(lsn), &l); errors.Is(err, raft.ErrLogNotFound) {
		return Record{}, fmt.Errorf("lsn %d is not in the log: %w", lsn, io.EOF)
	} else if err != nil {
		return Record{}, fmt.Errorf("lsn %d: %w", lsn, err)
	}
	r := Record{epoch: protocol.Epoch(l.Term), lsn: lsn, change: l.Data}
	if l.Type != r.entry().Type {
		return Record{}, fmt.Errorf("lsn %d: %w: an entry of type %v with %d bytes", lsn, errBadRecord, l.Type, len(l.Data))
	}
	return r, nil
}

// entry returns the log entry that holds r. A begin record is to an epoch what
// Raft's no-op is to a term.
func (r Record) entry() *raft.Log {
	l := &raft.Log{Index: uint64(r.lsn), Term: uint64(r.epoch), Type: raft.LogNoop}
	if !r.isBegin() {
		l.Type, l.Data = raft.LogCommand, r.change
	}
	return l
}

// position returns the position of the last flushed record. It fails if the
// log does.
func (w *wal) position() (protocol.Position, error) {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.last, w.failed
}

func (w *wal) bytes() int64 {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return w.size
}

// ownLineage returns a copy of the lineage of the flushed log.
func (w *wal) ownLineage() protocol.Lineage {
	w.mu.RLock()
	defer w.mu.RUnlock()
	return slices.Clone(w.lineage)
}

// commitLSN returns the highest LSN that was known to be committed when the
// log was last written to.
func (w *wal) commitLSN() (protocol.LSN, error) {
	commit, err := w.store().GetCommitIndex()
	return protocol.LSN(commit), err
}

// stageCommit makes the next append store lsn as the commit LSN.
func (w *wal) stageCommit(lsn protocol.LSN) {
	_ = w.store().StageCommitIndex(uint64(lsn)) // fails only when the store is closed: nothing is appended then
}

// note updates the last position, lineage and size of the log for a flushed record. The
// caller holds mu or is the only user.
func (w *wal) note(r Record) {
	w.lineage = Extend(w.lineage, r.Position())
	w.last = r.Position()
	w.size += int64(r.size())
}

// remember adds flushed records to the recent ones, and drops the older half
// when they are too many. The caller holds mu.
func (w *wal) remember(records []Record) {
	w.recent = append(w.recent, records...)
	for _, r := range records {
		w.cached += r.size()
	}
	if w.cached <= recentBytes {
		return
	}
	drop := 0
	for ; w.cached > recentBytes/2; drop++ {
		w.cached -= w.recent[drop].size()
	}
	w.recent = slices.Clone(w.recent[drop:]) // readers share the old array
}

// fail makes every later call fail with err. It returns an error that wraps
// ErrFailed.
func (w *wal) fail(err error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.failed == nil {
		w.failed = fmt.Errorf("%w: %w", ErrFailed, err)
	}
	return w.failed
}

// append writes and flushes records together. They become visible when it returns nil.
// When the write fails (the disk is full, for instance) the log is unchanged and append
// may be tried again. When the flush fails the log fails for good. The caller holds the
// append lock.
func (w *wal) append(records []Record) error {
	last, err := w.position()
	if err != nil {
		return err
	}
	logs := make([]*raft.Log, len(records))
	for i, r := range records {
		if err := r.follows(last); err != nil {
			return fmt.Errorf("append to the log in %s: %w", w.dir, err)
		}
		logs[i] = r.entry()
		last = r.Position()
	}
	if err := w.store().StoreLogs(logs); errors.Is(err, logstore.ErrFailed) {
		return w.fail(err)
	} else if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, r := range records {
		w.note(r)
	}
	w.remember(records)
	return nil
}

// truncate durably removes everything after the record to. Position and
// readers see the shorter log before the disk does. If it fails, the log fails
// for good. The caller holds the append lock.
func (w *wal) truncate(to protocol.LSN) error {
	last, err := w.position()
	if err != nil || to >= last.LSN {
		return err
	}
	w.shorten(to)
	if err := w.store().DeleteRange(uint64(to)+1, uint64(last.LSN)); err != nil {
		return w.fail(err)
	}
	return nil
}

func (w *wal) shorten(to protocol.LSN) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.recent, w.cached = nil, 0
	if to == 0 {
		w.lineage, w.last = nil, protocol.Position{}
		return
	}
	i, _ := slices.BinarySearchFunc(w.lineage, to,
		func(s protocol.Segment, lsn protocol.LSN) int { return cmp.Compare(s.End, lsn) })
	w.lineage = w.lineage[:i+1]
	w.lineage[i].End = to
	w.last = protocol.Position{Timeline: w.lineage[i].Epoch, LSN: to}
}

// read returns the flushed records from lsn from to upTo: at least one if there
// is one, and about maxBytes at most. They must not be changed.
func (w *wal) read(from, upTo protocol.LSN, maxBytes int) ([]Record, error) {
	w.mu.RLock()
	last, recent, err := w.last, w.recent, w.failed
	w.mu.RUnlock()
	if err != nil {
		return nil, err
	}
	upTo = min(upTo, last.LSN)
	if len(recent) > 0 && from >= recent[0].lsn && from <= upTo {
		recent = recent[from-recent[0].lsn : upTo-recent[0].lsn+1]
		n := 0
		for size := 0; n < len(recent) && size < maxBytes; n++ {
			size += recent[n].size()
		}
		return recent[:n], nil
	}
	var records []Record
	for lsn, size := from, 0; lsn <= upTo && size < maxBytes; lsn++ {
		r, err := w.get(lsn)
		if err != nil {
			return nil, err
		}
		records = append(records, r)
		size += r.size()
	}
	return records, nil
}

// writeInFlight returns when the write that is waiting for the disk began; the zero time
// if there is none.
func (w *wal) writeInFlight() time.Time { return w.store().WriteInFlight() }

// tryRoom checks whether the disk has space for another block, in a separate file.
func (w *wal) tryRoom() error {
	if _, err := w.position(); err != nil {
		return err
	}
	return w.disk.tryRoom(w.dir)
}

func tryRoom(dir string) error {
	path := filepath.Join(dir, trialName)
	return errors.Join(os.WriteFile(path, make([]byte, roomBytes), 0o600), os.Remove(path))
}

func (w *wal) close() error { return w.store().Close() }
