package mirror

import (
	"context"
	"maps"
	"math"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/catalog"
	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/durable"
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
	present      *catalog.Catalog // nil after a record of unknown effect
}

func newCompactor(d directory) *compactor {
	return &compactor{out: logWriter{dir: d, log: format.Catalog}, transactions: newAssembler(format.Catalog),
		values: map[uint64]format.Payload{}, sequences: newSequences(), functions: functions{}, schema: newSchema(),
		present: catalog.New()}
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
		c.addRevocations(t)
		return t.encode(c.out.write)
	}))
}

// addRevocations adds those that the server has made in a transaction, and not logged.
func (c *compactor) addRevocations(t *transaction) {
	var all []change
	add := func(p format.Payload) {
		if all = append(all, change{Payload: p}); c.present != nil && c.present.Apply(p) != nil {
			c.present = nil
		}
	}
	for _, next := range t.changes {
		if c.present != nil {
			for _, p := range c.present.Unlogged(next.Payload) {
				add(p)
			}
		}
		add(next.Payload)
	}
	t.changes = all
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

// ShortenCatalog leaves only the present objects in the catalog log of the result of WritePlain. After an error that
// wraps catalog.ErrUnknown the directory is unchanged. After any other it is of no use.
func ShortenCatalog(ctx context.Context, plain string) error {
	present, out := catalog.New(), logWriter{dir: directory(plain), log: format.Catalog}
	take := newAssembler(format.Catalog).committing(func(t *transaction) error {
		for _, c := range t.changes {
			if err := present.Apply(c.Payload); err != nil {
				return err
			}
		}
		return context.Cause(ctx)
	})
	err := readLone(out.dir, out.log, 1, func(mode byte, _ format.Record, p format.Payload) error {
		out.mode = mode
		return take(p)
	})
	if err != nil || out.mode == 0 {
		return err
	}
	if err := out.dir.removeBefore(out.log, math.MaxUint64); err != nil {
		return err
	}
	for _, p := range present.Records() {
		if err := out.write(p, true); err != nil {
			return err
		}
	}
	if _, err := out.seal(); err != nil {
		return err
	}
	for n := range out.number {
		if err := durable.Sync(out.dir.path(out.log.Segment(n + 1))); err != nil {
			return err
		}
	}
	return durable.Sync(out.dir.path(out.log.Dir()))
}
