package proxy

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/api"
)

const (
	// maxUnnamedBytes limits the unnamed statement that moves with a session. Few clients use that statement again after
	// their transaction.
	maxUnnamedBytes = 1 << 20
	// holdPoll is the time between two looks whether the client of a held request is still there.
	holdPoll = 100 * time.Millisecond
)

// marker resolves a doubt about the answers to a COPY; see flow.
var marker = encode(nil, &pgproto3.Close{ObjectType: 'S', Name: ownStatement}, &pgproto3.Sync{})

// passRequests passes the client's messages to the server until the session ends.
func (s *session) passRequests() error {
	for {
		kind, size, err := peekHeader(s.in)
		if err == nil && kind == 'X' {
			return s.finish(terminate)
		} else if err == nil {
			err = s.passRequest(kind, size)
		}
		if isEOF(err) {
			return s.finish(nil)
		} else if err != nil {
			return err
		}
	}
}

// passRequest passes one message on, as soon as the primary may get it.
func (s *session) passRequest(kind byte, size int) error {
	head, err := s.in.Peek(min(size, bufferBytes))
	if err != nil {
		return err
	}
	r := parseRequest(kind, head[headerBytes:])
	parsesUnnamed := r.isUnnamed('P')
	dropsUnnamed := kind == 'Q' || parsesUnnamed || r.isUnnamed('C')

	waited := !s.gate.TryLock()
	if waited {
		r.heldSince = time.Now()
		s.setHeld()
		s.gate.Lock()
	}
	defer s.gate.Unlock()
	s.noteRequest(&r, size)
	l, before, mark, err := s.admit(&r, waited)
	if err != nil {
		return err
	}
	_, _ = l.out.Write(before) // the next write returns the error too
	if dropsUnnamed {
		if s.unnamed = s.unnamed[:0]; cap(s.unnamed) > bufferBytes {
			s.unnamed = nil
		}
	}
	if parsesUnnamed && size <= maxUnnamedBytes {
		if s.unnamed, err = readMessage(s.unnamed, s.in, size); err == nil {
			_, err = l.out.Write(s.unnamed)
		}
	} else {
		err = pass(l.out, s.in, size)
	}
	if err == nil && mark {
		_, err = l.out.Write(marker)
	}
	if err == nil && (kind == 'S' || kind == 'Q' || !hasMessage(s.in)) {
		err = l.out.Flush()
	}
	if err != nil {
		return s.failedRequest(l, kind, err)
	}
	return nil
}

// failedRequest handles a message that has not reached the server completely. If the server is gone, its last answers
// still go to the client, and their reader ends the session.
func (s *session) failedRequest(l *link, kind byte, err error) error {
	if l.out.Flush() != nil {
		select {
		case <-l.closed:
		case <-s.ctx.Done():
		}
		s.mu.Lock()
		s.interrupt(serverGone, "")
		s.mu.Unlock()
	} else if isEOF(err) { // earlier requests get their answers
		s.mu.Lock()
		s.flow.abandon(kind)
		s.leaving = true
		s.mu.Unlock()
		l.closeWrite()
		return err
	}
	l.cut() // the server would take Terminate for the rest of the message
	return err
}

func (s *session) setHeld() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held = true
}

// admit waits until a message may go to the server, and records it. It returns the link for the message, the proxy's
// messages that go before it, and whether the marker must follow. The caller holds the gate.
func (s *session) admit(r *request, waited bool) (l *link, before []byte, mark bool, err error) {
	var hold context.Context
	for {
		s.steer(r)
		// A client that has given up must not have its statement run afterwards.
		if waited && s.gaveUp() {
			return nil, nil, false, errEnded
		}
		s.mu.Lock()
		v := s.proxy.feed.view.Load() // under mu, so that a drain never counts a session that is about to begin
		if s.ended {
			s.mu.Unlock()
			return nil, nil, false, errEnded
		}
		if !s.mustHold(r.kind, v) {
			defer s.mu.Unlock()
			if len(s.gaps) > 0 && s.gaps.meets(r) {
				s.interrupt("the session has moved to another server, and needs a prepared statement that could not", "")
				return nil, nil, false, errEnded
			}
			if s.flow.idle() && strings.IndexByte("QPBDECF", r.kind) >= 0 {
				before = s.provide()
			}
			if (r.kind == 'P' || r.kind == 'C') && len(r.statement) > 0 {
				s.reserve.statements++
			}
			s.drift.request(r, s.flow.idle())
			s.held, s.flow.parseFailed = false, s.flow.parseFailed && !r.isUnnamed('P')
			if mark = s.flow.request(r.kind); !s.replication && !s.flow.idle() {
				s.snapshot = nil
			}
			return s.link, before, mark, nil
		}
		s.held, waited = true, true
		s.mu.Unlock()
		if hold == nil {
			var cancel context.CancelFunc
			hold, cancel = context.WithDeadline(s.ctx, cmp.Or(r.heldSince, time.Now()).Add(s.proxy.cfg.Wait))
			defer cancel()
			s.waiting.begin()
			defer s.waiting.end()
		}
		_ = s.link.out.Flush() // the reader of the link notices a failure
		if !s.settle(hold) && !s.await(hold, v, holdPoll) {
			s.mu.Lock()
			s.interrupt("no primary has taken the next request within "+s.proxy.cfg.Wait.String(), "")
			s.mu.Unlock()
		}
	}
}

// mustHold reports whether a message has to wait. The caller holds mu.
func (s *session) mustHold(kind byte, v *view) bool {
	switch {
	// The feed publishes the next view before it ends the link's reign.
	case (s.link.gone() || s.link.epoch < v.epoch) && s.flow.begins(kind):
		return true
	case s.needsProbe(v):
		return true
	case v.admission == admitAll || s.replication || !s.flow.begins(kind):
		return false
	case s.flow.pending > 0: // a pipeline would never leave its session idle
		return true
	case s.flow.inBlock || v.phase == api.PhaseDraining && s.lingers():
		return v.admission == admitNone
	}
	return v.admission != admitSingly
}
