package proxy

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/api"
)

const (
	// retryDelay follows a snapshot that has met a lock, a timeout or a cancel request while a drain waits for it.
	retryDelay = 20 * time.Millisecond
	// moveDelay follows a failed move that no client waits for.
	moveDelay = time.Second
	// lingerLimit is how long a session with a held cursor or an advisory lock may have been idle if a drain is to wait
	// for it. After that it probably holds them for good, as for the election of a leader.
	lingerLimit = 10 * time.Second
)

// probe makes a server answer, and changes nothing. In a transaction block, Sync commits nothing.
var probe = encode(nil, &pgproto3.Sync{})

// schedule makes the timer tend the session after a delay. The caller holds mu.
func (s *session) schedule(delay time.Duration) {
	switch {
	case s.ended:
	case s.timer == nil:
		s.timer = time.AfterFunc(delay, s.tend)
	default:
		s.timer.Reset(delay)
	}
}

// rouse schedules the chores that a new view brings.
func (s *session) rouse(v *view) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// A snapshot may have met a migration between DROP VIEW and CREATE VIEW.
	if v.admission == admitOpen && v.phase == api.PhaseDraining && s.snapshot != nil && s.snapshot.failed {
		s.snapshot, s.unread = nil, " again; before, "+s.snapshot.obstacle
	}
	if v.admission == admitOpen && s.needsSnapshot() {
		s.schedule(0)
	} else if v.admission == admitAll && s.needsProbe(v) && !s.link.gone() {
		s.schedule(idleDelay)
	}
}

// hasChore reports whether the session needs a probe, or is idle and needs a snapshot or a move. The caller holds mu.
func (s *session) hasChore(v *view) bool {
	return !s.ended && !s.leaving && (s.needsProbe(v) || s.flow.idle() && (s.needsSnapshot() || s.link.gone()))
}

// needsSnapshot reports whether the state of the session is unread. The caller holds mu.
func (s *session) needsSnapshot() bool {
	return s.snapshot == nil || s.snapshot.blank && !s.link.gone()
}

// needsProbe reports whether the link must answer the proxy before it gets the next request. The caller holds mu.
func (s *session) needsProbe(v *view) bool {
	return (s.link.stuck.Load() || s.link.unproven(v)) && !s.flow.inFlight() && !s.replication
}

// lingers reports whether the session cannot move now, but may be able to soon. A drain treats it like an open
// transaction. The caller holds mu.
func (s *session) lingers() bool {
	return s.snapshot != nil && s.snapshot.passing && time.Since(s.rested) < lingerLimit
}

// tend does the chore of a session that no client waits for. Unless a drain waits for it, it keeps to the budget.
func (s *session) tend() {
	s.mu.Lock()
	v := s.proxy.feed.view.Load()
	if s.tending || !s.hasChore(v) {
		s.mu.Unlock()
		return
	}
	urgent := s.needsSnapshot() && v.admission >= admitOpen
	if !s.needsSnapshot() && !v.takesLogins() || !urgent && !s.proxy.chores.take(time.Now()) {
		s.schedule(idleDelay)
		s.mu.Unlock()
		return
	}
	s.tending = true
	s.mu.Unlock()

	s.gate.Lock()
	s.gate.unasked, s.gate.yields = true, v.phase != api.PhaseDraining // in a drain, the next request needs the snapshot
	ctx, cancel := context.WithTimeout(s.ctx, s.proxy.cfg.Wait)
	s.settle(ctx)
	cancel()
	s.waiting.forget()
	s.gate.Unlock()

	s.mu.Lock()
	defer s.mu.Unlock()
	s.tending = false
	switch v = s.proxy.feed.view.Load(); {
	case !s.hasChore(v):
	case s.link.gone():
		s.schedule(moveDelay)
	case v.admission >= admitOpen:
		s.schedule(retryDelay)
	default:
		s.schedule(idleDelay)
	}
}

// settle does one chore: it moves the session if its link is gone, probes the link, or takes a snapshot. It reports
// whether it has done that. The caller holds the gate.
func (s *session) settle(ctx context.Context) (done bool) {
	s.mu.Lock()
	v := s.proxy.feed.view.Load()
	l, state, chore, gone, probes := s.link, s.snapshot, s.hasChore(v), s.link.gone(), s.needsProbe(v)
	hasUnnamed := len(s.unnamed) > 0 && !s.flow.parseFailed
	s.mu.Unlock()
	if !chore {
		return false
	}
	if gone {
		l.cut()
		<-l.closed // lose has recalled the state, or ended a session that cannot move
		s.mu.Lock()
		state = s.snapshot
		s.mu.Unlock()
		s.move(ctx, l, state)
		return true
	}
	if !s.gate.unasked { // a frozen server must not hold a request beyond its time
		inTime := context.AfterFunc(ctx, l.cut)
		defer func() {
			if !inTime() {
				<-l.closed
			}
		}()
	}
	var err error
	switch {
	case probes:
		return s.prove(l, v) == nil
	case state == nil:
		state, err = s.readState(l, hasUnnamed)
	default:
		state, err = s.readLogin(l)
	}
	s.mu.Lock()
	defer s.mu.Unlock() // before the wait above
	if err == nil {
		s.snapshot, s.unread = state, ""
	} else if hasCode(err, codeLocked) {
		s.unread = ", because a table of one of its prepared statements was locked"
	}
	return err == nil
}

// prove checks that a link has outlived the pauses before a view, and is in no transaction of the proxy.
func (s *session) prove(l *link, v *view) error {
	if err := l.unstick(); err != nil {
		return err
	}
	if _, err := l.ask(probe, 1); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	l.resumed = v.resumed
	return nil
}
