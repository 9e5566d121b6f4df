package mirror

import (
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// compactor writes a catalog log without the values of sequences that later ones replace. Those values make up
// nearly all of a long catalog log, which a server replays at each start.
type compactor struct {
	out          logWriter
	transactions *assembler
	values       map[uint64]format.Payload // not written yet, by sequence
	sequences    *sequences
	functions    functions
	schema       *Schema
}

func newCompactor(d directory) *compactor {
	return &compactor{out: logWriter{dir: d, log: format.Catalog}, transactions: newAssembler(format.Catalog),
		values: map[uint64]format.Payload{}, sequences: newSequences(), functions: functions{}, schema: newSchema()}
}

// read takes the records of a view after a cursor.
func (c *compactor) read(v *view, at *cursor) error {
	return v.read(at, c.transactions.committing(func(t *transaction) error {
		c.out.mode = at.mode
		c.sequences.apply(t)
		c.schema.apply(t)
		c.functions.apply(t, false)
		if !slices.ContainsFunc(t.changes, func(p change) bool { return p.Kind() != format.SetSequence }) {
			for _, p := range t.changes {
				c.values[p.Field(0)] = p.Payload
			}
			return nil
		}
		if err := c.writeValues(); err != nil { // t may drop their sequences
			return err
		}
		return t.encode(c.out.write)
	}))
}

func (c *compactor) writeValues() error {
	for _, id := range slices.Sorted(maps.Keys(c.values)) {
		p := c.values[id]
		p.SetHead(format.SetSequence, 0)
		if err := c.out.write(p, true); err != nil {
			return err
		}
	}
	clear(c.values)
	return nil
}

// seal completes the log; see logWriter.seal.
func (c *compactor) seal() (place, error) {
	if err := c.writeValues(); err != nil {
		return place{}, err
	}
	return c.out.seal()
}
