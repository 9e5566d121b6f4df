package replog

import (
	"errors"
	"fmt"

	"github.com/aiondb/aiondb-ha/protocol"
)

var (
	// ErrClosed is returned by everything after Close.
	ErrClosed = errors.New("the database is closed")
	// ErrFailed is wrapped by every error after the log could not be read, or after a write
	// whose outcome on disk is unknown. Nothing works until the DB is opened again.
	ErrFailed = errors.New("the database has stopped because of its log; restart the node")
	// ErrNotPrimary is wrapped by every *NotPrimaryError.
	ErrNotPrimary = errors.New("not primary")
	// ErrUnknownOutcome is wrapped by every *UnknownOutcomeError.
	ErrUnknownOutcome = errors.New("outcome unknown")
	// ErrNoQuorum means that too few voters answered in time. Nothing was written, unless
	// the error also wraps ErrUnknownOutcome.
	ErrNoQuorum = errors.New("no quorum")
	// ErrCompacted is returned for records that only the Machine still reflects.
	ErrCompacted = errors.New("the log is compacted")
	// ErrStaleEpoch is wrapped by every *StaleEpochError.
	ErrStaleEpoch = errors.New("stale epoch")
)

// NotPrimaryError means that this node did nothing because it is not primary.
type NotPrimaryError struct {
	Primary protocol.NodeID // NoNode if unknown
	Address string          // of the primary's database; empty if unknown
	Cause   error           // why it is not; may be nil
}

// Error names the primary if it is known.
func (e *NotPrimaryError) Error() string {
	s := ErrNotPrimary.Error()
	if e.Primary != protocol.NoNode {
		s += fmt.Sprintf("; node %d at %s is", e.Primary, e.Address)
	} else {
		s += ", and the primary is not known"
	}
	if e.Cause != nil {
		s += ": " + e.Cause.Error()
	}
	return s
}

// Unwrap returns ErrNotPrimary and the cause.
func (e *NotPrimaryError) Unwrap() []error { return wrapped(ErrNotPrimary, e.Cause) }

// UnknownOutcomeError means that a write may be in this node's log and was not acknowledged.
// It may or may not survive.
type UnknownOutcomeError struct {
	Epoch     protocol.Epoch
	LSN       protocol.LSN // 0 if it is not flushed on this node
	Confirmed int          // nodes of Quorum known to have flushed it
	Quorum    protocol.WriteQuorum
	NoQuorum  bool  // the cause is that too few voters confirmed in time
	Cause     error // what ended the wait
}

// Error begins with "no quorum" if that is the cause.
func (e *UnknownOutcomeError) Error() string {
	if e.NoQuorum {
		return fmt.Sprintf("%v: %d of %d nodes confirmed lsn %d of epoch %d, %d are needed; %v: %v",
			ErrNoQuorum, e.Confirmed, len(e.Quorum.Nodes), e.LSN, e.Epoch, e.Quorum.Copies, ErrUnknownOutcome, e.Cause)
	}
	return fmt.Sprintf("%v: lsn %d of epoch %d was not acknowledged and may or may not survive: %v", ErrUnknownOutcome,
		e.LSN, e.Epoch, e.Cause)
}

// Unwrap returns ErrUnknownOutcome, ErrNoQuorum if that is the cause, and Cause.
func (e *UnknownOutcomeError) Unwrap() []error {
	errs := wrapped(ErrUnknownOutcome, e.Cause)
	if e.NoQuorum {
		errs = append(errs, ErrNoQuorum)
	}
	return errs
}

// StaleEpochError means that an epoch is below the fence of this node.
type StaleEpochError struct {
	Epoch protocol.Epoch // that was requested
	Floor protocol.Epoch // the lowest that is allowed
}

// Error names both.
func (e *StaleEpochError) Error() string {
	return fmt.Sprintf("%v: epoch %d is over, this node is fenced to %d", ErrStaleEpoch, e.Epoch, e.Floor)
}

// Unwrap returns ErrStaleEpoch.
func (e *StaleEpochError) Unwrap() error { return ErrStaleEpoch }

// DivergedError means that this replica would have to remove committed records to follow a
// primary. Only a broken rule elsewhere can cause that. So the node does not follow that
// primary, and does not change its log.
type DivergedError struct {
	Epoch  protocol.Epoch // of the primary that was to be followed
	Common protocol.LSN   // where the logs diverge
	Commit protocol.LSN   // known here to be committed
}

// Error asks the operator to compare the logs.
func (e *DivergedError) Error() string {
	return fmt.Sprintf("timeline %d leaves this log at lsn %d, but lsn %d is committed here: "+
		"that timeline lacks acknowledged writes; compare both logs before you delete anything", e.Epoch,
		e.Common, e.Commit)
}

// wrapped returns a sentinel and, if there is one, a cause.
func wrapped(sentinel, cause error) []error {
	if cause == nil {
		return []error{sentinel}
	}
	return []error{sentinel, cause}
}
