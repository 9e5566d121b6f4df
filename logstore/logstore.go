// Package logstore defines what a store of Raft's log must do, and the errors that
// it returns.
//
//	   hashicorp/raft                       the node's watchdog
//	        |                                       |
//	        |  LogStore, StableStore,               |  WriteInFlight
//	        |  MonotonicLogStore,                   |
//	        |  CommitTrackingLogStore               |
//	        v                                       v
//	+-------------------------- Store --------------------------+
//	|  Memory: the reference implementation, in memory          |
//	|  jsonlstore: a log in text that people can read           |
//	|  Checked: adds the contract to another project's store    |
//	|  Shadow: compares a store on trial with the one in use    |
//	+-----------------------------------------------------------+
//
// hashicorp/raft relies on more than its interfaces say. The comment of Store lists
// these requirements, and package storetest checks them for every implementation.
//
// A Source is a read-only store. Copy and Compare read one entry by entry. Package
// migrate, in the main module, opens stores by name and converts the files of
// raft-boltdb and raft-wal; docs/library/log-store.md shows how.
//
// This package depends on hashicorp/raft only.
package logstore

import (
	"io"
	"math"
	"time"

	"github.com/hashicorp/raft"
)

// Stable keys in which hashicorp/raft stores its term and its vote. Special rules
// apply to them; see Store.
const (
	KeyCurrentTerm  = "CurrentTerm"
	KeyLastVoteTerm = "LastVoteTerm"
	KeyLastVoteCand = "LastVoteCand"
)

// MaxIndex is the greatest index of an entry. It is one below the maximum of a
// uint64, so that index+1 never overflows.
const MaxIndex uint64 = math.MaxUint64 - 1

// Store stores the log and the stable values of one node. One goroutine writes
// (Raft's main loop); any number may read at the same time. Reads never wait for a
// sync to disk.
//
// # The log
//
// The log is contiguous: StoreLogs rejects an index that does not follow the last
// one with a *ContiguityError. An empty log may start at any index from 1 to
// MaxIndex. StoreLogs stores all entries or none, so that Raft may retry the same
// indexes after an error. Without entries it does nothing. It neither keeps nor
// changes the Log values and their bytes. When it returns nil, the entries survive
// a power failure.
//
// A store that knows the node's snapshots may make one exception: if a snapshot ends
// directly before the new entries and after the log, it replaces the log by them.
//
// FirstIndex and LastIndex of an empty log are 0. While LastIndex is above 0,
// GetLog(LastIndex) succeeds. For a missing index, GetLog returns
// raft.ErrLogNotFound unwrapped, because Raft compares it with ==. The caller owns
// the bytes that GetLog returns.
//
// DeleteRange deletes a prefix, a suffix (whose end may be beyond the last entry)
// or everything. If the range is inverted or contains no entry, it does nothing. It
// rejects a range in the middle of the log with ErrMiddle.
//
// # The stable values
//
// For a key that was never set, Get and GetUint64 return ErrKeyNotFound unwrapped,
// because Raft compares the text "not found", and Get returns nil. Set and
// SetUint64 share one set of keys: a uint64 is stored as eight bytes, big endian.
// GetUint64 returns an error if the value has another length.
//
// Get of a key that was set to a nil or empty value returns nil without an error, as
// raft-boltdb does. Programs compare the value with nil to find out whether there is
// one. LastVoteCand is the exception: once it is set, it is never nil, because Raft
// takes nil for a vote that was not cast.
//
// CurrentTerm never decreases: storing a lower value succeeds without effect. Raft
// does try to: its heartbeat fast path runs concurrently with its main loop and may
// store an older term late (hashicorp/raft issue 695). It panics on an error, and
// then works with the lower term until the next election. To prevent a second vote
// in the meantime, votes are final: a LastVoteTerm below the last one, and a
// different LastVoteCand for the same LastVoteTerm, are rejected with a *VoteError.
//
// Writing a higher LastVoteTerm removes LastVoteCand atomically. Raft records a
// vote in two calls, and a crash between them must not combine the new term with
// the old candidate.
//
// # The commit index
//
// StageCommitIndex keeps its value in memory. The next StoreLogs writes it to disk
// together with the entries. GetCommitIndex never exceeds LastIndex, and returns 0
// if nothing is known.
//
// # Failure
//
// After a failed sync to disk, every write returns an error that wraps ErrFailed
// until the store is closed and opened again. Reads still work. If a read finds
// damaged data, it returns an error that wraps ErrCorrupt, never the data.
//
// # Closing
//
// Raft never closes a store. Shut Raft down first, then call Close. Close waits for
// a write in progress; further calls return the same result. All other methods
// return ErrClosed from then on.
type Store interface {
	raft.LogStore
	raft.StableStore
	raft.MonotonicLogStore
	CommitTracker
	io.Closer

	// WriteInFlight returns when the write that is waiting for the disk started, or
	// the zero time if none is. The watchdog uses it to detect a disk that hangs.
	// It never blocks. The time has a monotonic clock reading.
	WriteInFlight() time.Time
}

// VoteStore is a Store that stores a vote in one write. Raft stores it in three, and an
// election waits for them.
type VoteStore interface {
	Store

	// SetVote has the effect of setting CurrentTerm to term, LastVoteTerm to term, and
	// LastVoteCand to candidate. After a crash, all of them are set or none.
	SetVote(term uint64, candidate []byte) error
}

// CommitTracker is raft.CommitTrackingLogStore. It is repeated here because
// hashicorp/raft has it only since v1.8.0, and these stores also work with v1.7;
// see docs/library/log-store.md.
type CommitTracker interface {
	StageCommitIndex(index uint64) error
	GetCommitIndex() (uint64, error)
}

// CheckAppend checks that logs may follow a log whose last index is last; 0 means
// that the log is empty. It returns a *NilLogError or a *ContiguityError if not. It
// checks nothing but the indexes.
func CheckAppend(last uint64, logs []*raft.Log) error {
	for i, l := range logs {
		if l == nil {
			return &NilLogError{Position: i}
		}
		expected := last + 1
		switch {
		case last == 0 && i == 0:
			if l.Index == 0 || l.Index > MaxIndex {
				return &ContiguityError{Given: l.Index}
			}
		case l.Index != expected || l.Index > MaxIndex:
			return &ContiguityError{Expected: expected, Given: l.Index, Jump: i == 0 && l.Index > expected}
		}
		last = l.Index
	}
	return nil
}

// Cut is the effect of a DeleteRange on a log.
type Cut uint8

// The effects of a DeleteRange.
const (
	CutNothing Cut = iota // no entry is deleted
	CutFront              // a prefix: everything up to max
	CutTail               // a suffix: everything from min
	CutAll                // everything
)

// CheckDelete returns what DeleteRange(min, max) deletes from a log with the
// entries first to last; 0, 0 means an empty log. It returns ErrMiddle if the range
// would leave a gap.
func CheckDelete(first, last, min, max uint64) (Cut, error) {
	switch {
	case last == 0 || min > max || max < first || min > last:
		return CutNothing, nil
	case min <= first && max >= last:
		return CutAll, nil
	case min <= first:
		return CutFront, nil
	case max >= last:
		return CutTail, nil
	}
	return CutNothing, &MiddleError{First: first, Last: last, Min: min, Max: max}
}
