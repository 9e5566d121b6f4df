package ops

import (
	"errors"
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// QuietTime is how long all sessions must have been idle for a quiet moment. A script sends its next statement
	// sooner, and a monitor that asks once a second leaves a longer gap.
	QuietTime = 750 * time.Millisecond
	// ParkedQuietTime replaces QuietTime while the proxies hold their sessions, because their clients wait meanwhile.
	ParkedQuietTime = 250 * time.Millisecond
	// ShortTransaction is how long new transactions may be held back for one that is open.
	ShortTransaction = 500 * time.Millisecond
)

// ErrPostponed means that a handover has not taken place, because clients or another operation were in its way.
var ErrPostponed = errors.New("the primary serves on")

// Housekeeping is a handover that can wait.
type Housekeeping struct {
	Kind   Kind
	For    string // for operators, such as "a change of the timing"
	Spares Spares
	To     protocol.NodeID // NoNode: the best successor
}

// Activity is what the clients of a primary do. The zero value is a database without sessions.
type Activity struct {
	Open   int           // statements, transactions and backups that have not ended
	Oldest time.Duration // the age of the oldest of them
	Recent int           // idle sessions that have worked within the time that the caller has asked about
}

// Add counts a session that has been busy or idle for some time.
func (a *Activity) Add(busy bool, since, within time.Duration) {
	if busy {
		a.Open, a.Oldest = a.Open+1, max(a.Oldest, since)
	} else if since < within {
		a.Recent++
	}
}

// Quiet reports whether no session is at work.
func (a Activity) Quiet() bool { return a.Open+a.Recent == 0 }

// String says why the moment is not quiet.
func (a Activity) String() string {
	if a.Oldest >= ShortTransaction {
		return fmt.Sprintf("a transaction or a backup has been open for %v", a.Oldest.Round(time.Second))
	}
	return "clients are at work in sessions that would end"
}

// Spares is what a handover must leave unharmed, as long as the primary can commit.
type Spares int

// The levels. Each includes the one before.
const (
	Nothing      Spares = iota // what outlasts the drain is rolled back
	Transactions               // sessions end only between transactions
	Work                       // only idle sessions end, so a script of many transactions is not cut in two
)

// Promising reports whether an attempt can succeed. The sessions of proxies look like any others until they are
// parked. commit is the time that distance adds to a transaction.
func (s Spares) Promising(a Activity, proxies bool, commit time.Duration) bool {
	return a.Quiet() || a.Oldest < ShortTransaction+commit && (proxies || s < Work)
}

// Attempts decides when a handover that spares something may be tried. An attempt costs a checkpoint and holds clients
// back, so it is made only if it can succeed, and the pause doubles after each that was taken back.
type Attempts struct {
	failed time.Time
	pause  time.Duration
}

// Due reports whether the pause is over. It is short if the database is known to be quiet.
func (t *Attempts) Due(now time.Time, quiet bool) bool {
	since := now.Sub(t.failed)
	return since >= t.pause || quiet && since >= pace.RetryRare.First
}

// Failed notes an attempt that was taken back.
func (t *Attempts) Failed(now time.Time) { t.failed, t.pause = now, pace.RetryRare.After(t.pause) }
