package format

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
)

// A snapshot holds the rows that the log has written up to an LSN:
//
//	"AIONDATA1" | LSN (8) | tables (8) | rows (8) | length of the records (8) | records | CRC-32C (4)
//
// A server that starts from it needs the record with that LSN, and replays those after it.
const (
	snapshotMagic  = "AIONDATA1"
	snapshotHeader = len(snapshotMagic) + 4*8
)

// CopySnapshot checks a snapshot and writes it to w with another LSN, or with its own if lsn is 0. It returns
// the LSN of the copy.
//
// The copy has no index of graph edges. A server that loads one does not keep it current, and then gives wrong
// answers. Without it the server reads the edge tables.
func CopySnapshot(w io.Writer, from io.ReaderAt, size int64, lsn uint64) (uint64, error) {
	header, err := checkSnapshot(from, size)
	if err != nil {
		return 0, err
	}
	kept, err := bytesBeforeAdjacency(from, size)
	if err != nil {
		return 0, err
	}
	lsn = cmp.Or(lsn, binary.LittleEndian.Uint64(header[len(snapshotMagic):]))
	binary.LittleEndian.PutUint64(header[len(snapshotMagic):], lsn)
	binary.LittleEndian.PutUint64(header[snapshotHeader-8:], uint64(kept)) //nolint:gosec // a size
	sum := crc32.New(castagnoli)
	content := io.MultiReader(bytes.NewReader(header), io.NewSectionReader(from, int64(snapshotHeader), kept))
	if _, err := io.Copy(io.MultiWriter(w, sum), content); err != nil {
		return 0, err
	}
	return lsn, binary.Write(w, binary.LittleEndian, sum.Sum32())
}

// checkSnapshot returns the header of a snapshot that is whole.
func checkSnapshot(from io.ReaderAt, size int64) ([]byte, error) {
	header, stored := make([]byte, snapshotHeader), make([]byte, ChecksumBytes)
	if size < int64(snapshotHeader+ChecksumBytes) {
		return nil, fmt.Errorf("%w: a snapshot of %d bytes", ErrDamaged, size)
	}
	if _, err := from.ReadAt(header, 0); err != nil {
		return nil, err
	}
	if magic := header[:len(snapshotMagic)]; string(magic) != snapshotMagic {
		return nil, fmt.Errorf("%w: the snapshot begins with %q, want %q", ErrVersion, magic, snapshotMagic)
	}
	sum, all := crc32.New(castagnoli), io.NewSectionReader(from, 0, size)
	if _, err := io.CopyN(sum, all, size-ChecksumBytes); err != nil {
		return nil, err
	}
	if _, err := io.ReadFull(all, stored); err != nil {
		return nil, err
	}
	if sum.Sum32() != binary.LittleEndian.Uint32(stored) {
		return nil, fmt.Errorf("%w: the snapshot has a wrong checksum", ErrDamaged)
	}
	return header, nil
}

// bytesBeforeAdjacency returns the size of the records before the index of graph edges, which comes last.
func bytesBeforeAdjacency(from io.ReaderAt, size int64) (kept int64, err error) {
	index := false
	err = ReadSnapshot(from, size, func(r Record) error {
		switch p := r.Payload(); {
		case p != nil && p.Kind().isAdjacency():
			index = true
		case p == nil || index:
			return fmt.Errorf("%w: record %d of the snapshot is unexpected", ErrVersion, r.LSN())
		default:
			kept += int64(len(r))
		}
		return nil
	})
	return kept, err
}

// SnapshotLSN returns the LSN of the last record of the log that a snapshot covers.
func SnapshotLSN(from io.ReaderAt) (uint64, error) {
	var lsn [8]byte
	_, err := from.ReadAt(lsn[:], int64(len(snapshotMagic)))
	return binary.LittleEndian.Uint64(lsn[:]), err
}

// ReadSnapshot calls visit for each record of a snapshot. The record is valid during that call.
func ReadSnapshot(from io.ReaderAt, size int64, visit func(Record) error) error {
	var records Scanner
	for records.Reset(from, int64(snapshotHeader), size-ChecksumBytes); records.Left() > 0; {
		r, err := records.Next()
		if r == nil {
			return cmp.Or(err, fmt.Errorf("%w: the snapshot ends inside a record", ErrDamaged))
		}
		if err := visit(r); err != nil {
			return err
		}
	}
	return nil
}
