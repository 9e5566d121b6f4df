package proxy

import (
	"bytes"
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/api"
)

const (
	// idleDelay is how long a session is idle before the proxy takes its snapshot unasked.
	idleDelay = 200 * time.Millisecond
	// serverGone begins the error for a session that has lost its link.
	serverGone = "the connection to the server has ended"
)

// passAnswers reads a link until it ends.
func (s *session) passAnswers(l *link) {
	defer context.AfterFunc(l.reign, l.cut)() // a frozen server closes nothing
	for {
		kind, size, err := peekHeader(l.in)
		if err == nil {
			err = s.passAnswer(l, kind, size)
		}
		if err != nil {
			l.cut()
			s.lose(l, err)
			close(l.closed)
			return
		}
	}
}

// passAnswer handles one message of the server. If that announces the end of the session, it is the error.
func (s *session) passAnswer(l *link, kind byte, size int) error {
	// The client gets a small message completely or not at all, so that an error can follow.
	head, err := l.in.Peek(min(size, bufferBytes))
	if err != nil {
		return err
	}
	body, r := head[headerBytes:], l.reply.Load()
	switch kind {
	case 'E', 'N':
		if report := parseReport(body); report.announcesEnd() && (report.fatal || kind == 'N' && l.endsAfter(size)) {
			return report
		} else if report.fatal {
			err := s.forward(l, size, true)
			s.end(nil)
			return err
		}
	case 'S':
		if bytes.HasPrefix(body, []byte(stateParameter+"\x00")) {
			return s.noteReport(l, size)
		}
		s.noteParameter(l, body, r)
	}
	if r != nil && kind != 'A' {
		if err := l.collect(r, kind, size); err != nil || r.syncs > 0 {
			return err
		}
		return s.endReply(l, r)
	}
	s.noteAnswer(kind, body)
	if l.steps.note(kind); !followed(kind) {
		return s.forward(l, size, r != nil)
	}
	var status byte
	if len(body) > 0 {
		status = body[0]
	}
	return s.followAnswer(l, kind, status, size)
}

// endReply runs after the last answer to the proxy's own messages. The next answer may be for the client.
func (s *session) endReply(l *link, r *reply) error {
	s.mu.Lock()
	for name, value := range r.parameters {
		s.setParameter(l, name, value)
	}
	current := l == s.link
	if l.stuck.Store(r.inBlock && !s.flow.inBlock); l.stuck.Load() && current && s.flow.inFlight() {
		s.interrupt("the server has canceled the end of a snapshot that ran before a request", "")
		s.mu.Unlock()
		return errLinkLost
	}
	s.mu.Unlock()
	if current && len(r.parameters) > 0 {
		s.reportParameters(l)
	}
	l.reply.Store(nil)
	close(r.complete)
	return nil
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
	own := s.flow.answer(kind, status, l.steps)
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
	if !s.flow.idle() {
		return
	}
	switch s.rested = time.Now(); {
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

// noteParameter records a ParameterStatus. Within a reply to the proxy only the last value counts, because a snapshot
// changes settings for its transaction.
func (s *session) noteParameter(l *link, body []byte, r *reply) {
	var status pgproto3.ParameterStatus
	if status.Decode(body) != nil { // it is longer than the buffer
		return
	}
	if r != nil {
		r.parameters[status.Name] = status.Value
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setParameter(l, status.Name, status.Value)
	s.told[status.Name] = status.Value
}

// noteReport reads a report of the guard. The client does not get it.
func (s *session) noteReport(l *link, size int) (err error) {
	var status pgproto3.ParameterStatus
	var message []byte
	if size > maxStateBytes {
		_, err = l.in.Discard(size)
	} else if message, err = readMessage(nil, l.in, size); err == nil {
		err = status.Decode(message[headerBytes:])
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	l.report = parseGuardReport(status.Value)
	return err
}

// setParameter records a parameter of a link. The caller holds mu.
func (s *session) setParameter(l *link, name, value string) {
	if l == s.link && l.parameters[name] != value {
		s.drift.change(inputNamed(name))
	}
	l.parameters[name] = value
}

// lose decides what becomes of the session when a link has ended with an error.
func (s *session) lose(l *link, cause error) {
	var lastWords *sqlError
	var detail string
	if errors.As(cause, &lastWords) {
		detail = "The server said: " + lastWords.message
	} else if errors.Is(cause, syscall.ETIMEDOUT) {
		detail = "The server's machine has not answered within tcp_user_timeout, or has missed its keepalives."
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	dismissed := lastWords != nil && lastWords.fatal && lastWords.code == codeShutdown // as by pg_terminate_backend
	l.lost, l.expected = true, !dismissed || s.proxy.feed.view.Load().phase != api.PhaseServing
	if l == s.link && s.snapshot == nil {
		s.snapshot = s.recall()
	}
	switch {
	case l != s.link: // a move has given it up, or will
	case s.leaving && (!s.flow.inFlight() || s.flow.pending == 0 && isEOF(cause)): // the client has all answers
		s.endLocked(nil)
	case !s.flow.idle():
		s.interrupt(serverGone, detail)
	case s.proxy.cfg.ProcessID == CloseForProcessID:
		s.interrupt(serverGone+", and with --process-id close no session moves", detail)
	case s.snapshot == nil:
		s.interrupt(serverGone+" before the state of the session was read"+s.unread, detail)
	case s.snapshot.obstacle != "":
		s.interrupt(serverGone+", and the session cannot move because "+s.snapshot.obstacle, detail)
	case l.expected || l.reign.Err() != nil:
		s.schedule(idleDelay) // sessions with a request move first
	default:
		s.schedule(0) // an operator may have ended it
	}
}
