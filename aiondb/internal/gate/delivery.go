package gate

import (
	"io"
	"sync"
	"time"
)

// passAnswers passes on no byte that was not confirmed after it arrived. Without a confirmation the connection
// just closes, because the outcome is unknown.
func (s *session) passAnswers() {
	var receiver sync.WaitGroup
	defer receiver.Wait()
	defer s.cancel(nil)
	receiver.Go(s.receive)
	a, whole := &s.answers, true // the client has only whole messages
	for next := (delivery{}); ; {
		<-a.arrived
		if next = a.take(next.bytes); next.fault != nil {
			if s.cancel(next.fault); whole {
				_ = s.refuse(stateRolledBack, next.fault.Error())
			}
			return
		}
		if len(next.bytes) > 0 {
			if whole = next.whole; !s.deliver(next.bytes) || next.adrift {
				return
			}
		}
		if next.last {
			s.farewell()
			return
		}
	}
}

func (s *session) deliver(b []byte) bool {
	if s.gate.cfg.Confirm() != nil {
		return false
	}
	s.answers.confirmed()
	s.gate.rest(s, s.answers.resting)
	if _, err := s.client.Write(b); err != nil {
		return false
	}
	s.answers.passed()
	return true
}

// receive reads the server's answers. It runs beside their delivery, so that a turn ends with the server's answer.
func (s *session) receive() {
	a := &s.answers
	for buf := make([]byte, answerBytes); ; {
		n, err := s.server.Read(buf)
		if err == nil {
			s.gate.answered.Add(1)
		}
		a.mu.Lock()
		if a.closed = err != nil; !a.closed {
			a.backlog, a.fault = a.filter(a.backlog, buf[:n])
		}
		if a.fault == nil && !a.steered && len(a.open) == 0 && a.status == 'I' {
			s.scheduler.leave(s)
		}
		if a.announce(); a.turn != nil && a.turn.done { // the next writer need not wait for this session's goroutine
			a.turn = nil
			s.scheduler.leave(s)
		}
		ends, full := a.closed || a.fault != nil, !a.hasRoom()
		if a.mu.Unlock(); ends {
			return
		} else if full {
			_ = a.await(s.ctx, a.hasRoom) // after the end of the session, the next read fails
		}
	}
}

// hangUp closes the connection to the server. A session keeps its claims until the server has closed its side, because
// the server finishes the statement that it runs. After the end of the gate, that wait ends with the server at the
// latest.
func (s *session) hangUp(gateEnded <-chan struct{}) {
	half, ok := s.server.(interface{ CloseWrite() error })
	if !s.claims.Load() {
		s.server.Close()
		return
	}
	drained, confirmed := make(chan struct{}), make(chan struct{})
	defer close(confirmed)
	go func() {
		if ok && half.CloseWrite() == nil && s.server.SetReadDeadline(time.Time{}) == nil {
			_, _ = io.Copy(io.Discard, s.server) // an error is an end too
		}
		s.server.Close()
		close(drained)
		if <-confirmed; s.redefines {
			s.scheduler.defining.Add(-1)
		}
		s.scheduler.leave(s)
	}()
	select {
	case <-drained:
		if s.redefines {
			_ = s.gate.cfg.Confirm() // after an error, the next epoch begins with a round
		}
	case <-gateEnded:
	}
}

// delivery is the next bytes for a client.
type delivery struct {
	bytes  []byte
	whole  bool // they end with a message
	adrift bool
	last   bool // the server sends no more
	fault  error
}

// take returns the backlog, and continues it in a spare buffer.
func (a *answers) take(spare []byte) delivery {
	a.mu.Lock()
	defer a.mu.Unlock()
	if cap(spare) > 4*answerBytes {
		spare = nil
	}
	next := delivery{spare[:0], a.seen == 0, a.adrift, a.closed, a.fault}
	if len(a.backlog) > 0 && !a.defining() {
		next.bytes, a.backlog = a.backlog, next.bytes
		a.passing, a.confirming = true, true
		a.finish(0)
	}
	return next
}

// announce wakes passAnswers. The caller holds mu.
func (a *answers) announce() {
	if len(a.backlog) > 0 || a.closed || a.fault != nil {
		select {
		case a.arrived <- struct{}{}:
		default:
		}
	}
}

// hasRoom reports whether more of the server's answers may be read. The server limits the size of the one answer
// that a steered session reads whole. The caller holds mu.
func (a *answers) hasRoom() bool { return len(a.backlog) < answerBytes || a.steered || a.defining() }

// defining reports whether the server executes a request of requests.define. Its answers are passed on together. The
// caller holds mu.
func (a *answers) defining() bool {
	return len(a.open) > 0 && a.open[0].kind == 'E' && a.open[0].defines && !a.open[0].held
}

// delivered reports whether the client has the answers to all requests. The caller holds mu.
func (a *answers) delivered() bool { return len(a.open)+len(a.backlog) == 0 && !a.passing }

// confirmed records that the result of take may go to the client.
func (a *answers) confirmed() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.confirming = false
}

// passed records that the result of take has reached the client.
func (a *answers) passed() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.passing = false
	a.finish(0)
}

// resting reports whether the session is idle, and all its answers are confirmed.
func (a *answers) resting() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.quiet() && len(a.backlog) == 0 && !a.confirming
}

// owe counts the statements that the client waits for, although the server may have no request.
func (a *answers) owe(delta int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.owed += delta
}

// endTurnWith names a request that has not been sent yet, and leaves no transaction open.
func (a *answers) endTurnWith(r *request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.turn = r
}

// steer sets whether requests.steer runs, and reports whether the server has no request and no transaction.
func (a *answers) steer(on bool) (outside bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.steered = on
	a.finish(0)
	return len(a.open) == 0 && a.status == 'I'
}
