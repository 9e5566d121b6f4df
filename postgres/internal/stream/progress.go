package stream

import (
	"bytes"
	"encoding/binary"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Progress is what the relay has seen of the WAL receiver.
type Progress = decide.Progress

// flow is what has happened on one stream. The mutex of the relay guards it.
type flow struct {
	accepted          bool      // the primary has authenticated the receiver
	started, parked   bool      // the receiver has asked for WAL; see Progress
	copying           time.Time // since when it sends WAL; zero: not yet
	heard, fed        time.Time // the last message of the receiver, and of the primary
	flushed, replayed protocol.LSN
	ended             time.Time // since when the receiver should exit
	advanced          bool
	refusal           *pgwire.Error
}

// working reports whether a stream has brought the replay on, or has lasted. One that asks for removed WAL, or gets WAL
// that does not fit, ends within milliseconds.
func (f *flow) working(now time.Time) bool {
	return f.advanced || f.refusal == nil && !f.copying.IsZero() && now.Sub(f.copying) >= pace.PatienceBrief
}

// fromPrimary notes a message of the WAL sender.
func (f *flow) fromPrimary(kind byte, body []byte) {
	f.fed = time.Now()
	switch kind {
	case 'Z':
		f.accepted, f.parked = true, f.started && f.refusal == nil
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
	f.heard, f.parked = time.Now(), false
	f.started = f.started || kind == 'Q' && bytes.HasPrefix(body, []byte("START_REPLICATION"))
	if kind != 'd' || len(body) != replyLen-messageHead || body[0] != 'r' {
		return
	}
	ends := body[writtenEnd-messageHead:]
	replayed := protocol.LSN(binary.BigEndian.Uint64(ends[8:]))
	f.advanced = f.advanced || !f.copying.IsZero() && f.replayed != 0 && replayed > f.replayed
	f.flushed, f.replayed = protocol.LSN(binary.BigEndian.Uint64(ends)), replayed
}

// tap returns a writer that passes the messages in a stream to note, under the mutex.
func (r *Relay) tap(note func(byte, []byte)) *pgwire.Tap {
	return &pgwire.Tap{Seen: func(kind byte, body []byte) {
		r.mu.Lock()
		defer r.mu.Unlock()
		note(kind, body)
	}}
}

func (r *Relay) quiet(s *stream) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Since(s.fed) > 2*pace.Tick // it is then asked for a sign of life
}

// tally counts a stream that has ended. The caller holds mu.
func (r *Relay) tally(s *stream) {
	switch {
	case s.epoch != r.epoch || r.primary == (Peer{}): // the relay has ended it
	case s.working(time.Now()):
		r.fruitless, r.refusal = 0, nil
	case s.accepted:
		r.fruitless++
		fallthrough
	default:
		r.refusal = s.refusal
	}
}

// Progress returns what the relay has seen.
func (r *Relay) Progress() Progress {
	r.mu.Lock()
	defer r.mu.Unlock()
	now, p := time.Now(), Progress{Fruitless: r.fruitless, Refusal: r.refusal, Gap: r.gap}
	p.Distance = r.upstream.Distances.To(r.primary.Node)
	for _, c := range r.conns {
		p.Asking = p.Asking || c.receives
	}
	for s := range r.streams {
		switch p.Open, p.Epoch = true, s.epoch; {
		case !s.copying.IsZero():
			p.Silent = now.Sub(s.heard)
		case !s.ended.IsZero():
			p.Silent = now.Sub(s.ended)
		case s.parked:
			p.Parked = true
		case s.accepted && s.fed.After(s.heard):
			p.Silent = now.Sub(s.fed)
		}
		if d := s.direct; d != nil {
			p.Direct, p.Repeats, p.Path = true, d.last.repeats(), r.upstream.Distances.Path(r.primary.Node)
			p.Offered = d.last.Primary
			if !d.behind.IsZero() {
				p.Behind = d.beaten.Sub(d.behind)
			}
		}
		p.Flushed, p.Replayed = max(p.Flushed, s.flushed), max(p.Replayed, s.replayed)
		if s.working(now) {
			p.Working, p.Fed, p.Fruitless, p.Refusal = true, s.fed, 0, nil
		}
	}
	return p
}
