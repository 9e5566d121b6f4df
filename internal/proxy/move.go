package proxy

import (
	"context"
	"encoding/hex"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

// retryDelay follows a snapshot that has met a lock, a timeout or a cancel request while a drain waits for it.
const retryDelay = 20 * time.Millisecond

const (
	// setSQL restores a setting. $1 and $2 are its name and value in hexadecimal, and $3 is the kind of the item.
	// A custom variable stays defined after a local value has ended.
	setSQL = `select pg_catalog.set_config(n, v, $3::pg_catalog.text operator(pg_catalog.=) 'd') is null from (select
 pg_catalog.convert_from(pg_catalog.decode($1, 'hex'), pg_catalog.getdatabaseencoding()),
 pg_catalog.convert_from(pg_catalog.decode($2, 'hex'), pg_catalog.getdatabaseencoding())) s(n, v)
where $3 operator(pg_catalog.<>) 'c' or (pg_catalog.current_setting(n, true) operator(pg_catalog.=) v) is not true`

	identitySQL = `select pg_catalog.set_config($1, $2, false)
where pg_catalog.current_setting($1) operator(pg_catalog.<>) $2`
)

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

// hasChore reports whether the session is idle, and needs a snapshot or a move. The caller holds mu.
func (s *session) hasChore() bool {
	return !s.ended && s.flow.idle() && (s.snapshot == nil || s.link.gone())
}

// tend does the chore of an idle session. Unless a drain waits for it, it keeps to the budget.
func (s *session) tend() {
	s.mu.Lock()
	if s.tending || !s.hasChore() {
		s.mu.Unlock()
		return
	}
	v := s.proxy.feed.view.Load()
	urgent := s.snapshot == nil && v.admission >= admitOpen
	// An idle session needs no primary yet, so no time limit runs for it.
	if s.snapshot != nil && !v.takesLogins() || !urgent && !s.proxy.chores.take(time.Now()) {
		s.schedule(idleDelay)
		s.mu.Unlock()
		return
	}
	s.tending = true
	s.mu.Unlock()

	s.gate.Lock()
	ctx, cancel := context.WithTimeout(s.ctx, s.proxy.cfg.Wait)
	s.settle(ctx)
	cancel()
	s.waiting.end()
	s.gate.Unlock()

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.tending = false; !s.hasChore() {
		return
	}
	if s.proxy.feed.view.Load().admission >= admitOpen {
		s.schedule(retryDelay)
	} else {
		s.schedule(idleDelay)
	}
}

// settle takes the snapshot of an idle session, or moves it if its link is gone. It reports whether it has done that.
// The caller holds the gate.
func (s *session) settle(ctx context.Context) (done bool) {
	s.mu.Lock()
	l, state, chore, gone := s.link, s.snapshot, s.hasChore(), s.link.gone()
	hasUnnamed := len(s.unnamed) > 0 && !s.flow.parseFailed
	s.mu.Unlock()
	if !chore {
		return false
	}
	if gone {
		l.cut()
		<-l.closed // lose has ended a session that cannot move
		s.move(ctx, l, state)
		return true
	}
	state, err := s.readState(l, hasUnnamed)
	if err != nil {
		if answer := new(sqlError); errors.As(err, &answer) && answer.code == codeLocked {
			s.mu.Lock()
			s.unread = ", because a table of one of its prepared statements was locked"
			s.mu.Unlock()
		}
		return false
	}
	s.reportParameters(l)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.snapshot, s.unread = state, ""
	return true
}

// errTerminated means that the primary has ended a session, and has stayed primary.
var errTerminated = errors.New("the primary has ended it")

// move gives the session a new link with the state of the old one, or ends the session.
func (s *session) move(ctx context.Context, old *link, state *snapshot) {
	for s.ctx.Err() == nil {
		l, err := s.connect(ctx)
		if err == nil {
			if err = s.adopt(ctx, l, old, state); err == nil {
				s.proxy.metrics.moves.Inc()
				return
			}
			l.leave()
			if isTransient(err) && sleep(ctx, retryDelay) {
				continue
			}
		}
		s.mu.Lock()
		s.interrupt(serverGone+", and the session cannot move: "+strings.TrimPrefix(err.Error(), errorPrefix), "")
		s.mu.Unlock()
	}
}

// adopt restores the session on a new link, and makes that the session's link.
func (s *session) adopt(ctx context.Context, l, old *link, state *snapshot) error {
	// pg_terminate_backend looks like a shutdown, and must stay final.
	if l.epoch == old.epoch && !old.expected {
		return errTerminated
	}
	s.workers.Go(func() { s.passAnswers(l) })
	inTime := context.AfterFunc(ctx, l.cut)
	err := s.restore(l, state)
	if !inTime() {
		return errLinkLost
	} else if err != nil {
		return err
	}
	s.reportParameters(l)
	s.mu.Lock()
	defer s.mu.Unlock()
	if l.lost || s.ended {
		return errLinkLost
	}
	s.link = l
	return nil
}

// restore builds the state of a snapshot on a link, and checks the result.
func (s *session) restore(l *link, state *snapshot) error {
	if state.fresh {
		return nil
	}
	if _, err := l.run(state.settingMessages()); err != nil {
		return err
	}
	if messages := state.statementMessages(s.unnamed); messages != nil {
		if _, err := l.run(append(own(nil, limitsSQL), messages...)); err != nil {
			return err
		}
	}
	restored, err := s.readState(l, state.unnamed != "")
	if err != nil {
		return err
	}
	if restored.obstacle != "" {
		return errors.New("on the new primary, " + restored.obstacle)
	}
	if difference := state.difference(restored); difference != "" {
		return errors.New("on the new primary, " + difference)
	}
	return nil
}

// settingMessages returns the messages that restore the settings. The role comes after them, because it may lack the
// right to make them. statement_timeout is last, because it would limit the others.
func (state *snapshot) settingMessages() (messages []byte) {
	var settings, timeout [][]string
	for _, it := range state.items {
		arguments := []string{hex.EncodeToString([]byte(it.name)), hex.EncodeToString([]byte(it.value)), it.kind}
		switch {
		case it.kind != kindSet && it.kind != kindDefined && it.kind != kindCurrent:
		case it.name == "statement_timeout":
			timeout = append(timeout, arguments)
		default:
			settings = append(settings, arguments)
		}
	}
	if settings != nil {
		messages = own(messages, setSQL, settings...)
	}
	messages = own(messages, identitySQL, []string{"session_authorization", state.user}, []string{"role", state.role})
	if timeout != nil {
		messages = own(messages, setSQL, timeout...)
	}
	return messages
}

// statementMessages returns the messages that restore the prepared statements.
func (state *snapshot) statementMessages(unnamed []byte) (messages []byte) {
	for _, it := range state.items {
		switch it.kind {
		case kindPrepare:
			// The text is the client's whole query, which may be "INSERT ...; PREPARE ...". Parse refuses that, so
			// nothing runs a second time.
			messages = own(messages, it.value)
		case kindParse:
			parse := &pgproto3.Parse{Name: it.name, Query: it.value}
			for field := range strings.FieldsSeq(it.types) {
				oid, _ := strconv.ParseUint(field, 10, 32) // a wrong type shows in the comparison
				parse.ParameterOIDs = append(parse.ParameterOIDs, uint32(oid))
			}
			messages = encode(messages, parse)
		}
	}
	if state.unnamed != "" {
		messages = append(messages, unnamed...)
	}
	return messages
}
