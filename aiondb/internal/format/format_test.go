package format

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/aionfiles"
)

var (
	row  = aionfiles.Record{LSN: 1, Kind: aionfiles.Row, Transaction: 7, Data: []byte("row")}
	edge = aionfiles.Record{LSN: 2, Kind: aionfiles.EdgeIndex}
)

func copyOf(snapshot []byte, lsn uint64) ([]byte, error) {
	var out bytes.Buffer
	_, err := CopySnapshot(&out, bytes.NewReader(snapshot), int64(len(snapshot)), lsn)
	return out.Bytes(), err
}

func TestCopySnapshot(t *testing.T) {
	whole := aionfiles.Snapshot(9, row, edge)
	if got, err := copyOf(whole, 8); err != nil || !bytes.Equal(got, aionfiles.Snapshot(8, row)) {
		t.Errorf("%q, %v", got, err)
	}
	if _, err := copyOf(aionfiles.Snapshot(9, edge, row), 0); !errors.Is(err, ErrVersion) {
		t.Errorf("a row after the index: %v", err)
	}
	for i := range whole {
		whole[i] ^= 1
		if _, err := copyOf(whole, 0); err == nil {
			t.Errorf("a flipped bit in byte %d goes unnoticed", i)
		}
		whole[i] ^= 1
	}
}

func TestStorageOfAnotherBackend(t *testing.T) {
	if err := checkStorage(aionfiles.Storage("lsm")); err == nil || !strings.Contains(err.Error(), "lsm") {
		t.Error(err)
	}
}

func FuzzFiles(f *testing.F) {
	for _, seed := range [][]byte{row.Encode(), aionfiles.Snapshot(9, row, edge), aionfiles.Storage("durable"), Header(2),
		[]byte("0123456789ab\xff\x03\x00previous-db-size\x01-commit-csum")} {
		f.Add(seed)
	}
	var s Scanner
	f.Fuzz(func(t *testing.T, b []byte) {
		checkStorage(b)
		ReadHeader(bytes.NewReader(b))
		bytesBeforeAdjacency(bytes.NewReader(b), int64(len(b)))
		if len(b) >= minRecordBytes {
			if p := Record(b).Payload(); p != nil {
				p.Table()
				p.Text()
				p.Columns()
			}
			Record(b).Obstacle()
		}
		if once, err := copyOf(b, 0); err == nil {
			if twice, err := copyOf(once, 0); err != nil || !bytes.Equal(once, twice) {
				t.Fatalf("the copy of a copy differs: %v", err)
			}
		}
		s.Reset(bytes.NewReader(b), 0, int64(len(b)))
		for r, _ := s.Next(); r != nil; r, _ = s.Next() {
			if !bytes.HasSuffix(b[:len(b)-int(s.Left())], r) {
				t.Fatalf("%x is not in the file", r)
			}
		}
	})
}

func TestEncodedRecordsFormAChain(t *testing.T) {
	for _, mode := range []byte{1, modeBytes} {
		writer, reader := ChainAt(9), Chain{}
		p := NewPayload(DropTable, 7, 3)
		first := Record(writer.Encode(nil, mode, p))
		want := aionfiles.Record{LSN: 9, Kind: aionfiles.DropTable, Transaction: 7, Data: aionfiles.Numbers(3)}.Encode()
		second := Record(writer.Encode(nil, mode, p))
		step := map[byte]uint64{1: 1, modeBytes: uint64(len(first))}[mode]
		if err := errors.Join(reader.Add(first), reader.Add(second)); err != nil || !bytes.Equal(first, want) ||
			second.LSN() != 9+step {
			t.Errorf("mode %d: %x, then LSN %d: %v", mode, first, second.LSN(), err)
		}
	}
}

// A row with all its values selected is the same row.
func FuzzRow(f *testing.F) {
	f.Add(aionfiles.Tuple(1, 1, "7", "", "text")[16:])
	f.Add([]byte("\x02\x00\x00\x00\x0f\x02\x00\x00\x00\x07\x01\x00\x0c\x01\x00\x00\x00real"))
	f.Fuzz(func(t *testing.T, b []byte) {
		values, err := Row(b).Values()
		var all []int
		for i, v := range values {
			v.Integer()
			all = append(all, i)
		}
		if again, _ := Row(b).Select(all); err == nil && !bytes.Equal(again, b) {
			t.Fatalf("%x became %x", b, again)
		}
	})
}
