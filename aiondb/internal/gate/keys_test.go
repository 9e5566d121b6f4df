package gate

import (
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
)

// keyedCatalog has the table w with the key (n, s, u), and the table hosts with a key of the type inet.
func keyedCatalog() *reach.Snapshot {
	c := sampleCatalog()
	define(c, format.DescribeTable, `{"table_id":20,"name":"w","primary_key":[1,2,3],"columns":[`+
		`{"column_id":1,"name":"n","data_type":"BigInt"},{"column_id":2,"name":"s","data_type":"Text"},`+
		`{"column_id":3,"name":"u","data_type":"Uuid"}]}`)
	define(c, format.DescribeTable, `{"table_id":21,"name":"hosts","primary_key":[1],"columns":[`+
		`{"column_id":1,"name":"a","data_type":"Text","raw_type_name":"inet"}]}`)
	define(c, format.DescribeIndex, `{"index_id":2,"table_id":11,"unique":true,"key_columns":[{"column_id":1},`+
		`{"column_id":1}]}`) // a second key of t
	return c.Snapshot()
}

func argument(value string, format int16, oid uint32) arguments {
	return arguments{pgproto3.Bind{Parameters: [][]byte{[]byte(value)}, ParameterFormatCodes: []int16{format}},
		[]uint32{oid}}
}

func TestKeysOfAnInsert(t *testing.T) {
	const unknown = -1
	keys := func(sql string, with arguments) []uint64 {
		return classify("INSERT INTO "+sql, keyedCatalog()).insertion.keys(with)
	}
	first := keys("w VALUES (1, 'a', 'ab-cd')", arguments{})
	for _, c := range []struct {
		shared int
		sql    string
		with   arguments
	}{
		{0, "w VALUES (1, 'b', '01'), (2, 'a', '02')", arguments{}},
		{1, "w VALUES (1, 'a', 'ABCD')", arguments{}},
		{1, "w (u, s, n) VALUES ('abcd', $$a $$, ' +01')", arguments{}},
		{1, "w VALUES ($1, 'a', 'abcd')", argument("\x00\x01", 1, 21)},
		{1, "w VALUES ($1, 'a', 'abcd')", argument("1", 0, 0)},
		{1, "w VALUES (1, 'a', $1)", argument("\xab\xcd", 1, 0)},
		{unknown, "w VALUES ($1, 'a', '01')", argument("16777217", 0, 700)},
		{unknown, "w VALUES ($1, $1, '01')", argument("12", 1, 0)},
		{unknown, "w VALUES ($1, 'a', '01')", arguments{}},
		{unknown, "w VALUES (1.2, 'a', '01')", arguments{}},
		{unknown, "w (n, s) VALUES (2, 'a')", arguments{}},
		{unknown, "w VALUES (2, 'a', '01') RETURNING k", arguments{}},
		{unknown, "w VALUES (2, 'a', '01'); SELECT 1", arguments{}},
		{unknown, "t VALUES (2)", arguments{}},
		{unknown, "hosts VALUES ('::1')", arguments{}},
	} {
		got, shared := keys(c.sql, c.with), unknown
		if got != nil {
			shared = len(slices.DeleteFunc(got, func(key uint64) bool { return !slices.Contains(first, key) }))
		}
		if shared != c.shared {
			t.Errorf("%+v: %d", c, shared)
		}
	}
}

// A row never differs from itself.
func FuzzKeys(f *testing.F) {
	f.Add("(n, s, u)", "1, 'a', '01'", "", int16(0))
	f.Add("", "$1, 'a', '01'", "\x01", int16(1))
	catalog := keyedCatalog()
	f.Fuzz(func(t *testing.T, names, row, value string, format int16) {
		in, with := classify("INSERT INTO w "+names+" VALUES ("+row+")", catalog).insertion, argument(value, format, 0)
		if len(in.keys(with)) > 0 {
			if in.rows = append(in.rows, in.rows[0]); in.keys(with) != nil {
				t.Fatal(in.rows)
			}
		}
	})
}
