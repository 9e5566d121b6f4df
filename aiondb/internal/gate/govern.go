package gate

import (
	"bytes"
	"encoding/binary"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
	"github.com/aiondb/aiondb-ha/aiondb/internal/schedule"
)

// statePartial is the SQLSTATE of a statement that has failed, and may have had an effect.
const statePartial = "40003"

var (
	errFragile = &denial{stateUnsupported, "this DO block ends its transaction and inserts several rows in one EXECUTE, " +
		"so AionDB could store a key twice: give each statement its own EXECUTE"}
	errEndsInside = &denial{stateUnsupported, "AionDB could drop the writes of a DO block with both a handler " +
		"and transaction control: run it outside a transaction"}
)

// executeBlock runs a rewritten block in place of the client's.
func (q *requests) executeBlock(s statementRequest, f footprint) (result attempt, err error) {
	sql := f.rewrite.apply(f.body)
	if s.message, s.ends = query(sql), true; s.kind == 'Q' {
		return q.executeHeld(s)
	}
	s.message = encode(&pgproto3.Execute{Portal: ownName})
	result.failure, err = q.exchange(encode(&pgproto3.Parse{Name: ownName, Query: sql}),
		encode(&pgproto3.Bind{DestinationPortal: ownName, PreparedStatement: ownName}))
	if err == nil && result.failure == nil {
		result, err = q.executeHeld(s)
		result.answer = withoutOwnNotices(result.answer)
	}
	if sync := encode(&pgproto3.Sync{}); err == nil {
		_, err = q.exchange(sync, encode(&pgproto3.Close{ObjectType: 'S', Name: ownName}), sync)
	}
	return result, err
}

// withoutOwnNotices leaves out the notices about a rewrite's needless START TRANSACTION or ROLLBACK.
func withoutOwnNotices(messages []byte) (kept []byte) {
	for len(messages) >= headerBytes {
		size := min(len(messages), 1+int(binary.BigEndian.Uint32(messages[1:])))
		if messages[0] != 'N' || !bytes.Contains(messages[:size], []byte(" transaction in progress\x00")) {
			kept = append(kept, messages[:size]...)
		}
		messages = messages[size:]
	}
	return kept
}

// reachedHandler reports whether a wrapped block has met an error that is for its handlers to decide.
func (a attempt) reachedHandler() bool {
	return a.undone || a.has(stateAborted) || a.atCommit && a.has(stateDuplicate) ||
		bytes.Contains(a.failure, []byte(handledMark))
}

// afterHandler runs a block again whose transaction was rolled back, so that its handlers work.
func (q *requests) afterHandler(s statementRequest, f footprint) error {
	if f.nested || f.rewrite == restarting {
		return q.runBlock(s, f, false)
	}
	if err := q.claimBlock(s, f, schedule.Wrapped); err != nil {
		return err
	}
	f.rewrite = restarting
	return q.wrap(s, f)
}

func (q *requests) claimBlock(s statementRequest, f footprint, mode schedule.Mode) error {
	if _, err := q.claim(mode, f.scope); err != nil {
		return err
	}
	if !f.scope.All && !f.contains(q.footprint(s.text, q.scheduler.catalog.Snapshot())) {
		return errRedefined
	}
	return nil
}

// runBlock runs a block that may commit, in a turn that lasts until its end.
func (q *requests) runBlock(s statementRequest, f footprint, inTransaction bool) error {
	run := q.runInSteps
	switch {
	case f.fragile:
		return errFragile
	case inTransaction && f.ends && f.handles:
		return errEndsInside
	case inTransaction: // it may commit all that the transaction has written
		f.extend(reach.AnyTable)
		run = q.runInside
	}
	if err := q.claimBlock(s, f, schedule.Alone); err != nil {
		return err
	}
	if _, err := q.claim(schedule.Write, f.scope); err != nil { // if a transaction stays open
		return err
	}
	if q.defined = q.defined || f.defines; f.mayEnd() {
		q.gate.cfg.Traffic.count(s.request)
	}
	var result attempt
	if err := q.committing(func() (err error) {
		result, err = run(s, f)
		return err
	}); err != nil {
		return err
	}
	return q.conclude(s, result)
}

// runInSteps runs a block as a series of transactions. A rehearsal first looks for an error that no handler takes,
// because the steps before it would stay.
func (q *requests) runInSteps(s statementRequest, f footprint) (result attempt, err error) {
	if f.rewrite = rehearsing; f.nested && !f.mayEnd() {
		if result, err = q.transact(s, f); err != nil || result.failure != nil {
			return result, err
		}
	}
	if f.rewrite = stepping; !f.nested && q.drafts.suspects != nil { // the audit must come before the commit
		f.rewrite = auditing(q.drafts.audits(q.scheduler.catalog.Snapshot()))
	}
	result, err = q.transact(s, f)
	var e pgproto3.ErrorResponse
	if f.nested && f.handles && len(result.failure) > headerBytes && e.Decode(result.failure[headerBytes:]) == nil {
		e.Code, e.Message = statePartial, e.Message+" (SQLSTATE "+e.Code+"); this DO block has run in several "+
			"transactions, so its earlier writes may be committed: check them before you repeat it"
		result.failure = encode(&e)
	}
	return result, err
}

// transact runs a block in a transaction, which it commits unless it is a rehearsal.
func (q *requests) transact(s statementRequest, f footprint) (result attempt, err error) {
	if result.failure, err = q.own(s.kind, "BEGIN"); err == nil && result.failure == nil {
		result, err = q.executeAudited(s, f)
	}
	if err == nil && result.failure == nil && f.rewrite != rehearsing {
		err = q.commit(s.kind, &result)
	}
	if err != nil {
		return result, err
	}
	return result, q.rollBack(s.kind)
}

// runInside runs a block in the client's transaction. If the block ends that one, the gate commits the next.
func (q *requests) runInside(s statementRequest, f footprint) (result attempt, err error) {
	if result.failure, err = q.own(s.kind, TransactionQuery); err != nil || result.failure != nil {
		return result, err
	}
	before := q.executing.value
	if result, err = q.executeAudited(s, f); err != nil || result.failure != nil {
		return result, err
	}
	failure, err := q.own(s.kind, TransactionQuery)
	if failure != nil { // a handled error has failed the transaction
		return attempt{failure: failure}, err
	}
	if err == nil && q.executing.value != before {
		err = q.commit(s.kind, &result)
	}
	return result, err
}
