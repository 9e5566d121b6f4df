package consensus

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// earlyLog lets a leader send entries to the others while it stores them itself. Raft would store them
// first, and a commit would take two syncs one after the other instead of at the same time.
//
// Raft then counts the leader's own copy before it is durable. So Transport passes the answer of
// another node to Raft only when the leader has stored the same entries (await). With two voters or
// more, nothing is committed without such an answer. A crash of the leader loses only entries that
// it has never confirmed.
//
// A node that is not leader has stored everything before it answers to a leader (settle).
type earlyLog struct {
	raft.LogStore
	// early reports whether Raft may go on before these entries are stored.
	early func([]*raft.Log) bool

	mu      sync.Mutex
	waiting []*raft.Log // accepted and not stored yet, in order
	stored  chan struct{}
	grown   chan struct{} // see growth; nil: nobody waits
	failure error         // why the last attempt to store them failed
	closed  bool
	tasks   sync.WaitGroup
}

// IsMonotonic implements raft.MonotonicLogStore.
func (e *earlyLog) IsMonotonic() bool {
	log, is := e.LogStore.(raft.MonotonicLogStore)
	return is && log.IsMonotonic()
}

// StoreLog implements raft.LogStore.
func (e *earlyLog) StoreLog(log *raft.Log) error { return e.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (e *earlyLog) StoreLogs(logs []*raft.Log) error {
	defer e.announceGrowth()
	if !e.early(logs) {
		if err := e.settle(nil); err != nil {
			return err
		}
		return e.LogStore.StoreLogs(logs)
	}
	if err := KeepTerms(logs...); err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case e.closed:
		return raft.ErrTransportShutdown
	case e.failure != nil:
		return e.failure // the leader steps down
	}
	if e.waiting = append(e.waiting, logs...); len(e.waiting) == len(logs) {
		e.tasks.Go(e.store)
	}
	return nil
}

// growth returns a channel that is closed after the next call of StoreLogs.
func (e *earlyLog) growth() <-chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.grown == nil {
		e.grown = make(chan struct{})
	}
	return e.grown
}

func (e *earlyLog) announceGrowth() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.grown != nil {
		close(e.grown)
		e.grown = nil
	}
}

// store stores what is waiting, until nothing is.
func (e *earlyLog) store() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for len(e.waiting) > 0 && !e.closed {
		batch := e.waiting[:len(e.waiting):len(e.waiting)]
		e.mu.Unlock()
		err := e.LogStore.StoreLogs(batch)
		if err != nil {
			time.Sleep(pace.Tick)
		}
		e.mu.Lock()
		if err == nil {
			e.waiting = e.waiting[len(batch):]
		}
		e.failure = err
		close(e.stored)
		e.stored = make(chan struct{})
	}
	if len(e.waiting) == 0 {
		e.waiting = nil
	}
}

// close ends the attempts to store entries.
func (e *earlyLog) close() {
	e.mu.Lock()
	e.closed = true
	e.mu.Unlock()
	e.tasks.Wait()
}

// fails returns an error while entries cannot be stored. The leader must then be replaced.
func (e *earlyLog) fails() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.failure
}

// settle waits until everything is stored that Raft has now.
func (e *earlyLog) settle(done <-chan struct{}) error {
	last, err := e.LastIndex()
	if err != nil {
		return err
	}
	return e.await(last, done)
}

var errNotStored = errors.New("this node has not stored its own entries")

// await waits until the entries up to index are stored. It returns an error if that is not possible now, or
// when done is closed.
func (e *earlyLog) await(index uint64, done <-chan struct{}) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	for len(e.waiting) > 0 && e.waiting[0].Index <= index {
		if e.failure != nil || e.closed {
			return fmt.Errorf("%w: %w", errNotStored, errors.Join(e.failure))
		}
		stored := e.stored
		e.mu.Unlock()
		select {
		case <-stored:
			e.mu.Lock()
		case <-done:
			e.mu.Lock()
			return errNotStored
		}
	}
	return nil
}

// GetLog implements raft.LogStore.
func (e *earlyLog) GetLog(index uint64, log *raft.Log) error {
	e.mu.Lock()
	if n := len(e.waiting); n > 0 && index >= e.waiting[0].Index && index <= e.waiting[n-1].Index {
		*log = *e.waiting[index-e.waiting[0].Index]
		e.mu.Unlock()
		return nil
	}
	e.mu.Unlock()
	return e.LogStore.GetLog(index, log)
}

// FirstIndex implements raft.LogStore.
func (e *earlyLog) FirstIndex() (uint64, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	first, err := e.LogStore.FirstIndex()
	if err == nil && first == 0 && len(e.waiting) > 0 {
		return e.waiting[0].Index, nil
	}
	return first, err
}

// LastIndex implements raft.LogStore.
func (e *earlyLog) LastIndex() (uint64, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if n := len(e.waiting); n > 0 {
		return e.waiting[n-1].Index, nil
	}
	return e.LogStore.LastIndex()
}

// DeleteRange implements raft.LogStore. It does not wait for entries after the deleted ones.
func (e *earlyLog) DeleteRange(from, to uint64) error {
	if err := e.await(to, nil); err != nil {
		return err
	}
	return e.LogStore.DeleteRange(from, to)
}
