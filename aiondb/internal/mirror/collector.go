package mirror

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
	"github.com/aiondb/aiondb-ha/internal/pace"
)

const (
	// suspectLooks is how often a round looks for the sequence of one suspect INSERT, suspectPause apart. Afterwards
	// the value counts as given by the client. maxSuspectLooks limits the looks for all suspects of a round.
	suspectLooks    = 100
	maxSuspectLooks = 1000
	suspectPause    = pace.PollUrgent / 2
)

// collector reads the committed transactions from the logs of a running server.
//
// A commit writes its rows first and its part of the catalog second, and holds the server's commit lock for both.
// When collect returns, c.ready holds both parts of a commit or neither. Two statements commit in steps without that
// lock: a single INSERT with a sequence, and a definition in the extended protocol. They too are collected whole.
type collector struct {
	source
	at           [format.Logs]place
	transactions [format.Logs]*assembler
	sequences    *sequences
	functions    functions
	reach        *reach.Catalog
	doubtful     []string // names of functions of which one overload was dropped
	broken       error    // after it, a record may have been skipped

	ready     [format.Logs][]*transaction
	undecided []uint64       // the ready transactions of rows that may still write to the catalog
	steps     bool           // ready has a change of a definition whose statement may still run
	ahead     []*transaction // of the catalog, whose rows may not have been read yet

	mu    sync.Mutex
	undos []undo
}

// Reach returns the server's definitions as of the last round. It may be called beside other methods.
func (c *collector) Reach() *reach.Catalog { return c.reach }

// undo is the changes of a transaction between two marks.
type undo struct{ transaction, from, to uint64 }

// Undo records that a transaction has rolled back to a savepoint, which a server does not log. The marks are the IDs
// of two other transactions: one began after the savepoint, the other after the rollback, each before the next
// statement. Undo must be called before the transaction commits.
func (c *collector) Undo(transaction, savepointMark, rollbackMark uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.undos = append(c.undos, undo{transaction, savepointMark, rollbackMark})
}

// applyUndos removes the undone changes that have been read. It fails if one of the transaction that commits now is
// left.
func (c *collector) applyUndos(committing uint64) (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	rows := c.transactions[format.Rows]
	c.undos = slices.DeleteFunc(c.undos, func(u undo) bool {
		if u.to > rows.mark {
			if u.transaction == committing {
				err = fmt.Errorf("%w: the server has not logged the start of transaction %d", format.ErrVersion, u.to)
			}
			return false
		}
		if t := rows.open[u.transaction]; t != nil {
			at := func(mark uint64) int {
				i, _ := slices.BinarySearchFunc(t.changes, mark, func(c change, m uint64) int { return cmp.Compare(c.mark, m) })
				return i
			}
			if t.changes = slices.Delete(t.changes, at(u.from), at(u.to)); len(t.changes) == 0 {
				delete(rows.open, u.transaction) // it may end without a record
			}
		}
		return true
	})
	return err
}

// collect adds everything that the server has committed so far to ready.
func (c *collector) collect(s Shipping) error {
	var last suspect
	for looks, same := 0, 0; ; looks++ {
		if err := c.collectOnce(s.AwaitCommits); err != nil {
			return err
		}
		switch found := c.sequences.suspect(c.ready[format.Rows]); {
		case c.steps:
			s.AwaitDefinitions()
		case found == (suspect{}) || looks >= maxSuspectLooks:
			return nil
		case found != last:
			last, same = found, 0
		case same == suspectLooks:
			found.acquit()
		default:
			same++
			time.Sleep(suspectPause)
		}
		if err := s.AwaitCommits(); err != nil { // which also shows that the server has not died half way
			return err
		}
		c.steps = false
	}
}

// noteSteps records whether a transaction is one step of a statement that changes definitions.
func (c *collector) noteSteps(t *transaction) {
	c.steps = c.steps || t.id >= automatic && t.defines()
}

func (c *collector) collectOnce(awaitCommits func() error) error {
	cut, grown, err := c.cut()
	if err != nil || !grown && len(c.ahead)+len(c.undecided) == 0 {
		return err
	}
	if err := c.readUpTo(format.Rows, cut[format.Rows], c.takeRows); err != nil {
		return err
	}
	if err := c.readUpTo(format.Catalog, cut[format.Catalog], c.takeAhead); err != nil {
		return err
	}
	if c.release(len(c.ahead)); len(c.undecided) == 0 {
		return nil
	}
	if err := awaitCommits(); err != nil {
		return err
	}
	now, err := c.end(format.Catalog, c.at[format.Catalog])
	if err == nil {
		err = c.readUpTo(format.Catalog, now, c.takeAhead)
	}
	if err != nil {
		return err
	}
	for i, t := range slices.Backward(c.ahead) {
		if slices.Contains(c.undecided, t.id) {
			c.release(i + 1)
			break
		}
	}
	c.undecided = nil
	return nil
}

// cut returns the ends that both logs had at one moment, unless neither has grown.
func (c *collector) cut() (cut [format.Logs]end, grown bool, err error) {
	err = c.broken
	measure := func(l format.Log) (e end) {
		if at := c.at[l]; err == nil {
			e, err = c.end(l, at)
			grown = grown || e != end{at.number, at.offset}
		}
		return e
	}
	for cut[format.Catalog] = measure(format.Catalog); ; {
		if cut[format.Rows] = measure(format.Rows); err != nil || !grown {
			return cut, grown, err
		}
		before := cut[format.Catalog]
		if cut[format.Catalog] = measure(format.Catalog); cut[format.Catalog] == before {
			return cut, grown, err
		}
	}
}

// readUpTo calls visit for each transaction that a log commits up to an end, and removes the segments before it.
func (c *collector) readUpTo(l format.Log, to end, visit func(*transaction)) error {
	first := c.at[l].number
	c.broken = c.read(l, &c.at[l], to, func(_ byte, r format.Record) error {
		p, err := payloadOf(l, r)
		if err == nil && l == format.Rows && p.Kind() == format.Commit {
			err = c.applyUndos(p.Transaction())
		}
		if err != nil {
			return err
		}
		if t := c.transactions[l].add(p); t != nil {
			visit(t)
		}
		return nil
	})
	if c.broken != nil {
		return c.broken
	}
	if c.at[l].number != first {
		return c.dir.removeBefore(l, c.at[l].number)
	}
	return c.applyUndos(0)
}

func (c *collector) takeRows(t *transaction) {
	c.noteSteps(t)
	if c.ready[format.Rows] = append(c.ready[format.Rows], t); t.id < automatic {
		c.undecided = append(c.undecided, t.id)
	}
}

func (c *collector) takeAhead(t *transaction) { c.ahead = append(c.ahead, t) }

// release makes the first transactions of ahead ready.
func (c *collector) release(n int) {
	for _, t := range c.ahead[:n] {
		c.noteSteps(t)
		c.sequences.apply(t)
		for _, p := range t.changes {
			c.reach.Apply(p.Payload)
		}
		c.doubtful = append(c.doubtful, c.functions.apply(t, true)...)
		if i := slices.Index(c.undecided, t.id); i >= 0 {
			c.undecided = c.undecided[i+1:] // earlier ones have left the lock
		} else if t.id < automatic {
			delete(c.transactions[format.Rows].open, t.id) // it has dropped the tables that it created, and logs no end
		}
	}
	c.ready[format.Catalog], c.ahead = append(c.ready[format.Catalog], c.ahead[:n]...), c.ahead[n:]
}
