// Package failstop makes hashicorp/raft stop where it would panic, and keeps the cause for the host of the node.
//
// Raft panics in its own goroutine if it cannot store its term or read a committed entry. No caller can recover from
// that. The stores that NewRaft gives to Raft never return such an error: they end Raft's goroutine inside the call.
// For Raft that is a crash at this call, so nothing relies on what was not stored.
// docs/design/raft.md lists every panic.
package failstop

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/logstore"
)

// ErrFailed is wrapped by the error of a node that has failed.
var ErrFailed = errors.New("this node has failed")

// failure is the error of a node that has failed.
type failure struct{ cause error }

// Error returns the cause and the next step, in one line.
func (f failure) Error() string {
	return fmt.Sprintf("%v: %s; %s, then start the node again", ErrFailed,
		strings.ReplaceAll(f.cause.Error(), "\n", "; "), advice(f.cause))
}

// Unwrap returns ErrFailed and the cause.
func (f failure) Unwrap() []error { return []error{ErrFailed, f.cause} }

// Latch keeps the first failure of a node. It is safe for concurrent use.
type Latch struct {
	react func(error)
	once  sync.Once
	err   atomic.Pointer[error]
	done  chan struct{}
}

// NewLatch returns a latch that calls react with the failure, unless react is nil. react must not wait for Raft or
// call Fail.
func NewLatch(react func(error)) *Latch { return &Latch{react: react, done: make(chan struct{})} }

// Fail records a failure, unless there is one. It returns when the reaction to the first one has ended.
func (l *Latch) Fail(cause error) {
	l.once.Do(func() {
		err := error(failure{cause})
		l.err.Store(&err)
		if l.react != nil {
			l.react(err)
		}
		close(l.done)
	})
}

// Check calls Fail if the error of a write means that the disk is broken. It returns err.
func (l *Latch) Check(what string, err error) error {
	if Broken(err) {
		l.Fail(fmt.Errorf("cannot %s: %w", what, err))
	}
	return err
}

// Done returns a channel that is closed after a failure.
func (l *Latch) Done() <-chan struct{} { return l.done }

// Err returns the failure, or nil.
func (l *Latch) Err() error {
	if err := l.err.Load(); err != nil {
		return *err
	}
	return nil
}

// Broken reports whether a write has failed in a way that only a repair and a new start can end.
func Broken(err error) bool {
	return errors.Is(err, logstore.ErrFailed) || errors.Is(err, syscall.EROFS) || errors.Is(err, syscall.EIO)
}

// shortage reports whether a call has failed for lack of something that may return.
func shortage(err error) bool {
	errno, is := errors.AsType[syscall.Errno](err)
	return is && !Broken(err) && (errno == syscall.ENOSPC || errno == syscall.EDQUOT || errno == syscall.EMFILE ||
		errno == syscall.ENFILE || errno == syscall.ENOMEM)
}

func advice(cause error) string {
	if errors.Is(cause, logstore.ErrCorrupt) || errors.Is(cause, errUnusable) {
		return "check the state directory with `aiondb-ha log verify`, and repair it or replace the node"
	}
	return durable.Advice(cause)
}
