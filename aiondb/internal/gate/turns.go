package gate

import (
	"cmp"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
	"github.com/aiondb/aiondb-ha/aiondb/internal/schedule"
)

// denial is an error that the gate gives to a statement which has had no effect. The session goes on.
type denial struct{ state, reason string }

func (d *denial) Error() string { return d.reason }

func (d *denial) message() []byte { return encode(report("ERROR", d.state, d.reason)) }

var (
	errNoTurn = &denial{stateConflict, "aiondb-ha could not run this write safely beside a long statement or an open " +
		"transaction of another session, so it has had no effect: try again"}
	errCanceled = &denial{stateCanceled, "canceling statement due to user request"}
	errUndone   = &denial{stateRolledBack, "AionDB has rolled this statement back because of an error inside it: " +
		"see the server's log"}

	// errOutOfStep ends a session in which the gate cannot tell what the server would run.
	errOutOfStep = errors.New("a client has sent a statement in the middle of COPY, or a rollback has failed")
)

// turns is what a session remembers for the scheduler.
type turns struct {
	prepared, bound texts
	batch           uint64 // grows with each Sync and Query
	lastBind        []byte // the Bind of the Execute that may follow; empty if there is none
	unbound         bool   // the gate's commit has closed the portal of lastBind
	skips           bool   // the gate drops the client's messages up to the next Sync, as the server does after an error
	unread          []byte // a message that was read too early

	began   *reach.Snapshot // the catalog at the start of the transaction, which goes on seeing it
	defined bool            // the transaction may have changed definitions
	drafts  drafts
}

// statementRequest is a Query or an Execute of the client.
type statementRequest struct {
	*request
	message []byte
	text    *text
}

// footprint classifies a text for this session.
func (q *requests) footprint(t *text, catalog *reach.Snapshot) footprint {
	under := func(catalog *reach.Snapshot) footprint {
		f := t.footprint(catalog)
		if f.role != executes {
			return f
		}
		inner := q.lookUp(&q.prepared, f.name).footprint(catalog)
		if inner.role == executes {
			return unclassified
		} else if inner.role != ordinary {
			return inner
		}
		return inner.with(f)
	}
	f := under(catalog)
	if q.began != nil && q.began != catalog && f.role == ordinary {
		f = f.with(under(q.began))
	}
	return f
}

// submit sends a statement when that is safe. It returns a read at once.
func (q *requests) submit(s statementRequest) error {
	for {
		unsettled := q.scheduler.defining.Load() > 0
		catalog := q.scheduler.catalog.Snapshot()
		f := q.footprint(s.text, catalog)
		// Its table may have a new key or trigger, or it may call a function that the catalog lacks.
		if f.scope.Empty() && (unsettled && f.changes || q.drafts.cypher && q.defined && f.role == ordinary) {
			f.scope.All = true
		}
		if f.role != begins {
			q.serializable = q.serializable || f.serializable
		}
		if f.role == undoes && s.tag == "" {
			q.drafts = drafts{}
		}
		if f.role == prepares {
			q.bind(&q.prepared, f.name, &text{sql: f.body}, s.request)
		}
		if !q.concerns(f) {
			if f.role == begins {
				q.began = cmp.Or(q.began, catalog)
			}
			q.send(s.request, s.message)
			return nil
		}
		if err := q.steer(s, f, catalog); !errors.Is(err, errRedefined) {
			return err
		}
	}
}

// errRedefined means that definitions have changed while a statement waited, so that it must be classified again.
var errRedefined = errors.New("the catalog has changed")

// concerns reports whether the scheduler must hear of a statement.
func (q *requests) concerns(f footprint) bool {
	switch f.role { //nolint:exhaustive // the scope decides for the others
	case commits, detaches:
		return q.claims.Load()
	case resolves:
		return true
	case begins:
		f.locks = f.locks || q.serializable
	}
	return !f.scope.Empty() || f.locks || f.serializable || f.mayEnd()
}

// steer runs a statement that concerns the scheduler. Until it returns, the server's answers do not wait for the
// client or the quorum, so neither can lengthen a turn.
func (q *requests) steer(s statementRequest, f footprint, catalog *reach.Snapshot) error {
	a := &q.answers
	a.owe(1)
	s.message = slices.Clone(s.message) // the client's next messages may be read meanwhile
	inTransaction, skipping, err := q.catchUp()
	if err != nil {
		return err
	}
	if skipping {
		q.send(s.request, s.message)
		q.repay()
		return nil
	}
	if a.steer(true); !inTransaction {
		q.leave()
	}
	if f.role == begins {
		q.began, inTransaction = cmp.Or(q.began, catalog), true
	}
	outcome := q.takeTurn(s, f, catalog, inTransaction)
	if d, denied := errors.AsType[*denial](outcome); denied {
		outcome = q.deny(s, f, d)
	}
	if outcome != nil && !errors.Is(outcome, errRedefined) {
		return outcome // the session ends, and keeps its claims until the server has ended it too
	}
	if a.steer(false) {
		q.leave()
	}
	q.repay()
	return outcome
}

// repay ends what answers.owe has begun.
func (q *requests) repay() {
	q.answers.owe(-1)
	q.gate.rest(q.session, q.answers.resting)
}

func (q *requests) leave() {
	q.scheduler.leave(q.session)
	q.began, q.defined = nil, false
}

// catchUp waits until the server has answered all requests, and the client has taken most of those answers.
func (q *requests) catchUp() (inTransaction, skipping bool, err error) {
	a, unsure, copying := &q.answers, false, false
	err = q.await(func() bool {
		inTransaction, skipping, unsure = a.begun, a.skipping, a.unsure
		copying = len(a.open) == 1 && a.open[0].takesData()
		return copying || len(a.open) == 0 && len(a.backlog) < answerBytes
	})
	switch {
	case err == nil && copying:
		err = errOutOfStep
	case err == nil && unsure && !skipping:
		inTransaction, err = q.sync()
	}
	return inTransaction, skipping, err
}

// sync asks the server whether a transaction is open. AionDB commits nothing at a Sync.
func (q *requests) sync() (inTransaction bool, err error) {
	r := &request{kind: 'S', hidden: true}
	q.send(r, encode(&pgproto3.Sync{}))
	err = q.await(func() bool {
		inTransaction = q.answers.begun
		return r.done
	})
	return inTransaction, err
}

// takeTurn waits for the turn that a statement needs, and runs it.
func (q *requests) takeTurn(s statementRequest, f footprint, catalog *reach.Snapshot, inTransaction bool) error {
	if err := q.reviewAgain(s, f); err != nil {
		return err
	}
	if inTransaction && (f.locks || f.serializable || q.serializable) {
		q.scheduler.lock(q.session)
	}
	if f.mayEnd() {
		return q.runBlock(s, f, inTransaction)
	} else if f.handles && !inTransaction && (f.changes || f.raises) {
		f.rewrite = probing
	}
	mode := q.modeFor(&f, inTransaction)
	if mode == schedule.Refused {
		if f.role == detaches {
			q.scheduler.detach(q.session, f.name)
		}
		q.send(s.request, s.message)
		return nil
	}
	if mode == schedule.Direct && f.insertion != nil && !f.scope.Sequences {
		f.scope.Keys = f.insertion.keys(q.arguments(s))
	}
	granted, err := q.claim(mode, f.scope)
	if err != nil {
		return err
	}
	if mode != schedule.Commit && !f.scope.All && q.scheduler.catalog.Snapshot() != catalog {
		if now := q.footprint(s.text, q.scheduler.catalog.Snapshot()); !f.covers(now) || f.scope.Keys != nil {
			return errRedefined
		}
	}
	switch q.defined = q.defined || f.defines; granted { //nolint:exhaustive // the others commit by themselves
	case schedule.Write:
		return q.sendAudited(s, f)
	case schedule.Wrapped:
		q.gate.cfg.Traffic.count(s.request)
		return q.wrap(s, f)
	case schedule.Direct, schedule.Append:
		q.answers.endTurnWith(s.request)
	}
	err = q.committing(func() error { return q.execute(s.request, s.message) })
	if err == nil && f.role == resolves && !s.failed {
		q.scheduler.resolve(f.name)
	}
	return err
}

// claim waits for a turn, and ends the session if the client leaves meanwhile.
func (q *requests) claim(mode schedule.Mode, scope schedule.Scope) (schedule.Mode, error) {
	return q.scheduler.claim(q.session, mode, scope, func() {
		_ = q.client.SetReadDeadline(time.Now().Add(time.Millisecond)) // Peek fails too
		if _, err := q.in.Peek(requestBytes); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			q.cancel(err)
		}
		_ = q.client.SetReadDeadline(time.Time{})
	})
}

// modeFor returns the mode that a statement asks for; Refused if it needs no turn.
func (q *requests) modeFor(f *footprint, inTransaction bool) schedule.Mode {
	switch {
	case f.role == resolves:
		f.extend(reach.Definitions)
		return schedule.Commit
	case f.role == commits && q.scheduler.written(q.session):
		return schedule.Commit
	case f.scope.Empty():
		return schedule.Refused
	case inTransaction:
		return schedule.Write
	case q.serializable: // its commit can fail after the fast path has stored the row
		return schedule.Wrapped
	}
	return f.mode
}

// committing runs something that commits, and then ends the turn. After a definition the turn lasts until the catalog
// has it.
func (q *requests) committing(commit func() error) error {
	q.scheduler.commits.Add(1)
	defer q.scheduler.commits.Add(1)
	if q.defined {
		q.redefines = true
		q.scheduler.defining.Add(1)
	}
	if err := commit(); err != nil {
		return err
	}
	if q.defined {
		if err := q.gate.cfg.Confirm(); err != nil {
			return err
		}
		q.redefines = false
		q.scheduler.defining.Add(-1)
	}
	if q.answers.outside() {
		q.scheduler.leave(q.session)
	} else {
		q.scheduler.endTurn(q.session)
	}
	return nil
}

// execute sends a statement, and waits for its end.
func (q *requests) execute(r *request, message []byte) error {
	q.send(r, message)
	return q.complete(r)
}

// complete waits for the end of a statement. Meanwhile it passes on the client's data for COPY.
func (q *requests) complete(r *request) error {
	for done := false; ; {
		if err := q.await(func() bool {
			done = r.done
			return done || r.takesData()
		}); err != nil || done {
			return err
		}
		message, err := q.read()
		if err != nil {
			return err
		}
		switch message[0] {
		case 'd', 'c', 'f':
			err = q.passData(message)
		case 'H', 'S': // the protocol ignores them during COPY
			if q.answers.ended(r) {
				q.unread = append(q.unread, message...)
			}
		default:
			err = errOutOfStep
		}
		if err != nil {
			return err
		}
	}
}

// deny gives the client an error in place of a statement. The server gets a text that fails, so that the transaction
// fails too. A commit that is denied rolls back.
func (q *requests) deny(s statementRequest, f footprint, d *denial) error {
	if f.role == commits {
		if err := q.rollBack(s.kind); err != nil {
			return err
		}
	}
	s.effects, s.denial = effects{}, d
	if s.kind == 'Q' {
		q.send(s.request, query(refusedSQL))
	} else {
		q.send(s.request, encode(&pgproto3.Parse{Name: ownName, Query: refusedSQL}))
	}
	return nil
}
