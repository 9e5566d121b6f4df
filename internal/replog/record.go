package replog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// MaxChangeBytes limits the change of a record.
	MaxChangeBytes = 7 << 20

	recordHeader   = 4 + 4 + 8 + 8 // size of the fields before the change in an encoded record
	maxRecordBytes = recordHeader + MaxChangeBytes
)

// Record is one entry of the log. The first record of an epoch is its begin
// record and has no change; every other record has one. Nobody changes a
// record that was written to the log.
type Record struct {
	epoch  protocol.Epoch
	lsn    protocol.LSN
	change []byte // in the format of the Machine
}

// Change returns what the record does; it is empty for a begin record.
func (r Record) Change() []byte { return r.change }

func (r Record) isBegin() bool { return len(r.change) == 0 }

func (r Record) size() int { return recordHeader + len(r.change) }

// Position returns the epoch and the LSN of the record.
func (r Record) Position() protocol.Position {
	return protocol.Position{Timeline: r.epoch, LSN: r.lsn}
}

// follows checks that r may come directly after a log that ends at last.
func (r Record) follows(last protocol.Position) error {
	switch {
	case r.lsn != last.LSN+1:
		return fmt.Errorf("lsn %d follows lsn %d", r.lsn, last.LSN)
	case r.epoch < last.Timeline:
		return fmt.Errorf("lsn %d of epoch %d follows epoch %d", r.lsn, r.epoch, last.Timeline)
	case r.isBegin() && r.epoch == last.Timeline:
		return fmt.Errorf("lsn %d is a second begin record of epoch %d", r.lsn, r.epoch)
	case !r.isBegin() && r.epoch > last.Timeline:
		return fmt.Errorf("lsn %d is the first record of epoch %d and not its begin record", r.lsn, r.epoch)
	}
	return nil
}

var (
	errShortRecord = errors.New("record is cut short")
	errBadRecord   = errors.New("not a record")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// appendRecord encodes r for the wire, integers little-endian:
//
//	crc32c of what follows (4) | length of the change (4) | epoch (8) | lsn (8) | change
func appendRecord(dst []byte, r Record) []byte {
	start := len(dst)
	dst = append(dst, 0, 0, 0, 0)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(r.change)))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(r.epoch))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(r.lsn))
	dst = append(dst, r.change...)
	binary.LittleEndian.PutUint32(dst[start:], crc32.Checksum(dst[start+4:], castagnoli))
	return dst
}

// decodeRecord returns the record at the start of b and its size. The error
// wraps errShortRecord if b ends before the record does, and errBadRecord if
// the bytes are not a valid record.
func decodeRecord(b []byte) (Record, int, error) {
	if len(b) < recordHeader {
		return Record{}, 0, errShortRecord
	}
	length := binary.LittleEndian.Uint32(b[4:])
	if length > MaxChangeBytes {
		return Record{}, 0, fmt.Errorf("%w: a change of %d bytes, the limit is %d", errBadRecord, length, MaxChangeBytes)
	}
	n := recordHeader + int(length)
	if len(b) < n {
		return Record{}, 0, errShortRecord
	}
	if binary.LittleEndian.Uint32(b) != crc32.Checksum(b[4:n], castagnoli) {
		return Record{}, 0, fmt.Errorf("%w: checksum does not match", errBadRecord)
	}
	r := Record{
		epoch:  protocol.Epoch(binary.LittleEndian.Uint64(b[8:])),
		lsn:    protocol.LSN(binary.LittleEndian.Uint64(b[16:])),
		change: b[recordHeader:n:n],
	}
	if r.epoch == 0 || r.lsn == 0 {
		return Record{}, 0, fmt.Errorf("%w: epoch %d, lsn %d", errBadRecord, r.epoch, r.lsn)
	}
	return r, n, nil
}
