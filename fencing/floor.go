package fencing

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

var (
	// ErrStaleEpoch is wrapped by a StaleEpochError.
	ErrStaleEpoch = errors.New("stale epoch")
	// ErrCorrupt is wrapped by every CorruptError.
	ErrCorrupt = errors.New("the fencing file is damaged")
	// ErrFloorFailed is wrapped by every Promise after a sync or rename has failed,
	// because the content of the disk is unknown then. Opening the file again
	// clears it.
	ErrFloorFailed = errors.New("the content of the fencing file is unknown after a failed write: restart the node")
	// ErrNoFloor is returned by Promise if there is no file.
	ErrNoFloor = errors.New("there is no fencing file: create it for a new node, restore it for an old one")
)

// CorruptError means that a fencing file exists but cannot be parsed. The file is
// unchanged.
type CorruptError struct {
	Path   string
	Reason string
}

// Error returns one line with the file, the problem and the remedy.
func (e *CorruptError) Error() string {
	return fmt.Sprintf("the fencing file %s is damaged: %s; restore it from a backup, or, "+
		"only while all other nodes run, move this node's state directory away and start it empty "+
		"(never delete this file alone: the node would forget what it has promised)", e.Path, e.Reason)
}

// Unwrap returns ErrCorrupt.
func (e *CorruptError) Unwrap() error { return ErrCorrupt }

// StaleEpochError means that an epoch cannot be promised, because a higher one is
// promised already, or the same one to another node.
type StaleEpochError struct {
	Epoch protocol.Epoch  // requested
	Node  protocol.NodeID // requested
	Floor Token           // the existing promise
}

// Error describes both promises.
func (e *StaleEpochError) Error() string {
	return fmt.Sprintf("%v: epoch %d for node %d, while epoch %d is promised to node %d",
		ErrStaleEpoch, e.Epoch, e.Node, e.Floor.Epoch, e.Floor.NodeID)
}

// Unwrap returns ErrStaleEpoch.
func (e *StaleEpochError) Unwrap() error { return ErrStaleEpoch }

// Floor is the durable promise of one node: the highest epoch that it has promised,
// and the node that it has promised it to. It is safe for concurrent use.
//
// The floor never decreases (I2), and no epoch is promised to two nodes (I1). Both
// hold across crashes, because Promise returns nil only after the file and its
// directory entry are on disk.
type Floor struct {
	path    string
	current atomic.Pointer[Token] // known to be on disk

	writing chan struct{} // a lock with room for one writer; Current does not take it
	missing bool
	unsure  bool // the promise that OpenFloor read may not be durable
	behind  bool // only the copy has the current promise
	inPlace bool // the file and its copy have their full length
	failed  error
	disk    Disk
}

// OpenFloor reads the fencing file. It writes nothing.
//
// A missing file is not an error. Missing reports it, and the caller decides
// whether this is a new node, which calls Create, or one that has lost its file. A
// file that cannot be parsed is a *CorruptError and is never treated as epoch 0
// (I2).
func OpenFloor(path string) (*Floor, error) { return OpenFloorOn(path, osDisk{}) }

// OpenFloorOn is like OpenFloor, but uses the given disk instead of that of the operating
// system.
func OpenFloorOn(path string, disk Disk) (*Floor, error) {
	f := &Floor{path: path, disk: disk, writing: make(chan struct{}, 1)}
	f.current.Store(&Token{})
	raw, err := disk.Read(path, MaxTokenBytes+1)
	if errors.Is(err, fs.ErrNotExist) {
		f.missing = true
		return f, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read fencing file: %w", err)
	}
	second, err := disk.Read(path+copySuffix, MaxTokenBytes+1)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the copy of the fencing file: %w", err)
	}
	f.inPlace = len(raw) == slotBytes && len(second) == slotBytes
	token, err := parseResaved(raw)
	// A later promise in the copy counts even if an editor has changed the length of a file.
	copied, copyErr := parseResaved(second)
	if copyErr == nil && (err != nil && f.inPlace || err == nil && copied.Epoch > token.Epoch) {
		token, err, f.behind = copied, nil, true
	}
	if err != nil {
		return nil, &CorruptError{Path: path, Reason: err.Error()}
	}
	f.current.Store(&token)
	f.unsure = true
	return f, nil
}

// lock waits until no other write runs. The function that it returns unlocks.
func (f *Floor) lock() (unlock func()) {
	f.writing <- struct{}{}
	return func() { <-f.writing }
}

// Path returns the path of the file.
func (f *Floor) Path() string { return f.path }

// Missing reports whether there is no file. Promise then fails until Create has
// succeeded.
func (f *Floor) Missing() bool {
	defer f.lock()()
	return f.missing
}

// Create writes the floor of a new node: epoch 0, promised to no node. It does
// nothing if the file exists.
func (f *Floor) Create(now time.Time) error {
	defer f.lock()()
	if !f.missing {
		return nil
	}
	if err := f.write(Token{TimestampUS: microseconds(now)}); err != nil {
		return err
	}
	f.missing = false
	return nil
}

// Current returns the promise that is on disk. It never waits for a write.
func (f *Floor) Current() Token { return *f.current.Load() }

// Promise promises epoch to node and returns nil when that is durable. now is
// recorded for people to read.
//
// It returns a *StaleEpochError for an epoch below the floor, or equal to the floor
// but promised to another node. Repeating the same promise changes nothing; if the
// promise was read by OpenFloor, it is synced again.
//
// It overwrites existing files, so it works on a full disk. After an error the floor is as it
// was, and a later call may succeed. Only if the file cannot be synced, this and every later call
// fail with ErrFloorFailed.
//
// Call Settle afterwards, when nobody waits. Otherwise the next promise takes longer.
func (f *Floor) Promise(epoch protocol.Epoch, node protocol.NodeID, now time.Time) error {
	if epoch == 0 || node == protocol.NoNode {
		return fmt.Errorf("promise epoch %d to node %d: both start at 1", epoch, node)
	}
	defer f.lock()()
	if f.failed != nil {
		return f.failed
	}
	if f.missing {
		return ErrNoFloor
	}
	floor := *f.current.Load()
	if epoch < floor.Epoch || epoch == floor.Epoch && node != floor.NodeID { // I1, I2
		return &StaleEpochError{Epoch: epoch, Node: node, Floor: floor}
	}
	if err := f.settle(); err != nil || epoch == floor.Epoch {
		return err
	}
	return f.write(Token{Epoch: epoch, NodeID: node, TimestampUS: microseconds(now)})
}

// The floor is stored twice: in its file, and in a copy next to it. Both have the same
// length and are written in place, so a promise needs no additional disk space. A promise
// is written to the copy and synced once. Settle writes it to the file, at the latest
// before the next promise. So one of the two always has the last promise, whole and on disk,
// while the other is being written. The higher one of those that are whole counts.
const (
	copySuffix = ".copy"
	// slotBytes is the length of both. Every token fits, and a disk writes as much at once.
	slotBytes = 128
)

// slot returns t as one line of slotBytes. Spaces after a JSON object mean nothing.
func slot(t Token) []byte {
	line := bytes.TrimSuffix(appendToken(nil, t), []byte("\n"))
	return append(append(line, bytes.Repeat([]byte(" "), slotBytes-1-len(line))...), '\n')
}

// write makes t durable. What OpenFloor has read must be durable already. The caller holds
// the lock.
func (f *Floor) write(t Token) error {
	if !f.inPlace {
		return f.create(t)
	}
	if err := f.catchUp(); err != nil {
		return err
	}
	for _, step := range []func() error{
		func() error { return f.disk.Overwrite(f.path+copySuffix, slot(t)) },
		func() error { return f.disk.SyncFile(f.path + copySuffix) },
	} {
		if err := step(); err != nil { // the file still holds the last promise
			return fmt.Errorf("write the copy of the fencing file: %w", err)
		}
	}
	f.behind = true
	f.current.Store(&t)
	return nil
}

// Settle writes the last promise to the file, too. The promise is durable without it, but then
// the next one has to wait for that. Its errors are those of Promise.
func (f *Floor) Settle() error {
	defer f.lock()()
	if f.failed != nil {
		return f.failed
	}
	return f.catchUp()
}

// catchUp writes the current promise to the file and makes it durable, if only the copy has it.
// The caller holds the lock.
func (f *Floor) catchUp() error {
	if !f.behind {
		return nil
	}
	if !f.inPlace {
		return f.replace(*f.current.Load())
	}
	if err := f.disk.Overwrite(f.path, slot(*f.current.Load())); err != nil { // the copy still holds the promise
		return fmt.Errorf("write the fencing file: %w", err)
	}
	if err := f.disk.SyncFile(f.path); err != nil {
		return f.fail(err)
	}
	f.behind = false
	return nil
}

// create makes the file and its copy, which an older version did not have, and replaces an
// old file.
func (f *Floor) create(t Token) error {
	if err := f.writeNew(f.path+copySuffix, t); err != nil {
		return err
	}
	err := f.replace(t)
	if err != nil && f.failed == nil {
		f.disk.Remove(f.path + copySuffix)
	}
	f.inPlace = err == nil
	return err
}

// replace replaces the file by one with t, and leaves the copy alone.
func (f *Floor) replace(t Token) error {
	temp := f.path + ".tmp"
	if err := f.writeNew(temp, t); err != nil {
		return err
	}
	if err := f.disk.Rename(temp, f.path); err != nil {
		return f.fail(err)
	}
	if err := f.disk.SyncDir(f.path); err != nil {
		return f.fail(err)
	}
	f.unsure, f.behind = false, false
	f.current.Store(&t)
	return nil
}

// writeNew writes and syncs a file, or removes it.
func (f *Floor) writeNew(path string, t Token) error {
	err := f.disk.WriteTemp(path, slot(t))
	if err == nil {
		err = f.disk.SyncFile(path)
	}
	if err != nil {
		f.disk.Remove(path)
		return fmt.Errorf("write fencing file: %w", err)
	}
	return nil
}

// Reserve ensures that later promises need no additional disk space. It creates what a
// file of an older version lacks, and makes the promise durable that OpenFloor has read.
// After an error, Promise tries the same.
func (f *Floor) Reserve() error {
	defer f.lock()()
	switch {
	case f.failed != nil:
		return f.failed
	case f.missing:
		return ErrNoFloor
	}
	if err := f.settle(); err != nil || f.inPlace {
		return err
	}
	return f.create(*f.current.Load())
}

// settle makes the promise durable that OpenFloor has read. If the previous process died
// before the last sync, a power failure could still undo the promise. The caller holds the
// lock.
func (f *Floor) settle() error {
	if !f.unsure {
		return nil
	}
	if f.behind {
		if err := f.catchUp(); err != nil {
			return err
		}
	} else if err := f.disk.SyncFile(f.path); err != nil {
		return f.fail(err)
	}
	if err := f.disk.SyncDir(f.path); err != nil {
		return f.fail(err)
	}
	f.unsure = false
	return nil
}

func (f *Floor) fail(err error) error {
	f.failed = fmt.Errorf("%w (%w)", ErrFloorFailed, err)
	return f.failed
}

func microseconds(now time.Time) uint64 { return uint64(max(0, now.UnixMicro())) }

// Disk is the file system of a Floor, with one method for each step that can fail.
// An error about a path that does not exist wraps fs.ErrNotExist.
type Disk interface {
	Read(path string, limit int) ([]byte, error) // at most limit bytes
	WriteTemp(path string, data []byte) error    // creates or replaces a file; not durable
	Overwrite(path string, data []byte) error    // writes over the start of an existing file; not durable
	SyncFile(path string) error                  // makes the content of the file durable
	Rename(from, to string) error                // replaces to atomically; not durable
	SyncDir(file string) error                   // makes the directory entry of file durable
	Remove(path string)                          // best effort
}

// osDisk is the file system of the operating system.
type osDisk struct{}

func (osDisk) Read(path string, limit int) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(io.LimitReader(file, int64(limit)))
}
