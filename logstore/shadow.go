package logstore

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Mismatch is a call that two stores answered differently.
type Mismatch struct {
	Call           string // method and arguments, such as GetLog(7)
	InUse, OnTrial string // descriptions of the results
}

func (m Mismatch) String() string {
	return fmt.Sprintf("%s: the store in use returned %s, the store on trial %s", m.Call, m.InUse, m.OnTrial)
}

// Shadow runs a store on trial next to the one in use. Every call goes to both, and
// the caller gets the result of the store in use. report is called for each
// difference, possibly by several goroutines at once; it must not call the stores.
// If it is nil, differences go to the default logger of log/slog.
//
// Writes are serialized and go to the store in use first. The store on trial gets a
// rejected write too, and should reject it as well. Reads do not overlap writes:
// otherwise the two stores could answer from before and after a write. So a Shadow
// takes the time of both stores, and its reads wait for syncs. Use it for trials,
// not in production.
//
// Errors are compared only by presence, except those that Raft compares exactly:
// raft.ErrLogNotFound and ErrKeyNotFound. Commit indexes are not compared, because
// few stores keep one. Close closes both stores.
func Shadow(inUse, onTrial Store, report func(Mismatch)) *ShadowStore {
	if report == nil {
		report = func(m Mismatch) { slog.Warn("the log stores differ", "mismatch", m.String()) }
	}
	return &ShadowStore{Store: inUse, trial: onTrial, report: report}
}

// ShadowStore is returned by Shadow. It is safe for concurrent use.
type ShadowStore struct {
	Store // the one in use
	trial Store

	report func(Mismatch)
	mu     sync.RWMutex // locked for writes, read-locked for reads
}

var _ Store = (*ShadowStore)(nil)

// answer is the result of a call, in a form that can be compared and printed.
type answer struct {
	value string
	err   error
}

func (a answer) String() string {
	if a.err != nil {
		return "the error " + a.err.Error()
	}
	if a.value == "" {
		return "success"
	}
	return a.value
}

func (a answer) same(b answer) bool {
	for _, exact := range []error{raft.ErrLogNotFound, ErrKeyNotFound} {
		if (a.err == exact) != (b.err == exact) { //nolint:errorlint // Raft compares these by identity or text
			return false
		}
	}
	return (a.err == nil) == (b.err == nil) && (a.err != nil || a.value == b.value)
}

// read asks both stores and compares their answers.
func (t *ShadowStore) read(call string, ask func(Store) answer) {
	t.mu.RLock()
	a, b := ask(t.Store), ask(t.trial)
	t.mu.RUnlock()
	if !a.same(b) {
		t.report(Mismatch{Call: call, InUse: a.String(), OnTrial: b.String()})
	}
}

// write makes the same change in both stores.
func (t *ShadowStore) write(call string, do func(Store) error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	err := do(t.Store)
	a, b := answer{err: err}, answer{err: do(t.trial)}
	if !a.same(b) {
		t.report(Mismatch{Call: call, InUse: a.String(), OnTrial: b.String()})
	}
	return err
}

// FirstIndex implements raft.LogStore.
func (t *ShadowStore) FirstIndex() (index uint64, err error) {
	t.read("FirstIndex()", t.number(&index, &err, Store.FirstIndex))
	return index, err
}

// LastIndex implements raft.LogStore.
func (t *ShadowStore) LastIndex() (index uint64, err error) {
	t.read("LastIndex()", t.number(&index, &err, Store.LastIndex))
	return index, err
}

// number returns a read of a number. It stores the result of the store in use in n
// and failed.
func (t *ShadowStore) number(n *uint64, failed *error, ask func(Store) (uint64, error)) func(Store) answer {
	return func(s Store) answer {
		v, err := ask(s)
		if s == t.Store {
			*n, *failed = v, err
		}
		return answer{value: fmt.Sprint(v), err: err}
	}
}

// GetLog implements raft.LogStore.
func (t *ShadowStore) GetLog(index uint64, log *raft.Log) (err error) {
	t.read(fmt.Sprintf("GetLog(%d)", index), func(s Store) answer {
		var l raft.Log
		e := s.GetLog(index, &l)
		if s == t.Store {
			if err = e; e == nil {
				*log = l
			}
		}
		return answer{value: describe(&l), err: e}
	})
	return err
}

// describe formats an entry such that two descriptions are equal only if the
// entries are. nil and empty bytes are equal.
func describe(l *raft.Log) string {
	return fmt.Sprintf("entry %d of term %d, %v, data %q, extensions %q, appended %d",
		l.Index, l.Term, l.Type, l.Data, l.Extensions, l.AppendedAt.UnixNano())
}

// StoreLog implements raft.LogStore.
func (t *ShadowStore) StoreLog(log *raft.Log) error { return t.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (t *ShadowStore) StoreLogs(logs []*raft.Log) error {
	call := "StoreLogs()"
	if n := len(logs); n > 0 && logs[0] != nil && logs[n-1] != nil {
		call = fmt.Sprintf("StoreLogs(%d to %d)", logs[0].Index, logs[n-1].Index)
	}
	return t.write(call, func(s Store) error { return s.StoreLogs(logs) })
}

// DeleteRange implements raft.LogStore.
func (t *ShadowStore) DeleteRange(minIndex, maxIndex uint64) error {
	return t.write(fmt.Sprintf("DeleteRange(%d, %d)", minIndex, maxIndex),
		func(s Store) error { return s.DeleteRange(minIndex, maxIndex) })
}

// Set implements raft.StableStore.
func (t *ShadowStore) Set(key, value []byte) error {
	return t.write(fmt.Sprintf("Set(%q)", key), func(s Store) error { return s.Set(key, bytes.Clone(value)) })
}

// SetUint64 implements raft.StableStore.
func (t *ShadowStore) SetUint64(key []byte, value uint64) error {
	return t.write(fmt.Sprintf("SetUint64(%q, %d)", key, value), func(s Store) error { return s.SetUint64(key, value) })
}

// Get implements raft.StableStore.
func (t *ShadowStore) Get(key []byte) (value []byte, err error) {
	t.read(fmt.Sprintf("Get(%q)", key), func(s Store) answer {
		v, e := s.Get(key)
		if s == t.Store {
			value, err = v, e
		}
		if v == nil {
			return answer{value: "nil", err: e}
		}
		return answer{value: fmt.Sprintf("%q", v), err: e}
	})
	return value, err
}

// GetUint64 implements raft.StableStore.
func (t *ShadowStore) GetUint64(key []byte) (value uint64, err error) {
	t.read(fmt.Sprintf("GetUint64(%q)", key),
		t.number(&value, &err, func(s Store) (uint64, error) { return s.GetUint64(key) }))
	return value, err
}

// StageCommitIndex implements raft.CommitTrackingLogStore.
func (t *ShadowStore) StageCommitIndex(index uint64) error {
	return t.write(fmt.Sprintf("StageCommitIndex(%d)", index), func(s Store) error { return s.StageCommitIndex(index) })
}

// WriteInFlight implements Store. It returns the earlier start, as the caller waits
// for both.
func (t *ShadowStore) WriteInFlight() time.Time {
	a, b := t.Store.WriteInFlight(), t.trial.WriteInFlight()
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// Close implements Store.
func (t *ShadowStore) Close() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return errors.Join(t.Store.Close(), t.trial.Close())
}
