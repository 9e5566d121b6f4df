package mirror

import (
	"encoding/json"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// forgetDroppedIndexes adds to the ready catalog the indexes that only the ready rows drop.
//
// DROP CONSTRAINT logs the end of its index in the rows, and not in the catalog. After a recovery, every statement on
// that table would fail for an index without storage.
func (c *collector) forgetDroppedIndexes() {
	if !slices.ContainsFunc(c.ready[format.Catalog], func(t *transaction) bool {
		return slices.ContainsFunc(t.changes, func(p change) bool { return p.Kind() == format.DescribeTable })
	}) {
		return
	}
	var dropped []uint64
	for _, t := range c.ready[format.Rows] {
		for _, p := range t.changes {
			if p.Kind() == format.DropIndex {
				dropped = append(dropped, p.Field(0))
			} else if p.Kind() == format.CreateIndex {
				dropped = slices.DeleteFunc(dropped, func(id uint64) bool { return id == p.Field(0) })
			}
		}
	}
	for _, index := range dropped {
		forgetIndex(c.ready[format.Catalog], index)
	}
}

// forgetIndex adds the end of an index unless it is there. It comes as early as possible, because a later index may
// take its name.
func forgetIndex(catalog []*transaction, index uint64) {
	in, at := catalog[0], 0
	for _, t := range catalog {
		for i, p := range t.changes {
			var d struct {
				ID uint64 `json:"index_id"`
			}
			if p.Kind() == format.ForgetIndex && p.Field(0) == index {
				return
			}
			if p.Kind() == format.DescribeIndex && json.Unmarshal(p.Text(), &d) == nil && d.ID == index {
				in, at = t, i+1
			}
		}
	}
	end := format.NewPayload(format.ForgetIndex, in.changes[0].Transaction(), index)
	in.changes = slices.Insert(in.changes, at, change{Payload: end})
}
