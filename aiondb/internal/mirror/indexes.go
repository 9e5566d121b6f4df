package mirror

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// settleDroppedIndexes makes both logs agree on the indexes that only the ready rows drop. After a recovery, statements
// on their tables would fail for an index without storage.
//
// DROP CONSTRAINT logs the end of its index in the rows, and only its table in the catalog. A DROP COLUMN that
// fails logs the end of an index that stays, and a procedure that handles the error commits that record.
func (c *collector) settleDroppedIndexes(s Shipping) error {
	dropped := map[uint64]*transaction{}
	for _, t := range c.ready[format.Rows] {
		for _, p := range t.changes {
			if p.Kind() == format.DropIndex {
				dropped[p.Field(0)] = t
			} else if p.Kind() == format.CreateIndex {
				delete(dropped, p.Field(0))
			}
		}
	}
	if len(dropped) == 0 {
		return nil
	}
	described := false
	for _, t := range c.ready[format.Catalog] {
		for _, p := range t.changes {
			if described = described || p.Kind() == format.DescribeTable; p.Kind() == format.ForgetIndex {
				delete(dropped, p.Field(0))
			}
		}
	}
	for _, index := range slices.Sorted(maps.Keys(dropped)) {
		stays, err := indexStays(s, index, dropped[index])
		switch {
		case err != nil:
			return err
		case stays:
			for _, t := range c.ready[format.Rows] {
				t.changes = slices.DeleteFunc(t.changes, func(p change) bool {
					return t.id < automatic && p.Kind() == format.DropIndex && p.Field(0) == index
				})
			}
		case described:
			forgetIndex(c.ready[format.Catalog], index)
		}
	}
	return nil
}

// indexStays reports whether the server has undone the drop of an index. It can do so only inside a transaction.
func indexStays(s Shipping, index uint64, by *transaction) (bool, error) {
	if by.id >= automatic {
		return false, nil
	}
	if err := s.AwaitCommits(); err != nil {
		return false, err
	}
	return s.HasIndex(index)
}

// forgetIndex adds the end of an index. It comes as early as possible, because a later index may take its name.
func forgetIndex(catalog []*transaction, index uint64) {
	in, at := catalog[0], 0
	for _, t := range catalog {
		for i, p := range t.changes {
			var d struct {
				ID uint64 `json:"index_id"`
			}
			if p.Kind() == format.DescribeIndex && json.Unmarshal(p.Text(), &d) == nil && d.ID == index {
				in, at = t, i+1
			}
		}
	}
	end := format.NewPayload(format.ForgetIndex, in.changes[0].Transaction(), index)
	in.changes = slices.Insert(in.changes, at, change{Payload: end})
}
