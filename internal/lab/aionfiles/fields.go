package aionfiles

import (
	"fmt"
	"strconv"
)

// Types of values.
const (
	null    = 0
	integer = 1
	text    = 6
)

// Numbers returns fields of 8 bytes.
func Numbers(numbers ...uint64) (b []byte) {
	for _, n := range numbers {
		b = le.AppendUint64(b, n)
	}
	return b
}

func appendCount(b []byte, n int) []byte { return le.AppendUint32(b, uint32(n)) } //nolint:gosec // small

// Text returns the field of a descriptor or a name in the catalog.
func Text(format string, args ...any) []byte {
	s := fmt.Sprintf(format, args...)
	return append(appendCount(nil, len(s)), s...)
}

// Table returns the fields of CreateTable and AlterTable.
func Table(id uint64, columns ...uint64) []byte {
	b := appendCount(Numbers(id), len(columns))
	for _, column := range columns {
		b = append(le.AppendUint64(b, column), 5, 1) // TEXT, may be NULL
	}
	return append(b, 0, 0) // no keys
}

// ReadTable is the reverse of Table.
func ReadTable(b []byte) (id uint64, columns []uint64) {
	for i := range int(le.Uint32(b[8:])) {
		columns = append(columns, le.Uint64(b[12+10*i:]))
	}
	return le.Uint64(b), columns
}

// Tuple returns the fields of Row. An empty value is NULL, and a number is an INT.
func Tuple(table, tuple uint64, values ...string) []byte {
	b := appendCount(Numbers(table, tuple), len(values))
	for _, v := range values {
		switch n, err := strconv.ParseInt(v, 10, 32); {
		case v == "":
			b = append(b, null)
		case err == nil && strconv.FormatInt(n, 10) == v:
			b = appendCount(append(b, integer), int(n))
		default:
			b = append(append(b, text), Text("%s", v)...)
		}
	}
	return b
}

// ReadTuple is the reverse of Tuple.
func ReadTuple(b []byte) (table uint64, values []string) {
	for table, b = le.Uint64(b), b[20:]; len(b) > 0; {
		switch b[0] {
		case null:
			values, b = append(values, ""), b[1:]
		case integer:
			values, b = append(values, fmt.Sprint(int32(le.Uint32(b[1:])))), b[5:] //nolint:gosec // two's complement
		default:
			end := 5 + int(le.Uint32(b[1:]))
			values, b = append(values, string(b[5:end])), b[end:]
		}
	}
	return table, values
}

// SerialTable returns the records that give the first column of a table a sequence with the same ID.
func SerialTable(id uint64) []Record {
	return []Record{
		{Kind: Definition, Data: Text(`{"table_id":%d,"columns":[{"column_id":1,"default_value":"nextval('s%[1]d')"}]}`, id)},
		{Kind: Sequence, Data: Text(`{"sequence_id":%d,"name":{"name":"s%[1]d"},"start_value":1,"increment_by":1,`+
			`"owned_by":[%[1]d,1]}`, id)},
	}
}

// UsedValue returns the fields of SequenceValue.
func UsedValue(sequence, value uint64) []byte { return append(Numbers(sequence, value), 1) }
