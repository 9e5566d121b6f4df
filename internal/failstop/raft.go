package failstop

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// Raft is a hashicorp/raft whose stores cannot make it panic. Its owner calls Shutdown after a failure, because the
// main loop may have ended.
type Raft struct {
	*raft.Raft
	latch    *Latch
	stopping chan struct{} // closed by Shutdown
	shutdown func() raft.Future
	waiting  atomic.Pointer[error] // see Waiting
	// truncated means that Raft has deleted the end of its log, and is about to append a leader's entries instead.
	truncated atomic.Bool
}

// NewRaft is raft.NewRaft. It returns an error where that would panic.
func NewRaft(latch *Latch, conf *raft.Config, fsm raft.FSM, log raft.LogStore, stable raft.StableStore,
	snapshots raft.SnapshotStore, transport raft.Transport) (_ *Raft, err error) {
	r := &Raft{latch: latch, stopping: make(chan struct{})}
	r.shutdown = sync.OnceValue(func() raft.Future {
		close(r.stopping)
		return r.Raft.Shutdown()
	})
	defer func() { // Raft starts its goroutines after the last call that can panic
		if p := recover(); p != nil {
			cause, _ := p.(error)
			if cause == nil {
				cause = fmt.Errorf("%v", p)
			}
			if !shortage(cause) {
				latch.Fail(cause)
			}
			err = cmp.Or(latch.Err(), fmt.Errorf("%w; %s", cause, advice(cause)))
		}
	}()
	r.Raft, err = raft.NewRaft(conf, fsm, logStore{log, r}, stableStore{stable, r}, snapshots, transport)
	if err != nil {
		return nil, err
	}
	return r, nil
}

// Shutdown ends Raft, also while it waits for room on the disk. Unlike with raft.Raft, the future of every call waits
// for the end.
func (r *Raft) Shutdown() raft.Future { return r.shutdown() }

// Waiting returns an error while Raft's main loop repeats a call of a store, for example on a full disk.
func (r *Raft) Waiting() error {
	if err := r.waiting.Load(); err != nil {
		return *err
	}
	return nil
}

// insist is called with an error that Raft cannot handle. It returns only when again has succeeded. It repeats
// that call during a shortage. Otherwise the node fails, and Raft's goroutine ends here. Raft's deferred calls still
// run: they answer the current message with a refusal, and give up the leadership.
func (r *Raft) insist(what string, err error, again func() error) {
	starting := calledFrom("NewRaft")
	defer r.waiting.Store(nil)
	for ; err != nil; err = again() {
		cause := fmt.Errorf("cannot %s: %w", what, err)
		if starting {
			panic(cause) // NewRaft recovers
		}
		if !shortage(err) {
			r.latch.Fail(cause)
			runtime.Goexit()
		}
		r.waiting.Store(&cause)
		select {
		case <-time.After(pace.Tick):
		case <-r.stopping:
			runtime.Goexit()
		}
	}
}

// raftPackage begins the names of Raft's functions.
const raftPackage = "github.com/hashicorp/raft."

// raftCallers returns the names of the functions of Raft that have led to this call, the innermost first.
//
// Raft's reaction to an error depends on the caller, and not on the arguments. It handles a missing entry when it
// replicates, and panics at one when it applies.
func raftCallers() (names []string) {
	var counters [16]uintptr
	frames := runtime.CallersFrames(counters[:runtime.Callers(0, counters[:])])
	for more := true; more; {
		var frame runtime.Frame
		if frame, more = frames.Next(); strings.HasPrefix(frame.Function, raftPackage) {
			names = append(names, frame.Function[strings.LastIndex(frame.Function, ".")+1:])
		}
	}
	return names
}

// calledFrom reports whether a function of Raft has led to this call.
func calledFrom(name string) bool { return slices.Contains(raftCallers(), name) }

// wouldPanic reports whether the function of Raft that has called a store panics at an error.
func wouldPanic() bool {
	callers := raftCallers()
	return len(callers) > 0 &&
		slices.Contains([]string{"setCurrentTerm", "processLogs", "liveBootstrap", "NewRaft"}, callers[0])
}

// logStore is the log as Raft uses it.
type logStore struct {
	raft.LogStore
	r *Raft
}

// IsMonotonic implements raft.MonotonicLogStore.
func (s logStore) IsMonotonic() bool {
	log, is := s.LogStore.(raft.MonotonicLogStore)
	return is && log.IsMonotonic()
}

// GetLog implements raft.LogStore.
func (s logStore) GetLog(index uint64, log *raft.Log) error {
	err := s.LogStore.GetLog(index, log)
	if err == nil && CheckEntries(log) == nil || !wouldPanic() {
		return err
	}
	s.r.insist(fmt.Sprintf("read entry %d of Raft's log", index), usable(log, err), func() error {
		return usable(log, s.LogStore.GetLog(index, log))
	})
	return nil
}

// usable returns an error unless GetLog has read an entry that Raft can use.
func usable(log *raft.Log, err error) error {
	if err == nil {
		err = CheckEntries(log)
	} else if !errors.Is(err, raft.ErrLogNotFound) {
		return err
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errUnusable, err)
	}
	return nil
}

// StoreLog implements raft.LogStore.
func (s logStore) StoreLog(log *raft.Log) error { return s.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore. Entries that replace deleted ones must be stored. After an error there, Raft
// would still claim to have the deleted ones, and would refuse their replacements until it restarts.
func (s logStore) StoreLogs(logs []*raft.Log) error {
	const what = "append to Raft's log"
	err := s.LogStore.StoreLogs(logs)
	if replaces := s.r.truncated.Swap(false); err == nil || !replaces {
		return s.r.latch.Check(what, err)
	}
	s.r.insist(what, err, func() error { return s.LogStore.StoreLogs(logs) })
	return nil
}

// DeleteRange implements raft.LogStore. The log before a received snapshot must be deleted. Raft tries that only once,
// and a monotonic store would refuse the entries that follow the snapshot.
func (s logStore) DeleteRange(from, to uint64) error {
	const what = "delete from Raft's log"
	err := s.LogStore.DeleteRange(from, to)
	if err != nil && calledFrom("removeOldLogs") {
		s.r.insist(what, err, func() error { return s.LogStore.DeleteRange(from, to) })
		return nil
	}
	if err == nil && calledFrom("appendEntries") {
		s.r.truncated.Store(true)
	}
	return s.r.latch.Check(what, err)
}

// stableStore holds the term and the vote for Raft.
type stableStore struct {
	raft.StableStore
	r *Raft
}

// Set implements raft.StableStore.
func (s stableStore) Set(key, value []byte) error {
	return s.r.latch.Check("store Raft's vote", s.StableStore.Set(key, value))
}

// SetUint64 implements raft.StableStore.
func (s stableStore) SetUint64(key []byte, value uint64) error {
	err := s.StableStore.SetUint64(key, value)
	if err == nil || !wouldPanic() {
		return s.r.latch.Check("store Raft's term or vote", err)
	}
	s.r.insist(fmt.Sprintf("store Raft's term %d", value), err, func() error {
		return s.StableStore.SetUint64(key, value)
	})
	return nil
}
