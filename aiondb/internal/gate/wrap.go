package gate

import (
	"bytes"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/aiondb/internal/schedule"
)

const (
	// ownName names the gate's prepared statement and portal. A Query would destroy the client's unnamed ones.
	ownName = "aiondb-ha"
	// maxAttempts and retryWindow limit the attempts at a wrapped statement that meets conflicts. The server repeats a
	// statement as often, but only outside a transaction.
	maxAttempts = 9
	retryWindow = 2 * time.Second
	// rollbackAttempts allows for cancel requests that hit the gate's ROLLBACK.
	rollbackAttempts = 5
)

func encode(message pgproto3.Message) []byte {
	b, _ := message.Encode(nil) // fails only for a gigabyte
	return b
}

// attempt is the result of a statement in a transaction of the gate.
type attempt struct {
	answer    []byte // what the client has not got yet, without errors
	failure   []byte // the ErrorResponse; nil after a commit
	undone    bool   // the statement has succeeded, although its transaction has failed
	atCommit  bool   // the statement has succeeded
	seen      bool   // the client has taken part, so the statement cannot be repeated
	overtaken bool   // another session has committed meanwhile
}

func (a attempt) has(state string) bool {
	return bytes.Contains(a.failure, []byte("\x00C"+state+"\x00"))
}

// wrap runs a statement in a transaction of its own. The client gets the answer after the commit, and sees no
// transaction. The session has the turn schedule.Wrapped.
func (q *requests) wrap(s statementRequest, f footprint) error {
	began, catalog := time.Now(), q.scheduler.catalog.Snapshot()
	for n := 1; ; n++ {
		result, err := q.attempt(s, f, n > 1)
		if err == nil && result.failure != nil {
			err = q.rollBack(s.kind)
		}
		if err != nil {
			return err
		}
		q.scheduler.leave(q.session)
		if f.handles && result.reachedHandler() {
			return q.afterHandler(s, f)
		}
		if n == maxAttempts || time.Since(began) > retryWindow || !q.repeatable(s, f, result) {
			return q.conclude(s, result)
		}
		if _, err := q.claim(schedule.Wrapped, f.scope); err != nil {
			return err
		}
		if now := q.scheduler.catalog.Snapshot(); now != catalog && !f.covers(q.footprint(s.text, now)) {
			q.scheduler.leave(q.session)
			return q.conclude(s, result)
		}
	}
}

// repeatable reports whether another attempt may succeed. A transaction sees the sequences as of its start, so after
// another commit it can take a number that is in use.
func (q *requests) repeatable(s statementRequest, f footprint, result attempt) bool {
	raced := result.has(stateDuplicate) && result.overtaken && f.scope.Sequences
	return !result.seen && (result.has(stateConflict) || raced) && q.canResend(s)
}

func (q *requests) canResend(s statementRequest) bool {
	return s.kind == 'Q' || len(q.lastBind) > 0 && portalOf(q.lastBind) == portalOf(s.message)
}

// portalOf returns the portal of a Bind or an Execute.
func portalOf(message []byte) string {
	name, _ := cut(message[headerBytes:])
	return name
}

func (q *requests) attempt(s statementRequest, f footprint, again bool) (result attempt, err error) {
	commits := q.scheduler.commits.Load()
	if result.failure, err = q.own(s.kind, "BEGIN"); err != nil || result.failure != nil {
		return result, err
	}
	if q.serializable {
		q.scheduler.lock(q.session)
	}
	if again && s.kind == 'E' { // the rollback has closed the portal
		if result.failure, err = q.exchange(q.lastBind); err != nil || result.failure != nil {
			return result, err
		}
	}
	result, err = q.executeAudited(s, f)
	result.overtaken = q.scheduler.commits.Load() != commits
	if f.rewrite == restarting && result.overtaken && f.changes && f.scope.Sequences {
		// The handler may have taken an error that is due to the transaction; see repeatable.
		return attempt{failure: errUndone.message(), undone: true}, err
	}
	if err != nil || result.failure != nil {
		return result, err
	}
	if _, err = q.claim(schedule.Commit, schedule.Scope{}); err == nil {
		result.overtaken = q.scheduler.commits.Load() != commits
		err = q.committing(func() error { return q.commit(s.kind, &result) })
	}
	if d, denied := errors.AsType[*denial](err); denied {
		return attempt{failure: d.message(), seen: result.seen}, nil
	}
	return result, err
}

// commit ends the transaction of a statement that has succeeded.
func (q *requests) commit(kind byte, result *attempt) (err error) {
	if result.failure, err = q.own(kind, "COMMIT"); err == nil && result.failure == nil && q.executing.rolledBack {
		result.failure, result.undone = errUndone.message(), true
	}
	if result.atCommit = true; result.failure != nil {
		result.answer = nil
	}
	return err
}

// executeHeld runs the client's statement, and keeps its answer. A commit would close the portal, so a client that
// fetches its rows in batches gets them before the commit, as from PostgreSQL.
func (q *requests) executeHeld(s statementRequest) (result attempt, err error) {
	for message := s.message; ; {
		r := &request{kind: s.kind, effects: s.effects, shift: s.shift, held: true}
		if err := q.execute(r, message); err != nil {
			return result, err
		}
		result = attempt{answer: r.answer, failure: r.failure, seen: result.seen || r.copying}
		if r.failed && r.failure == nil {
			result.failure = []byte{} // the client has the error of its COPY
		}
		if !r.suspended {
			return result, nil
		}
		if err := q.emit(r.answer); err != nil {
			return result, err
		}
		for message, err = q.read(); err == nil && message[0] == 'H'; {
			message, err = q.read()
		}
		if result = (attempt{seen: true}); err != nil {
			return result, err
		}
		if message[0] != 'E' || portalOf(message) != portalOf(s.message) {
			q.unread = slices.Clone(message)
			return result, nil
		}
	}
}

// conclude gives the client the answer to a wrapped statement.
func (q *requests) conclude(s statementRequest, result attempt) error {
	s.done, s.failed = true, result.failure != nil // the server has never seen this request itself
	status := q.answers.lastStatus()
	q.unbound = s.kind == 'E' && q.canResend(s) && status == 'I'
	answer := slices.Concat(result.answer, result.failure)
	if q.skips = s.kind == 'E' && s.failed; s.kind == 'Q' && (s.failed || !s.continued) {
		answer = append(answer, encode(&pgproto3.ReadyForQuery{TxStatus: status})...)
	}
	return q.emit(answer)
}

// describeClosed describes the portal of a wrapped statement, which the client takes for open.
func (q *requests) describeClosed(r *request, message []byte, portal string) error {
	if failure, err := q.exchange(q.lastBind); err != nil || failure != nil {
		return errors.Join(err, q.emit(failure))
	}
	q.send(r, message)
	_, err := q.exchange(encode(&pgproto3.Close{ObjectType: 'P', Name: portal}))
	return err
}

// emit adds whole messages to those that go to the client.
func (q *requests) emit(messages []byte) error {
	a := &q.answers
	return q.await(func() bool {
		if a.seen == 0 {
			a.backlog = append(a.backlog, messages...)
			a.announce()
		}
		return a.seen == 0
	})
}

// own runs a statement of the gate in the protocol of the client's request, and returns its ErrorResponse or nil.
func (q *requests) own(kind byte, sql string) (failure []byte, err error) {
	if kind == 'Q' {
		failure, err = q.exchange(query(sql))
	} else {
		drop := encode(&pgproto3.Close{ObjectType: 'S', Name: ownName})
		failure, err = q.exchange(encode(&pgproto3.Parse{Name: ownName, Query: sql}),
			encode(&pgproto3.Bind{DestinationPortal: ownName, PreparedStatement: ownName}),
			encode(&pgproto3.Execute{Portal: ownName}), encode(&pgproto3.Sync{}), drop, encode(&pgproto3.Sync{}))
	}
	return failure, err
}

// exchange sends messages whose answers the client does not get, and returns their first ErrorResponse or nil. That of
// a Close does not count: it may follow a commit.
func (q *requests) exchange(messages ...[]byte) (failure []byte, err error) {
	sent := make([]*request, len(messages))
	for i, message := range messages {
		sent[i] = &request{kind: message[0], hidden: true, effects: effects{ends: true}}
		q.send(sent[i], message)
	}
	if err := q.await(func() bool { return sent[len(sent)-1].done }); err != nil {
		return nil, err
	}
	for _, r := range sent {
		if r.failure != nil && r.kind != 'C' {
			return r.failure, nil
		}
	}
	return nil, nil
}

// rollBack ends the server's transaction, if one is open.
func (q *requests) rollBack(kind byte) error {
	if kind == 'E' { // the server may be skipping messages
		if _, err := q.sync(); err != nil {
			return err
		}
	}
	for range rollbackAttempts {
		if q.answers.outside() {
			return nil
		}
		if _, err := q.own(kind, "ROLLBACK"); err != nil {
			return err
		}
	}
	return errOutOfStep
}
