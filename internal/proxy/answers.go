package proxy

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/api"
)

const (
	// idleDelay is how long a session is idle before the proxy takes its snapshot unasked.
	idleDelay = 200 * time.Millisecond
	// serverGone begins the error for a session that has lost its link.
	serverGone = "the connection to the primary has ended"
)

// passAnswers reads a link until it ends.
func (s *session) passAnswers(l *link) {
	defer context.AfterFunc(l.reign, l.cut)() // a frozen server closes nothing
	var lastWords string
	for {
		kind, size, err := peekHeader(l.in)
		if err == nil {
			err = s.passAnswer(l, kind, size, &lastWords)
		}
		if err != nil {
			break
		}
	}
	l.cut()
	s.lose(l, lastWords)
	close(l.closed)
}

// passAnswer handles one message of the server. If that announces the end of the session, its text goes to lastWords.
func (s *session) passAnswer(l *link, kind byte, size int, lastWords *string) error {
	// The client gets a small message completely or not at all, so that an error can follow.
	head, err := l.in.Peek(min(size, bufferBytes))
	if err != nil {
		return err
	}
	body, r := head[headerBytes:], l.reply.Load()
	switch kind {
	case 'E', 'N':
		if report := parseReport(body); report.announcesEnd() && (report.fatal || kind == 'N' && l.endsAfter(size)) {
			*lastWords = "The server said: " + report.message
			return errLinkLost
		} else if report.fatal {
			err := s.forward(l, size, true)
			s.end(nil)
			return err
		}
	case 'S':
		s.noteParameter(l, body, r == nil)
	}
	if r != nil && kind != 'A' {
		return l.collect(r, kind, size)
	}
	if !followed(kind) {
		return s.forward(l, size, r != nil)
	}
	var status byte
	if len(body) > 0 {
		status = body[0]
	}
	return s.followAnswer(l, kind, status, size)
}

// endsAfter reports whether the connection ends after a notice of this size. A server that crashes sends its last words
// as a warning, but a function can raise one with the same SQLSTATE.
func (l *link) endsAfter(size int) bool {
	if size >= bufferBytes {
		return false
	}
	_, err := l.in.Peek(size + 1)
	return err != nil
}

// followAnswer records a message in the flow, and passes it on.
func (s *session) followAnswer(l *link, kind, status byte, size int) error {
	s.outMu.Lock() // from here on, nothing can overtake this message
	defer s.outMu.Unlock()
	s.mu.Lock()
	own := s.flow.answer(kind, status)
	if kind == 'Z' {
		s.answered()
	}
	s.mu.Unlock()
	if own {
		if _, err := l.in.Discard(size); err != nil {
			return err
		}
		size = 0
	}
	return s.forwardLocked(l, size, kind == 'Z')
}

// answered runs at the end of each request. The caller holds mu.
func (s *session) answered() {
	if s.held {
		select {
		case s.progress <- struct{}{}:
		default:
		}
	}
	switch {
	case !s.flow.idle():
	case s.proxy.stopping.Load():
		s.interrupt("the proxy stops", "")
	case s.proxy.feed.view.Load().admission >= admitOpen:
		s.schedule(0)
	default:
		s.schedule(idleDelay)
	}
}

// forward passes a message to the client.
func (s *session) forward(l *link, size int, flush bool) error {
	s.outMu.Lock()
	defer s.outMu.Unlock()
	return s.forwardLocked(l, size, flush)
}

func (s *session) forwardLocked(l *link, size int, flush bool) error {
	err := pass(s.out, l.in, size)
	if err != nil {
		s.torn = true
		s.mu.Lock()
		s.interrupt(serverGone, "")
		s.mu.Unlock()
	}
	if err == nil && !flush && hasMessage(l.in) {
		return nil
	}
	if failed := s.out.Flush(); failed != nil {
		s.end(nil)
		return failed
	}
	return err
}

// noteParameter records a ParameterStatus. passed says whether the client gets it.
func (s *session) noteParameter(l *link, body []byte, passed bool) {
	var status pgproto3.ParameterStatus
	if status.Decode(body) != nil { // it is longer than the buffer
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if l == s.link && l.parameters[status.Name] != status.Value {
		s.drift.change(inputNamed(status.Name))
	}
	if l.parameters[status.Name] = status.Value; passed {
		s.told[status.Name] = status.Value
	}
}

// lose decides what becomes of the session when a link has ended.
func (s *session) lose(l *link, lastWords string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l.lost, l.expected = true, s.proxy.feed.view.Load().phase != api.PhaseServing
	switch {
	case l != s.link: // a move has given it up, or will
	case !s.flow.idle():
		s.interrupt(serverGone, lastWords)
	case s.snapshot == nil:
		s.interrupt(serverGone+" before the state of the session was read"+s.unread, lastWords)
	case s.snapshot.obstacle != "":
		s.interrupt(serverGone+", and the session cannot move because "+s.snapshot.obstacle, lastWords)
	case l.expected || l.reign.Err() != nil:
		s.schedule(idleDelay) // sessions with a request move first
	default:
		s.schedule(0) // an operator may have ended it
	}
}
