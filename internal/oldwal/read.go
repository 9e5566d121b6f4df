package oldwal

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"unicode/utf8"

	"github.com/aiondb/aiondb-ha/logstore"
)

// The file is the magic, a salt of 8 bytes, and records. Integers are little-endian:
//
//	crc32c of the salt and the rest (4) | length of what follows (4) |
//	epoch (8) | lsn (8) | flushed lsn (8) | kind (1) | length of the key (2) | key | value
const (
	magic          = "AIONWAL1"
	headerBytes    = len(magic) + 8
	minRecordBytes = 4 + 4 + 8 + 8 + 8 + 1 + 2
	maxRecordBytes = minRecordBytes + 1024 + 1<<20
)

// The kinds of records.
const (
	kindBegin  = 1 // the first record of an epoch
	kindPut    = 2
	kindDelete = 3
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

type record struct {
	epoch, lsn uint64
	flushed    uint64 // the last LSN that was on disk when this record was written
	kind       byte
	key, value []byte
}

// decode returns the record at the start of b and its size, which is 0 if there is no intact record with
// an LSN up to maxLSN. seed is the checksum of the salt.
func decode(b []byte, seed uint32, maxLSN uint64) (r record, size int) {
	if len(b) < minRecordBytes {
		return record{}, 0
	}
	le := binary.LittleEndian
	size = 8 + int(le.Uint32(b[4:]))
	r = record{epoch: le.Uint64(b[8:]), lsn: le.Uint64(b[16:]), flushed: le.Uint64(b[24:]), kind: b[32]}
	keyEnd := minRecordBytes + int(le.Uint16(b[33:]))
	// The checksum comes last, because the search after damage calls this for every byte.
	if size < keyEnd || size > min(len(b), maxRecordBytes) || r.lsn > maxLSN || r.flushed >= r.lsn ||
		le.Uint32(b) != crc32.Update(seed, castagnoli, b[4:size]) {
		return record{}, 0
	}
	r.key, r.value = b[minRecordBytes:keyEnd], b[keyEnd:size]
	return r, size
}

func (r record) follows(last record) bool {
	if r.kind == kindBegin {
		return r.lsn == last.lsn+1 && r.epoch > last.epoch
	}
	return r.lsn == last.lsn+1 && r.epoch == last.epoch && last.lsn > 0 &&
		(r.kind == kindPut || r.kind == kindDelete) && utf8.Valid(r.key)
}

// scan calls visit for each record of a file, and returns the last LSN. It ignores a torn tail: bytes that
// no later record shows to have been flushed. Other damage wraps logstore.ErrCorrupt.
func scan(file []byte, visit func(record) error) (uint64, error) {
	if len(file) < headerBytes || !bytes.HasPrefix(file, []byte(magic)) {
		return 0, fmt.Errorf("%w: the header is damaged", logstore.ErrCorrupt)
	}
	seed, maxLSN := crc32.Checksum(file[len(magic):headerBytes], castagnoli), uint64(len(file))
	var last record
	at := headerBytes
	damaged := func() error {
		return fmt.Errorf("%w: record %d at byte %d is damaged", logstore.ErrCorrupt, last.lsn+1, at)
	}
	for {
		r, size := decode(file[at:], seed, maxLSN)
		if size == 0 {
			break
		}
		if !r.follows(last) {
			return 0, damaged()
		}
		if err := visit(r); err != nil {
			return 0, err
		}
		last, at = r, at+size
	}
	if last.lsn == 0 && flushedFirst(file[at:]) {
		return 0, damaged()
	}
	for later := at + 1; later < len(file); later++ {
		if r, size := decode(file[later:], seed, maxLSN); size > 0 && r.flushed > last.lsn {
			return 0, damaged()
		}
	}
	return last.lsn, nil
}

// flushedFirst reports whether a record claims that the first one was flushed. It ignores checksums: a
// damaged salt spoils them all, and the whole log would pass for a torn tail.
func flushedFirst(b []byte) bool {
	le := binary.LittleEndian
	for lsn := uint64(1); len(b) >= minRecordBytes && le.Uint64(b[16:]) == lsn; lsn++ {
		if le.Uint64(b[24:]) > 0 {
			return true
		}
		b = b[min(uint64(len(b)), 8+uint64(le.Uint32(b[4:]))):]
	}
	return false
}
