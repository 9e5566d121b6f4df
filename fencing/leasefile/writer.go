package leasefile

import (
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/clock"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Writer writes the lease file of a node. It is a fencing.Mirror for
// fencing.Guard.ShowTo and safe for concurrent use. Close waits for its goroutine.
//
// The only node of a cluster is primary without a deadline. The Writer then
// publishes a deadline one grant ahead and renews it, so that the database stops
// some time after the node has died.
type Writer struct {
	tick  *time.Ticker // of renew; reset under mu
	path  string
	grant time.Duration
	file  *mapped
	magic uint64

	mu     sync.Mutex
	lease  lease
	ends   bool // lease.deadline was published; if false, the Writer renews it
	closed bool
	shown  lease // the last one that was written

	fault atomic.Pointer[error] // see Err

	stop  chan struct{}
	ended chan struct{}
	once  sync.Once
	err   error
}

var _ fencing.Mirror = (*Writer)(nil)

// renewals is how often the Writer renews a deadline within one grant.
const renewals = 4

// checkInterval is how often a Writer with nothing to renew looks at its file.
const checkInterval = time.Second

// Create creates the lease file at path, or takes over the one of an earlier start,
// and publishes that the node is primary of no epoch. Processes that have the file
// mapped see that. fresh is true if there was no lease file. Then a database may
// still use a removed file, until the lease in it expires. Create does not touch a
// file of another kind (ErrNotLeaseFile) or one that another node uses (ErrInUse).
//
// If a primary has no deadline, grant is how long its database may continue after
// this process has died. It must be positive.
func Create(path string, grant time.Duration) (w *Writer, fresh bool, err error) {
	if grant <= 0 {
		return nil, false, fmt.Errorf("lease file %s: the grant is %v, want a positive duration", path, grant)
	}
	w = &Writer{grant: grant, stop: make(chan struct{}), ended: make(chan struct{})}
	own, magic, err := thisHost()
	if err != nil {
		return nil, false, fmt.Errorf("lease file %s: %w", path, err)
	}
	if w.file, err = mapForWriting(path); err != nil {
		return nil, false, fmt.Errorf("lease file %s: %w", path, err)
	}
	w.magic, w.path = magic, path
	w.access(func() {
		if fresh = w.file.blank(); !fresh && w.file.load(wordMagic) != magic {
			err = fmt.Errorf("lease file %s: %w: remove it or choose another path", path, ErrNotLeaseFile)
			return
		}
		w.lease.generation = w.file.load(place(w.file.load(wordSequence))+wordGeneration) + 1
		w.introduce(own)
	})
	if err := errors.Join(err, w.Err()); err != nil {
		return nil, false, errors.Join(err, w.file.Close())
	}
	w.tick = time.NewTicker(checkInterval)
	go w.renew()
	return w, fresh, nil
}

// access calls f, which uses the mapped file, unless that has failed before. The kernel reports a file that is
// truncated, or on a broken disk, as a memory fault, which would end the process.
func (w *Writer) access(f func()) {
	if w.Err() != nil {
		return
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err := fmt.Errorf("the lease file %s is truncated, or its file system takes no writes: %w", w.path, syscall.EIO)
			w.fault.Store(&err)
		}
	}()
	f()
}

// Err returns why the file cannot be written any more, or nil. The last lease in it then expires. Err does not block.
func (w *Writer) Err() error {
	if err := w.fault.Load(); err != nil {
		return *err
	}
	return nil
}

// introduce writes on which host the deadlines are valid, and the lease.
func (w *Writer) introduce(own host) {
	for i, word := range own.head(w.magic) {
		w.file.store(i, word)
	}
	w.write()
}

// write replaces the lease. Until its last step, readers see the one before. The caller
// holds mu or is the only user.
func (w *Writer) write() {
	sequence := w.file.load(wordSequence) + 1
	at := place(sequence)
	w.file.store(at+wordGeneration, w.lease.generation)
	w.file.store(at+wordEpoch, uint64(w.lease.epoch))
	w.file.store(at+wordDeadline, uint64(w.lease.deadline)) //nolint:gosec // bits
	w.file.store(at+wordBody, w.lease.sum(w.magic, sequence))
	w.file.store(wordSequence, sequence)
	w.shown = w.lease
}

// Publish implements fencing.Mirror. If the file cannot be written, Publish ends or shortens a lease by waiting until
// the one in the file has expired.
func (w *Writer) Publish(epoch protocol.Epoch, deadline time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return
	}
	w.lease.epoch, w.ends = epoch, deadline != fencing.NoDeadline
	if w.lease.deadline = deadline; !w.ends {
		w.lease.deadline = clock.Boot() + w.grant
		w.tick.Reset(w.grant / renewals)
	}
	w.access(w.write)
	if w.shown.epoch != 0 && (w.shown.epoch != epoch || w.shown.deadline > w.lease.deadline) {
		time.Sleep(w.shown.deadline - clock.Boot())
	}
}

// renew extends the published deadline of a primary without a lease.
func (w *Writer) renew() {
	defer close(w.ended)
	defer w.tick.Stop()
	for {
		select {
		case <-w.tick.C:
		case <-w.stop:
			return
		}
		w.mu.Lock()
		if w.lease.epoch != 0 && !w.ends {
			w.lease.deadline = clock.Boot() + w.grant
			w.access(w.write)
		} else {
			w.access(func() { w.file.load(wordMagic) }) // finds a truncated file before the next promotion does
			w.tick.Reset(checkInterval)
		}
		w.mu.Unlock()
	}
}

// OnDisk reports whether the file is on a disk and not in memory. Then a write to
// it may block.
func (w *Writer) OnDisk() bool { return w.file.onDisk }

// Close publishes that the node is primary of no epoch and closes the file, which
// remains. Further calls do nothing.
func (w *Writer) Close() error {
	w.once.Do(func() {
		w.Publish(0, 0)
		w.mu.Lock()
		w.closed = true
		w.mu.Unlock()
		close(w.stop)
		<-w.ended
		w.err = w.file.Close()
	})
	return w.err
}
