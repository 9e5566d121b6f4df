package proxy

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
)

const (
	// setSQL restores a setting. $1 and $2 are its name and value in hexadecimal, and $3 is the kind of the item.
	// A custom variable stays defined after a local value has ended.
	setSQL = `select pg_catalog.set_config(n, v, $3::pg_catalog.text operator(pg_catalog.=) 'd') is null from (select
 pg_catalog.convert_from(pg_catalog.decode($1, 'hex'), pg_catalog.getdatabaseencoding()),
 pg_catalog.convert_from(pg_catalog.decode($2, 'hex'), pg_catalog.getdatabaseencoding())) s(n, v)
where $3 operator(pg_catalog.<>) 'c' or (pg_catalog.current_setting(n, true) operator(pg_catalog.=) v) is not true`

	// loadSQL loads the library $1 unless the settings with the prefix $2 exist. Without a library of that name, it loads
	// those whose names begin so, such as postgis-3. LOAD needs a superuser, but the validator of C functions loads the
	// library of any function that the user may call, and does not call it.
	loadSQL = `select fmgr_c_validator(f) from (
 select f, rank() over (order by library <> $1) from (
  select substring(probin from '[^/]*$'), min(oid) from pg_proc
  where prolang = (select oid from pg_language where lanname = 'c') and has_function_privilege(oid, 'execute')
  group by probin) s(library, f)
 where starts_with(library, $1) and not exists (select from pg_settings where starts_with(name, $2 || '.'))) s
where rank = 1`
)

// libraryOf has the libraries whose settings do not begin with their name.
var libraryOf = map[string]string{"hnsw": "vector", "ivfflat": "vector"}

// errTerminated means that a server has ended a session, and has served on.
var errTerminated = errors.New("the server has ended it")

// move gives the session a new link with the state of the old one, or ends the session. If no client waits for it, it
// makes one attempt, and leaves the session as it is if a later one may succeed.
func (s *session) move(ctx context.Context, old *link, state *snapshot) {
	for s.ctx.Err() == nil {
		l, err := s.connect(ctx)
		if err == nil {
			if err = s.adopt(ctx, l, old, state); err == nil {
				s.proxy.metrics.moves.Inc()
				return
			}
			l.leave()
		}
		if s.gate.unasked && (isTransient(err) || hasCode(err, codeNotNow) || hasCode(err, codeTooMany)) {
			s.mu.Lock()
			old.expected = old.expected || hasCode(err, codeNotNow) // the whole server is down
			s.mu.Unlock()
			return
		} else if isTransient(err) && sleep(ctx, retryDelay) {
			continue
		}
		s.mu.Lock()
		s.interrupt(serverGone+", and the session cannot move: "+strings.TrimPrefix(err.Error(), errorPrefix), "")
		s.mu.Unlock()
	}
}

// adopt restores the session on a new link, and makes that the session's link.
func (s *session) adopt(ctx context.Context, l, old *link, state *snapshot) error {
	// pg_terminate_backend looks like a shutdown, and must stay final.
	if l.epoch == old.epoch && l.resumed == old.resumed && !old.expected {
		return errTerminated
	}
	if state.fresh && state.updated {
		if err := checkLogin(l, old); err != nil {
			return err
		}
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
	if l.lost || s.ended {
		s.mu.Unlock()
		return errLinkLost
	}
	s.link, s.gaps, l.gate = l, state.gaps(), &s.gate
	s.reserve = reserve{state: state}
	if s.reserve.of = s.version(); state.updated {
		s.snapshot = nil // a planned move reads a complete one
	}
	s.mu.Unlock()
	if !state.hasUnnamed {
		s.unnamed = nil
	}
	if s.proxy.cfg.ProcessID == UpdateProcessID {
		s.updateProcessID(l)
	}
	return nil
}

// restore builds the state of a snapshot on a link, and checks the result.
func (s *session) restore(l *link, state *snapshot) error {
	if state.fresh && state.updated { // checkLogin has compared the rest
		_, err := l.run(state.settingMessages())
		return err
	} else if state.fresh && state.identity == "" {
		return nil
	}
	restored, err := s.rebuild(l, state)
	if err != nil {
		return err
	}
	if restored.obstacle != "" {
		return errors.New("on the new server, " + restored.obstacle)
	}
	if difference := state.difference(restored); difference != "" {
		return errors.New("on the new server, " + difference)
	}
	return nil
}

// rebuild builds the state of a snapshot on a link, and returns the snapshot of the result.
func (s *session) rebuild(l *link, state *snapshot) (*snapshot, error) {
	if state.fresh {
		return s.readLogin(l)
	}
	steps := [][]byte{state.libraryMessages(), state.settingMessages(), state.statementMessages(s.unnamed)}
	for _, messages := range steps {
		if messages == nil {
			continue
		}
		if _, err := l.run(messages); err != nil {
			return nil, err
		}
	}
	return s.readState(l, state.hasUnnamed)
}

// libraryMessages returns the messages that load the libraries. Their settings do not exist without them.
func (state *snapshot) libraryMessages() []byte {
	var runs [][]string
	for _, prefix := range state.libraries {
		runs = append(runs, []string{cmp.Or(libraryOf[prefix], prefix), prefix})
	}
	if runs == nil {
		return nil
	}
	return own(ownAll(limitsSQL, pathSQL), loadSQL, runs...)
}

// settingMessages returns the messages that restore the settings. The role comes after them, because it may lack the
// right to make them. statement_timeout is last, because it would limit the others.
func (state *snapshot) settingMessages() []byte {
	arguments := func(kind, name, value string) []string {
		return []string{hex.EncodeToString([]byte(name)), hex.EncodeToString([]byte(value)), kind}
	}
	var settings, timeout [][]string
	for _, it := range state.items {
		switch {
		case it.kind != kindSet && it.kind != kindDefined && it.kind != kindCurrent:
		case it.name == "statement_timeout":
			timeout = append(timeout, arguments(it.kind, it.name, it.value))
		default:
			settings = append(settings, arguments(it.kind, it.name, it.value))
		}
	}
	if !state.fresh {
		settings = append(settings, arguments(kindCurrent, "session_authorization", state.user),
			arguments(kindCurrent, "role", state.role))
	}
	if settings = append(settings, timeout...); settings == nil {
		return nil
	}
	return own(nil, setSQL, settings...)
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
	if !state.hasUnnamed {
		unnamed = nil
	}
	if messages == nil && unnamed == nil {
		return nil
	}
	// Only the unnamed statement is in the client's encoding.
	return slices.Concat(own(nil, limitsSQL), unnamed, own(nil, verbatimSQL), messages)
}

// gaps returns the statements that a move with this snapshot does not restore completely.
func (state *snapshot) gaps() gaps {
	missing := gaps{}
	if (!state.fresh || state.updated) && !state.hasUnnamed {
		missing[""] = gapWhole
	}
	for _, it := range state.items {
		if it.kind == kindParse && borrowsColumns(it.value) {
			missing[it.name] = gapColumns
		}
	}
	for _, it := range state.items {
		if text := []byte(it.value); it.isStatement() && effectsOf(text).executes && missing.executedBy(text) {
			missing[it.name] = gapWhole
		}
	}
	return missing
}
