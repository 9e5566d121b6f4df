package postgres

import (
	"encoding/binary"
	"io"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// steadyAfter is how long a stream must last to count as working although nothing is replayed. One
	// that asks for removed WAL, or gets WAL that does not fit, ends within milliseconds.
	steadyAfter = 500 * time.Millisecond
	// quietAfter is how long a primary must have sent nothing before it is asked for a sign of life.
	quietAfter = 100 * time.Millisecond
	// undefinedFile is the SQLSTATE of a primary that no longer has a WAL or history file.
	undefinedFile = "58P01"
)

// progress is what the relay has seen of the WAL receiver. It needs neither SQL nor the server's log.
type progress struct {
	asking    bool           // the receiver is connected, so the server has replayed the WAL that it had
	open      bool           // there is a connection to a primary
	working   bool           // that connection has brought the replay on, or has lasted
	silent    time.Duration  // since the receiver last said anything on it
	fed       time.Time      // when the primary last did
	epoch     protocol.Epoch // of that primary
	flushed   protocol.LSN
	replayed  protocol.LSN
	fruitless int           // connections in a row that the primary accepted, and that never worked
	refusal   *pgwire.Error // the last error of the primary since one worked
}

// flow is what has happened on one stream. The mutex of the relay guards it.
type flow struct {
	accepted          bool      // the primary has authenticated the receiver
	copying           time.Time // since when it sends WAL; zero: not yet
	heard, fed        time.Time // the last message of the receiver, and of the primary
	flushed, replayed protocol.LSN
	advanced          bool
	refusal           *pgwire.Error
}

func (f *flow) working(now time.Time) bool {
	return f.advanced || f.refusal == nil && !f.copying.IsZero() && now.Sub(f.copying) >= steadyAfter
}

// fromPrimary notes a message of the WAL sender.
func (f *flow) fromPrimary(kind byte, body []byte) {
	f.fed = time.Now()
	switch kind {
	case 'Z':
		f.accepted = true
	case 'W':
		f.copying = time.Now()
	case 'c': // the end of a timeline
		f.copying, f.advanced, f.replayed = time.Time{}, false, 0
	case 'E':
		f.refusal = pgwire.ParseError(body)
	}
}

// fromReceiver notes a message of the WAL receiver.
func (f *flow) fromReceiver(kind byte, body []byte) {
	f.heard = time.Now()
	if kind != 'd' || len(body) != replyLen-messageHead || body[0] != 'r' {
		return
	}
	ends := body[writtenEnd-messageHead:]
	replayed := protocol.LSN(binary.BigEndian.Uint64(ends[8:]))
	f.advanced = f.advanced || !f.copying.IsZero() && f.replayed != 0 && replayed > f.replayed
	f.flushed, f.replayed = protocol.LSN(binary.BigEndian.Uint64(ends)), replayed
}

// tap returns a writer that passes the messages in a stream to note, under the mutex.
func (r *relay) tap(note func(byte, []byte)) io.Writer {
	return &pgwire.Tap{Seen: func(kind byte, body []byte) {
		r.mu.Lock()
		defer r.mu.Unlock()
		note(kind, body)
	}}
}

func (r *relay) quiet(s *stream) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Since(s.fed) > quietAfter
}

// tally counts a stream that has ended. The caller holds mu.
func (r *relay) tally(s *stream) {
	switch {
	case s.epoch != r.epoch || r.primary == (peer{}): // the relay has ended it
	case s.working(time.Now()):
		r.fruitless, r.refusal = 0, nil
	case s.accepted:
		r.fruitless++
		fallthrough
	default:
		r.refusal = s.refusal
	}
}

func (r *relay) progress() progress {
	r.mu.Lock()
	defer r.mu.Unlock()
	now, p := time.Now(), progress{fruitless: r.fruitless, refusal: r.refusal}
	for _, receiver := range r.conns {
		p.asking = p.asking || receiver
	}
	for s := range r.streams {
		if p.open, p.epoch = true, s.epoch; !s.copying.IsZero() {
			p.silent = now.Sub(s.heard)
		}
		p.flushed, p.replayed = max(p.flushed, s.flushed), max(p.replayed, s.replayed)
		if s.working(now) {
			p.working, p.fed, p.fruitless, p.refusal = true, s.fed, 0, nil
		}
	}
	return p
}
