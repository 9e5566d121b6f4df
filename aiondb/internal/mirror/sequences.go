package mirror

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// sequences follows the catalog as far as it tells which value a sequence gives a column next.
//
// A single INSERT commits its rows before it takes the commit lock for its sequence. A round that ended between the
// two would have a sequence whose next value is taken, and every later INSERT would fail on that key.
type sequences struct {
	byID    map[uint64]*sequence
	tables  map[uint64]tableDescriptor
	serials map[uint64][]serial // a cache, by table
}

type sequence struct {
	ID        uint64                `json:"sequence_id"`
	Name      struct{ Name string } `json:"name"`
	Start     int64                 `json:"start_value"`
	Increment int64                 `json:"increment_by"`
	Owner     *[2]uint64            `json:"owned_by"` // table and column

	value int64
	used  bool
	given map[uint64]int64 // by table: a next value that a client has inserted itself
}

func (q *sequence) next() int64 {
	if q.used {
		return q.value + q.Increment
	}
	return q.value
}

type tableDescriptor struct {
	ID      uint64   `json:"table_id"`
	Key     []uint64 `json:"primary_key"`
	Columns []struct {
		ID      uint64 `json:"column_id"`
		Default string `json:"default_value"`
	} `json:"columns"`
}

// serial is a column that a sequence may fill.
type serial struct {
	position int
	sequence *sequence
}

// suspect is an inserted row with the next value of a sequence. The zero value means none.
type suspect struct {
	table    uint64
	sequence *sequence
	value    int64
}

// acquit records that the client has given the value itself.
func (s suspect) acquit() { s.sequence.given[s.table] = s.value }

func newSequences() *sequences {
	return &sequences{map[uint64]*sequence{}, map[uint64]tableDescriptor{}, map[uint64][]serial{}}
}

// apply takes a transaction of the catalog.
func (s *sequences) apply(t *transaction) {
	for _, p := range t.changes {
		switch p.Kind() { //nolint:exhaustive // others do not concern sequences
		case format.SetSequence:
			if q := s.byID[p.Field(0)]; q != nil {
				q.value, q.used = int64(p.Field(1)), p.Flag() //nolint:gosec // two's complement
			}
			continue
		case format.CreateSequence, format.AlterSequence:
			s.describe(p.Payload)
		case format.DropSequence:
			delete(s.byID, p.Field(0))
		case format.DescribeTable:
			var d tableDescriptor
			if json.Unmarshal(p.Text(), &d) == nil {
				s.tables[d.ID] = d
			}
		case format.ForgetTable:
			delete(s.tables, p.Field(0))
			for id, q := range s.byID {
				if q.Owner != nil && q.Owner[0] == p.Field(0) {
					delete(s.byID, id)
				}
			}
		}
		clear(s.serials)
	}
}

func (s *sequences) describe(p format.Payload) {
	q := &sequence{given: map[uint64]int64{}}
	if json.Unmarshal(p.Text(), q) != nil {
		return
	}
	q.value = q.Start
	if before := s.byID[q.ID]; before != nil && p.Kind() == format.AlterSequence {
		q.value, q.used = before.value, before.used
	}
	s.byID[q.ID] = q
}

// serialsOf returns the columns whose sequence the catalog names. A key without a default may get its values from any
// sequence that belongs to no column.
func (s *sequences) serialsOf(table uint64) []serial {
	serials, known := s.serials[table]
	if known {
		return serials
	}
	d := s.tables[table]
	for position, column := range d.Columns {
		for _, q := range s.byID {
			owned := q.Owner != nil && *q.Owner == [2]uint64{table, column.ID}
			named := strings.Contains(strings.ToLower(column.Default), strings.ToLower(q.Name.Name))
			if owned || named || q.Owner == nil && column.Default == "" && slices.Contains(d.Key, column.ID) {
				serials = append(serials, serial{position, q})
			}
		}
	}
	s.serials[table] = serials
	return serials
}

// suspect returns a row that a single INSERT has committed with the value that its sequence would give next.
func (s *sequences) suspect(rows []*transaction) suspect {
	for _, t := range rows {
		for i := 0; t.id >= automatic && i < len(t.changes); i++ {
			if found := s.suspectIn(t.changes[i].Payload); found != (suspect{}) {
				return found
			}
		}
	}
	return suspect{}
}

func (s *sequences) suspectIn(p format.Payload) suspect {
	if p.Kind() != format.Insert || len(s.serialsOf(p.Table())) == 0 {
		return suspect{}
	}
	values, _ := p.Row().Values() // none if their types are unknown
	for _, column := range s.serialsOf(p.Table()) {
		if column.position >= len(values) {
			continue
		}
		q := column.sequence
		given, acquitted := q.given[p.Table()]
		if n, ok := values[column.position].Integer(); ok && n == q.next() && (!acquitted || given != n) {
			return suspect{p.Table(), q, n}
		}
	}
	return suspect{}
}
