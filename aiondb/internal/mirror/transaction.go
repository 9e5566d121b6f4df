package mirror

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// automatic is the first of the transaction IDs that each log assigns by itself.
const automatic = 1 << 48

// transaction is the changes that one commit makes in one log.
type transaction struct {
	id      uint64
	alone   bool // its changes need no commit record
	changes []change
}

// change is a record of a transaction.
type change struct {
	format.Payload
	mark uint64 // assembler.mark when it was read
}

// defines reports whether t changes more than rows and the values of sequences.
func (t *transaction) defines() bool {
	return slices.ContainsFunc(t.changes, func(c change) bool {
		kind := c.Kind()
		return kind != format.Insert && kind != format.Update && kind != format.Delete && kind != format.SetSequence
	})
}

// encode calls write for each record that makes a recovery apply t. The first one makes the recovery forget an
// unfinished transaction with the same ID.
func (t *transaction) encode(write func(p format.Payload, last bool) error) error {
	switch {
	case len(t.changes) == 0:
		return nil
	case t.alone:
		return t.encodeChanges(write)
	}
	if err := t.encodeOpen(write); err != nil {
		return err
	}
	return write(format.NewPayload(format.Commit, t.id, 0), true)
}

// encodeOpen is encode without the commit.
func (t *transaction) encodeOpen(write func(p format.Payload, last bool) error) error {
	if err := write(append(format.NewPayload(format.Begin, t.id), 0), false); err != nil {
		return err
	}
	return t.encodeChanges(write)
}

func (t *transaction) encodeChanges(write func(p format.Payload, last bool) error) (err error) {
	for i := 0; i < len(t.changes) && err == nil; i++ {
		err = write(t.changes[i].Payload, t.alone)
	}
	return err
}

// assembler collects the records of a log into transactions, as a recovery does.
type assembler struct {
	log  format.Log
	open map[uint64]*transaction
	// mark is the highest ID of a client's transaction that has begun. A server assigns them in ascending order.
	mark uint64
}

func newAssembler(l format.Log) *assembler {
	return &assembler{log: l, open: map[uint64]*transaction{}}
}

// payloadOf returns the payload of a record, or an error if it is unknown.
func payloadOf(l format.Log, r format.Record) (format.Payload, error) {
	if p := r.Payload(); p != nil {
		return p, nil
	}
	return nil, fmt.Errorf("%w: the record with LSN %d in %s %s", format.ErrVersion, r.LSN(), l.Dir(), r.Obstacle())
}

// add takes the next record, and returns the transaction that it commits, if any. It copies what it keeps.
func (a *assembler) add(p format.Payload) (committed *transaction) {
	switch kind, id := p.Kind(), p.Transaction(); {
	case kind == format.Checkpoint:
		clear(a.open)
	case kind == format.Begin && id < automatic:
		a.mark = max(a.mark, id)
		delete(a.open, id)
	case kind == format.Begin, kind == format.Abort:
		delete(a.open, id)
	case kind == format.Commit:
		committed = a.open[id]
		delete(a.open, id)
	case kind.IsPage():
	case p.Alone(a.log):
		committed = &transaction{id: automatic, alone: true, changes: []change{{Payload: bytes.Clone(p)}}}
	default:
		t := a.open[id]
		if t == nil {
			t = &transaction{id: id}
			a.open[id] = t
		}
		t.changes = append(t.changes, change{bytes.Clone(p), a.mark})
	}
	return committed
}

// committing returns a function for records that calls visit for each transaction that they commit.
func (a *assembler) committing(visit func(*transaction) error) func(format.Payload) error {
	return func(p format.Payload) error {
		if t := a.add(p); t != nil {
			return visit(t)
		}
		return nil
	}
}
