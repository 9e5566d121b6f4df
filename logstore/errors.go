package logstore

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Sentinel errors. Most are wrapped by a typed error below.
var (
	// ErrKeyNotFound is returned, never wrapped, for a stable key that was never
	// set. hashicorp/raft compares its text, so it must stay "not found".
	ErrKeyNotFound = errors.New("not found")

	// ErrClosed is returned by every method except Close after the store was
	// closed.
	ErrClosed = errors.New("the log store is closed")

	// ErrFailed is wrapped by every write after a failed sync to disk. The content
	// of the disk is unknown until the store is closed and opened again.
	ErrFailed = errors.New("the log store rejects writes after a failed sync to disk; close it and open it again")

	// ErrCorrupt is wrapped by every error that reports damaged data.
	ErrCorrupt = errors.New("stored data is damaged")

	// ErrInUse is wrapped by *InUseError.
	ErrInUse = errors.New("the state directory is in use")

	// ErrMiddle is wrapped by *MiddleError.
	ErrMiddle = errors.New("a range in the middle of the log cannot be deleted")

	// ErrVoted is wrapped by *VoteError.
	ErrVoted = errors.New("this node has already voted")

	// ErrTooLarge is wrapped by *TooLargeError.
	ErrTooLarge = errors.New("too large for the log store")
)

// CorruptionError reports where stored data is damaged. It wraps ErrCorrupt.
type CorruptionError struct {
	File   string // path of the file
	Line   int    // line number from 1; 0: the whole file
	Offset int64  // byte offset of the start of the line
	Index  uint64 // expected index of the entry; 0: unknown
	Reason string // the problem
	Advice string // what to do; may be empty
}

func (e *CorruptionError) Error() string {
	var b strings.Builder
	b.WriteString(e.File)
	if e.Line > 0 {
		fmt.Fprintf(&b, ": line %d, byte offset %d", e.Line, e.Offset)
		if e.Index > 0 {
			fmt.Fprintf(&b, ", index %d", e.Index)
		}
	}
	b.WriteString(" is damaged: ")
	b.WriteString(e.Reason)
	if e.Advice != "" {
		b.WriteString("; ")
		b.WriteString(e.Advice)
	}
	return b.String()
}

// Unwrap returns ErrCorrupt.
func (e *CorruptionError) Unwrap() error { return ErrCorrupt }

// ContiguityError reports an entry that does not follow the last one in the log.
type ContiguityError struct {
	Expected uint64 // the next index; 0: any from 1 to MaxIndex, as the log is empty
	Given    uint64 // the index of the rejected entry

	// Jump reports that a batch starts after the next index. Raft sends such a
	// batch after it installed a snapshot. It empties the store first, unless it
	// crashes in between or does not know that the store is monotonic.
	Jump bool
}

func (e *ContiguityError) Error() string {
	want := strconv.FormatUint(e.Expected, 10)
	switch {
	case e.Expected == 0:
		want = "any from 1 to " + strconv.FormatUint(MaxIndex, 10)
	case e.Expected > MaxIndex:
		want = "none, the log ends at the greatest possible index"
	}
	text := fmt.Sprintf("log entries are not contiguous: expected index %s, got %d", want, e.Given)
	if e.Jump {
		text += "; Raft has not emptied the log for a snapshot, after a crash during its restore or because a wrapper" +
			" hides IsMonotonic: pass jsonlstore.WithSnapshots to Open, or delete the entries that the snapshot" +
			" covers, and restart the node"
	}
	return text
}

// NilLogError reports a nil *raft.Log passed to StoreLogs.
type NilLogError struct {
	Position int // in the slice, from 0
}

func (e *NilLogError) Error() string {
	return fmt.Sprintf("log entry at position %d of the batch is nil", e.Position)
}

// MiddleError reports a DeleteRange that would leave a gap. It wraps ErrMiddle.
type MiddleError struct {
	First, Last uint64 // the entries of the log
	Min, Max    uint64 // the range to delete
}

func (e *MiddleError) Error() string {
	return fmt.Sprintf("%v: %d to %d of a log with entries %d to %d", ErrMiddle, e.Min, e.Max, e.First, e.Last)
}

// Unwrap returns ErrMiddle.
func (e *MiddleError) Unwrap() error { return ErrMiddle }

// VoteError reports an invalid vote: for a term before that of the last vote, or
// for a second candidate in the same term. It wraps ErrVoted. Raft then grants no
// vote.
type VoteError struct {
	Term     uint64 // of the rejected vote
	LastTerm uint64 // of the last vote
	Given    string // candidate of the last vote, if the terms are equal
}

func (e *VoteError) Error() string {
	if e.Term == e.LastTerm {
		return fmt.Sprintf("%v in term %d, for %q", ErrVoted, e.Term, e.Given)
	}
	return fmt.Sprintf("%v in term %d, which is after term %d", ErrVoted, e.LastTerm, e.Term)
}

// Unwrap returns ErrVoted.
func (e *VoteError) Unwrap() error { return ErrVoted }

// TooLargeError reports that something exceeds a limit of the store. It wraps
// ErrTooLarge.
type TooLargeError struct {
	What             string // what is too large, such as "entry 7"
	SizeBytes, Limit int64
}

func (e *TooLargeError) Error() string {
	return fmt.Sprintf("%s is %v: %d bytes, at most %d", e.What, ErrTooLarge, e.SizeBytes, e.Limit)
}

// Unwrap returns ErrTooLarge.
func (e *TooLargeError) Unwrap() error { return ErrTooLarge }

// InUseError reports that another store, in this process or another one, has locked
// the directory. It wraps ErrInUse.
type InUseError struct {
	Dir    string
	Holder string // from the lock file, such as "pid 4711"; may be empty
}

func (e *InUseError) Error() string {
	holder := e.Holder
	if holder == "" {
		holder = "another process"
	}
	return fmt.Sprintf("the state directory %s is in use by %s: stop it first; "+
		"only another node needs a directory of its own", e.Dir, holder)
}

// Unwrap returns ErrInUse.
func (e *InUseError) Unwrap() error { return ErrInUse }

// FailedError reports why a store rejects writes. It wraps ErrFailed and the cause.
type FailedError struct {
	Cause error
}

func (e *FailedError) Error() string { return fmt.Sprintf("%v: %v", ErrFailed, e.Cause) }

// Unwrap returns ErrFailed and the cause.
func (e *FailedError) Unwrap() []error { return []error{ErrFailed, e.Cause} }
