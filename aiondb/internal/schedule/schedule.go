// Package schedule decides when a write may reach AionDB's server. It has no clock, no I/O and no knowledge of SQL.
//
// Two rules keep the server's races apart:
//
//  1. A statement that runs outside a transaction never overlaps another session's open transaction that has written to
//     its tables. It would take a tuple ID that the transaction has reserved.
//  2. Two commits that share a table, or that both use sequences, never overlap. Both would pass their checks.
//     Plain inserts whose keys are known to differ are exempt.
//
// What may take long or wait for a lock of the server runs in a transaction, and excludes others only while it commits.
package schedule

import (
	"slices"
	"time"
)

const (
	// Slice is how long a session may delay writes that could safely run beside it.
	Slice = 250 * time.Millisecond
	// StallTimeout is how long a claim waits for one session that makes no way.
	StallTimeout = 5 * time.Second
	// QueueTimeout is how long a claim waits in a queue that moves. It equals the server's default statement timeout.
	QueueTimeout = 30 * time.Second
)

// Mode is how a session wants to write.
type Mode uint8

// The modes.
const (
	// Refused is only a decision: the time has run out.
	Refused Mode = iota
	// Direct is a short statement outside a transaction. It is granted as Wrapped if a transaction is in its way.
	Direct
	// Append is Direct for a statement that checks nothing, so that several may run at once.
	Append
	// Alone is a statement that cannot run in a transaction. It waits until no transaction is in its way.
	Alone
	// Wrapped is a statement around which the caller puts a transaction. Other statements let it run for a Slice, because
	// the server fails one of two overlapping transactions that use sequences.
	Wrapped
	// Write is a statement in the client's transaction.
	Write
	// Commit ends a transaction. Its scope includes all that the transaction has claimed.
	Commit
)

// bare reports whether a statement runs outside a transaction.
func (m Mode) bare() bool { return m == Direct || m == Append || m == Alone }

// Scope is what a write touches.
type Scope struct {
	All       bool // every table, and the sequences
	Sequences bool // the server has one version number for all of them
	Tables    []string
	// Keys has the sorted hashes of all unique keys that a Direct statement checks; nil if it checks anything else.
	Keys []uint64
}

// Empty reports whether the scope has nothing.
func (s Scope) Empty() bool { return !s.Sequences && !s.hasTables() }

// With returns the union of two scopes, and changes neither.
func (s Scope) With(other Scope) Scope {
	s.All, s.Sequences, s.Keys = s.All || other.All, s.Sequences || other.Sequences, nil
	for _, table := range other.Tables {
		if !slices.Contains(s.Tables, table) {
			s.Tables = append(slices.Clip(s.Tables), table)
		}
	}
	return s
}

func (s Scope) hasTables() bool { return s.All || len(s.Tables) > 0 }

func (s Scope) sharesTable(other Scope) bool {
	return s.All && other.hasTables() || other.All && s.hasTables() ||
		slices.ContainsFunc(s.Tables, func(table string) bool { return slices.Contains(other.Tables, table) })
}

func (s Scope) overlaps(other Scope) bool {
	return s.sharesTable(other) || (s.All || s.Sequences) && (other.All || other.Sequences)
}

func (s Scope) keysDiffer(other Scope) bool {
	return s.Keys != nil && other.Keys != nil && !slices.ContainsFunc(s.Keys, func(key uint64) bool {
		_, shared := slices.BinarySearch(other.Keys, key)
		return shared
	})
}

// claim is a request that waits, or a turn that was granted.
type claim[K comparable] struct {
	owner K
	mode  Mode
	scope Scope
	since time.Time
}

// excludes reports whether a claim must wait while another session has a turn.
func (turn claim[K]) excludes(c claim[K]) bool {
	switch {
	case turn.owner == c.owner, turn.mode == Append && c.mode == Append:
		return false
	case turn.mode == Direct && c.mode == Direct && turn.scope.keysDiffer(c.scope):
		return false
	case turn.mode == Write:
		return c.mode.bare() && turn.scope.sharesTable(c.scope)
	case c.mode == Write:
		return turn.mode.bare() && turn.scope.sharesTable(c.scope)
	case turn.mode == Wrapped && c.mode == Commit: // the statement may wait for a lock that this commit frees
		return false
	}
	return turn.scope.overlaps(c.scope)
}

// transaction is an open transaction of the server.
type transaction struct {
	scope Scope
	locks bool // it may hold a lock on any table
	since time.Time
}

func (t transaction) obstructs(s Scope) bool {
	return t.scope.sharesTable(s) || t.locks && s.hasTables()
}

// Decision ends the wait of a claim.
type Decision[K comparable] struct {
	Owner K
	Mode  Mode
}

// Schedule is the claims of all sessions of one server. After each change, and as time passes, call Decide.
type Schedule[K comparable] struct {
	queue []claim[K]
	turns []claim[K]
	open  map[K]transaction
}

// New returns an empty Schedule.
func New[K comparable]() *Schedule[K] { return &Schedule[K]{open: map[K]transaction{}} }

// Claim adds a request. An owner has at most one. The commit of a Wrapped statement keeps that statement's place.
func (s *Schedule[K]) Claim(owner K, mode Mode, scope Scope, now time.Time) {
	if mode == Commit {
		scope = scope.With(s.open[owner].scope)
	}
	place := len(s.queue)
	if slices.ContainsFunc(s.turns, ownedBy(owner)) {
		place = 0
	}
	s.queue = slices.Insert(s.queue, place, claim[K]{owner, mode, scope, now})
}

// Lock records, without a wait, that a transaction may lock tables that it does not write to.
func (s *Schedule[K]) Lock(owner K, now time.Time) { s.extend(owner, Scope{}, true, now) }

// Share gives a second owner what the transaction of the first has claimed. A prepared transaction outlives its
// session.
func (s *Schedule[K]) Share(owner, second K) {
	if t, open := s.open[owner]; open {
		s.extend(second, t.scope, t.locks, t.since)
	}
}

// Written reports whether the transaction of an owner needs a turn to commit.
func (s *Schedule[K]) Written(owner K) bool { return !s.open[owner].scope.Empty() }

// EndTurn ends the turn or the wait of an owner. Its transaction stays open.
func (s *Schedule[K]) EndTurn(owner K) {
	s.queue, s.turns = slices.DeleteFunc(s.queue, ownedBy(owner)), slices.DeleteFunc(s.turns, ownedBy(owner))
}

// Leave records that the server runs no statement and no transaction for an owner.
func (s *Schedule[K]) Leave(owner K) {
	s.EndTurn(owner)
	delete(s.open, owner)
}

func ownedBy[K comparable](owner K) func(claim[K]) bool {
	return func(c claim[K]) bool { return c.owner == owner }
}

func (s *Schedule[K]) extend(owner K, scope Scope, locks bool, now time.Time) {
	t, open := s.open[owner]
	if !open {
		t.since = now
	}
	s.open[owner] = transaction{t.scope.With(scope), t.locks || locks, t.since}
}

// obstacle is why a claim waits.
type obstacle struct {
	found bool
	age   time.Duration // of the oldest turn or transaction in the way
	// lockable means that the wait may depend on a transaction, so no transaction may queue behind it.
	lockable bool
}

func (o *obstacle) add(age time.Duration, lockable bool) {
	*o = obstacle{true, max(o.age, age), o.lockable || lockable}
}

// waiter is a claim that later ones may not overtake.
type waiter[K comparable] struct {
	claim[K]
	lockable bool
}

// Decide grants what is safe now, in the order of arrival, and refuses what has waited too long.
func (s *Schedule[K]) Decide(now time.Time) (decisions []Decision[K]) {
	var ahead []waiter[K]
	waiting := s.queue[:0]
	for _, asked := range s.queue {
		c := asked
		if (c.mode == Direct || c.mode == Append) && s.transactionsInTheWay(c, now).found {
			c.mode = Wrapped
		}
		switch o, waited := s.inTheWay(c, ahead, now), now.Sub(c.since); {
		case !o.found:
			s.grant(c, now)
			decisions = append(decisions, Decision[K]{c.owner, c.mode})
		case min(waited, o.age) >= StallTimeout || waited >= QueueTimeout:
			decisions = append(decisions, Decision[K]{c.owner, Refused})
		default:
			if waiting = append(waiting, asked); o.age < Slice { // or one slow session would stop all others
				ahead = append(ahead, waiter[K]{c, o.lockable})
			}
		}
	}
	clear(s.queue[len(waiting):])
	s.queue = waiting
	return decisions
}

func (s *Schedule[K]) transactionsInTheWay(c claim[K], now time.Time) (o obstacle) {
	for owner, t := range s.open {
		if owner != c.owner && t.obstructs(c.scope) {
			o.add(now.Sub(t.since), true)
		}
	}
	return o
}

func (s *Schedule[K]) inTheWay(c claim[K], ahead []waiter[K], now time.Time) (o obstacle) {
	if c.mode == Alone {
		o = s.transactionsInTheWay(c, now)
	}
	for _, turn := range s.turns {
		if age := now.Sub(turn.since); turn.excludes(c) && (turn.mode != Wrapped || age < Slice) {
			o.add(age, turn.mode == Wrapped)
		}
	}
	_, open := s.open[c.owner]
	for _, w := range ahead {
		if w.excludes(c) && (!open || !w.lockable) {
			o.add(0, w.lockable)
		}
	}
	return o
}

func (s *Schedule[K]) grant(c claim[K], now time.Time) {
	if c.mode == Write || c.mode == Wrapped {
		s.extend(c.owner, c.scope, false, now)
	}
	if c.since = now; c.mode != Write {
		s.turns = append(slices.DeleteFunc(s.turns, ownedBy(c.owner)), c)
	}
}
