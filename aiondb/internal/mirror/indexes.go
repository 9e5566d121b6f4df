package mirror

import (
	"encoding/json"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// forgetDroppedIndexes adds to a transaction of the catalog the indexes that only its rows drop.
//
// DROP CONSTRAINT logs the end of its index in the rows, and not in the catalog. After a recovery, every statement on
// that table would fail for an index without storage.
func (c *collector) forgetDroppedIndexes(t *transaction) {
	describes := slices.ContainsFunc(t.changes, func(p change) bool { return p.Kind() == format.DescribeTable })
	if !describes || t.id >= automatic {
		return
	}
	var dropped []uint64
	for _, rows := range c.ready[format.Rows] {
		for i := 0; rows.id == t.id && i < len(rows.changes); i++ {
			if p := rows.changes[i]; p.Kind() == format.DropIndex {
				dropped = append(dropped, p.Field(0))
			} else if p.Kind() == format.CreateIndex {
				dropped = slices.DeleteFunc(dropped, func(id uint64) bool { return id == p.Field(0) })
			}
		}
	}
	for _, index := range dropped {
		t.forgetIndex(index)
	}
}

// forgetIndex adds the end of an index as early as possible, because a later index may take its name.
func (t *transaction) forgetIndex(index uint64) {
	at := 0
	for i, p := range t.changes {
		var d struct {
			ID uint64 `json:"index_id"`
		}
		if p.Kind() == format.ForgetIndex && p.Field(0) == index {
			return
		}
		if p.Kind() == format.DescribeIndex && json.Unmarshal(p.Text(), &d) == nil && d.ID == index {
			at = i + 1
		}
	}
	t.changes = slices.Insert(t.changes, at, change{Payload: format.NewPayload(format.ForgetIndex, t.id, index)})
}
