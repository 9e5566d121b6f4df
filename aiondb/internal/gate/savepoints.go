package gate

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
)

// errUntracked ends a session whose rollbacks the cluster might miss. The server rolls its transaction back.
var errUntracked = errors.New("aiondb-ha cannot follow the savepoints of this transaction, so it is rolled back")

// TransactionQuery returns the ID of the transaction in which it runs.
const TransactionQuery = "SELECT pg_catalog.txid_current()"

// savepoint is a savepoint of the session. One that has ended with its transaction does no harm: the server rejects its
// name until a later one hides it.
type savepoint struct {
	name   string
	mark   uint64
	drafts drafts
}

// settle waits for the last statement about a savepoint, and records its effect. AionDB does not log a rollback to a
// savepoint, so the gate tells the cluster which changes are undone. No later statement has been sent yet.
func (q *requests) settle() (err error) {
	r := q.unsettled
	if q.unsettled = nil; r == nil {
		return nil
	}
	if err := q.await(func() bool { return r.done }); err != nil || r.failed {
		return err
	}
	i := len(q.savepoints) - 1
	for i >= 0 && q.savepoints[i].name != r.savepoint {
		i--
	}
	switch {
	case r.lastTag != r.tag || r.tag != tagSavepoint && i < 0:
		err = fmt.Errorf("the savepoint %q is unknown", r.savepoint)
	case r.tag == tagSavepoint:
		var mark uint64
		mark, err = q.gate.cfg.Mark()
		q.savepoints = append(q.savepoints, savepoint{r.savepoint, mark, q.drafts.clone()})
	case r.tag == tagRelease:
		q.savepoints = q.savepoints[:i]
	default:
		q.savepoints, q.drafts = q.savepoints[:i+1], q.savepoints[i].drafts.clone()
		err = q.undo(q.savepoints[i])
	}
	if err != nil && q.ctx.Err() == nil {
		return fmt.Errorf("%w: %w", errUntracked, err)
	}
	return err
}

// undo reports a rollback to a savepoint.
func (q *requests) undo(to savepoint) error {
	r := &request{kind: 'Q', hidden: true}
	q.send(r, query(TransactionQuery))
	if err := q.flush(); err != nil {
		return err
	}
	mark, err := q.gate.cfg.Mark()
	if err == nil {
		err = q.await(func() bool { return r.done })
	}
	if err != nil {
		return err
	}
	transaction, err := strconv.ParseUint(r.value, 10, 64)
	if err != nil || r.failed || transaction >= to.mark {
		return errors.New("the server does not tell the ID of the transaction")
	}
	q.gate.cfg.Undo(transaction, to.mark, mark)
	return nil
}

// guardCommit makes sure that a commit after an error rolls back, as in PostgreSQL. After some errors, such as one in
// the middle of ADD COLUMN, AionDB returns to a savepoint of its own, and would commit the rest.
func (q *requests) guardCommit(next effects) error {
	if !next.commits {
		return nil
	}
	a, erred := &q.answers, false
	err := q.await(func() bool {
		erred = a.erred && !a.skipping
		return !slices.ContainsFunc(a.open, (*request).executes)
	})
	if err != nil || !erred {
		return err
	}
	r := &request{kind: 'Q', hidden: true}
	q.send(r, query(`ROLLBACK TO "aiondb-ha: the transaction has failed"`))
	return q.await(func() bool {
		a.erred = false
		return r.done
	})
}
