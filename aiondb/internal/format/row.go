package format

import (
	"encoding/binary"
	"fmt"
)

// Row is the values of a row:
//
//	row:    number of values (4) | values
//	value:  type (1) | bytes, whose number follows from the type
type Row []byte

// Value is one value of a row, with its type.
type Value []byte

// Types of values, and of columns, that need more than a fixed number of bytes.
const (
	valueInt, valueBigInt           = 1, 2
	valueText, valueBlob, valueJSON = 6, 8, 16
	valueVector, valueArray         = 12, 15
	valueBigNumeric                 = 25

	columnVector, columnArray, columnTypedVector = 11, 14, 30
	lastPlainColumn                              = 22
)

// fixedBytes has the size of a value after its type, by type.
var fixedBytes = map[byte]int{0: 0, valueInt: 4, valueBigInt: 8, 3: 4, 4: 8, 5: 20, 7: 1, 9: 13, 10: 6, 11: 16, 13: 16,
	14: 17, 17: 7, 18: 11, 19: 6, 20: 8, 21: 8, 22: 6, 23: 6, 24: 8}

var errFields = fmt.Errorf("%w: a row or a table has a form that this version of aiondb-ha does not know", ErrVersion)

// fields reads bytes from the front. After an error it returns zeros.
type fields struct {
	rest []byte
	err  error
}

func (f *fields) take(n int) []byte {
	if f.err != nil || n > len(f.rest) {
		f.err, f.rest = errFields, nil
		return make([]byte, 8)
	}
	b := f.rest[:n]
	f.rest = f.rest[n:]
	return b
}

func (f *fields) count() int { return int(binary.LittleEndian.Uint32(f.take(4))) }

// skipValue skips one value, with all that arrays nest in it.
func (f *fields) skipValue() {
	for left := 1; left > 0 && f.err == nil; left-- {
		switch kind := f.take(1)[0]; kind {
		case valueText, valueBlob, valueJSON:
			f.take(f.count())
		case valueBigNumeric:
			f.take(f.count() + 4)
		case valueVector:
			f.take(4 * f.count())
		case valueArray:
			left += f.count()
		default:
			size, known := fixedBytes[kind]
			if f.take(size); !known {
				f.err = errFields
			}
		}
	}
}

// Row returns the row of an Insert or an Update, in the memory of p.
func (p Payload) Row() Row {
	at := fieldsOffset + 16
	if p.Kind() == Update {
		at += 8
	}
	return Row(p[min(at, len(p)):])
}

// Values returns the values of a row, in its memory.
func (r Row) Values() (values []Value, err error) {
	f := fields{rest: r}
	for n := f.count(); n > 0 && f.err == nil; n-- {
		start := f.rest
		f.skipValue()
		values = append(values, start[:len(start)-len(f.rest)])
	}
	if f.err != nil || len(f.rest) > 0 {
		return nil, errFields
	}
	return values, nil
}

// Select returns a row with the values at some positions. A position that r does not have gives NULL.
func (r Row) Select(positions []int) (Row, error) {
	values, err := r.Values()
	selected := binary.LittleEndian.AppendUint32(make(Row, 0, len(r)), uint32(len(positions))) //nolint:gosec // columns
	for _, i := range positions {
		if i >= 0 && i < len(values) {
			selected = append(selected, values[i]...)
		} else {
			selected = append(selected, 0)
		}
	}
	return selected, err
}

// Integer returns the number of an INT or a BIGINT.
func (v Value) Integer() (n int64, ok bool) {
	switch v[0] {
	case valueInt:
		return int64(int32(binary.LittleEndian.Uint32(v[1:]))), true //nolint:gosec // two's complement
	case valueBigInt:
		return int64(binary.LittleEndian.Uint64(v[1:])), true //nolint:gosec // two's complement
	}
	return 0, false
}

// Columns returns the IDs of the columns of a CreateTable or an AlterTable:
//
//	columns:  their number (4) | for each: ID (8) | type | nullable (1)
func (p Payload) Columns() (ids []uint64, err error) {
	f := fields{rest: p[fieldsOffset:]}
	f.take(8)
	for n := f.count(); n > 0 && f.err == nil; n-- {
		ids = append(ids, binary.LittleEndian.Uint64(f.take(8)))
		kind := f.take(1)[0]
		for kind == columnArray {
			kind = f.take(1)[0]
		}
		switch {
		case kind == columnVector:
			f.take(4)
		case kind == columnTypedVector:
			f.take(5)
		case kind > lastPlainColumn:
			f.err = errFields
		}
		f.take(1)
	}
	return ids, f.err
}
