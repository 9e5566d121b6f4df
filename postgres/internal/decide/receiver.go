package decide

import (
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// UndefinedFile is the SQLSTATE of a primary that no longer has a WAL or history file.
	UndefinedFile = "58P01"
	// StandstillAfter is the floor of StandsStill.
	StandstillAfter = time.Second
	// repeatFor is its floor for a new stream that Repeats: two beats. Readers have already waited for the login.
	repeatFor = 3 * pace.Poll / 2
)

// Progress is what the relay has seen of the WAL receiver. It needs neither SQL nor the server's log.
type Progress struct {
	Asking    bool           // the receiver is connected, so the server has replayed the WAL that it had
	Parked    bool           // it has all WAL of a timeline, and waits until the replay asks for the next
	Open      bool           // there is a connection to a primary
	Working   bool           // that connection has brought the replay on, or has lasted
	Silent    time.Duration  // for so long, the receiver has owed a report, an answer or its exit
	Fed       time.Time      // when the primary last did
	Epoch     protocol.Epoch // of that primary
	Flushed   protocol.LSN
	Replayed  protocol.LSN
	Fruitless int           // connections in a row that the primary accepted, and that never worked
	Refusal   *pgwire.Error // the last error of the primary since one worked
	Gap       bool          // the receiver has asked for WAL behind some that it lacks, and got none
	Distance  pace.Distance // of the primary

	// Of a direct stream, the primary's node says how far it is, five times a second. Replayed is 0.
	Direct  bool
	Offered protocol.LSN  // how far the primary has flushed
	Behind  time.Duration // for so long, that node has seen WAL that does not arrive
	Repeats bool          // it has begun at the start of a file, and still brings WAL that the replica has
	Path    pace.Distance // Distance without queues
}

// The looks in a row, one a second, after which an overdue WAL receiver is told to exit, and is killed. They are
// counted, not timed, because a node that was suspended has not looked.
const RemindAt, killAt = 2, 4

// The steps against a WAL receiver that hangs.
const (
	Remind Step = "remind" // tell it to exit, and continue it if it is suspended
	Kill   Step = "kill"   // the server then ends too, and has to recover
)

// Overdue reports whether a WAL receiver should exit, if the server has one. Until it does, the node cannot vote,
// follow a primary or become one. A receiver that is about to connect to the relay is overdue for a moment.
func Overdue(p Progress, promoted bool) bool {
	return promoted || !p.Asking || p.Silent > pace.PatienceShort
}

// Hang is what the looks in a row have found at a receiver that is overdue.
type Hang struct {
	Looks, Still int    // all of them, and the last ones between which it has made no progress
	Work         string // see process.Work
}

// Hurry counts a look, and returns the step. Progress begins the escalation anew, so two reminders precede each kill.
// A receiver that has passed the relay is reminded even while it streams.
func (h *Hang) Hurry(work string, stray bool) Step {
	if work == "" || work != h.Work {
		h.Still = 0
	}
	h.Looks, h.Still, h.Work = h.Looks+1, h.Still+1, work
	switch {
	case h.Still >= killAt:
		return Kill
	case h.Still >= RemindAt, stray && h.Looks >= RemindAt && work != "":
		return Remind
	}
	return Await
}
