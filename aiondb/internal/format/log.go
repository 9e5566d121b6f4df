// Package format reads the files of an AionDB data directory, as far as a mirror has to understand them.
// All integers are little-endian.
//
//	segment:  "AIONWAL1" | version 3 (1) | LSN mode (1) | system ID (8) | timeline (4) | records
//	record:   length of the rest (4) | LSN (8) | [frame] | kind (1) | [transaction (8)] | ... | CRC-32C (4)
//	frame:    0xff | version 3 (1) | compression (1) | previous LSN (8) | database (4) | length (4)
package format

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Names in a data directory.
const (
	Storage  = "aiondb.storage"
	Snapshot = "wal/base.snapshot"
)

// Log is one of the two logs of a server.
type Log uint8

// The logs.
const (
	Rows Log = iota
	Catalog
	// Logs is their number.
	Logs
)

// Dir returns the directory of the log in a data directory.
func (l Log) Dir() string { return [Logs]string{"wal", "catalog_wal"}[l] }

// Segment returns the name of a segment in a data directory.
func (l Log) Segment(number uint64) string { return fmt.Sprintf("%s/wal_%012d.log", l.Dir(), number) }

// Segments returns the numbers of the log's segments in a data directory, ascending.
func (l Log) Segments(dataDir string) ([]uint64, error) {
	entries, err := os.ReadDir(filepath.Join(dataDir, l.Dir()))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var numbers []uint64
	for _, e := range entries {
		digits := strings.TrimSuffix(strings.TrimPrefix(e.Name(), "wal_"), ".log")
		if n, err := strconv.ParseUint(digits, 10, 64); err == nil && filepath.Base(l.Segment(n)) == e.Name() {
			numbers = append(numbers, n)
		}
	}
	return numbers, err
}

// Sizes, in bytes.
const (
	HeaderBytes   = 22
	ChecksumBytes = 4
	// SegmentBytes is the size that only a segment with a single record exceeds.
	SegmentBytes = 16 << 20
	// MaxRecordBytes is the largest record in a segment that a server reads at its start.
	MaxRecordBytes = 64<<20 - HeaderBytes

	lengthBytes    = 4
	payloadOffset  = lengthBytes + 8
	frameBytes     = 19
	databaseOffset = 11 // in a frame
	minRecordBytes = payloadOffset + 1 + ChecksumBytes
)

const (
	logMagic    = "AIONWAL1"
	logVersion  = 3
	frameMarker = 0xff
	modeBytes   = 2 // LSNs count bytes, not records

	firstDatabase = 1 // that of a record without a frame
)

var (
	// ErrVersion is wrapped by errors about files of a server that this package does not know.
	ErrVersion = errors.New("unknown log version")
	// ErrDamaged is wrapped by errors about bytes that a server would not read back.
	ErrDamaged = errors.New("damaged")

	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// ReadHeader checks the header of a segment, and returns its LSN mode.
func ReadHeader(segment io.ReaderAt) (mode byte, err error) {
	var b [HeaderBytes]byte
	n, err := segment.ReadAt(b[:], 0)
	switch version := b[len(logMagic)]; {
	case n > len(logMagic) && string(b[:len(logMagic)]) != logMagic:
		return 0, fmt.Errorf("%w: the file begins with %q, want %q", ErrVersion, b[:len(logMagic)], logMagic)
	case n > len(logMagic) && version != logVersion:
		return 0, fmt.Errorf("%w %d: this version of aiondb-ha needs an AionDB that writes version %d", ErrVersion,
			version, logVersion)
	}
	return b[len(logMagic)+1], err
}

// Header returns the header of a segment. It has no system ID and no timeline, so every server accepts it.
func Header(mode byte) []byte {
	b := make([]byte, HeaderBytes)
	copy(b, append([]byte(logMagic), logVersion, mode))
	return b
}

// Record is a whole record with a right checksum.
type Record []byte

// LSN returns the place of the record in its log.
func (r Record) LSN() uint64 { return binary.LittleEndian.Uint64(r[lengthBytes:]) }

// Checksum returns the last bytes of the record.
func (r Record) Checksum() [ChecksumBytes]byte { return [ChecksumBytes]byte(r[len(r)-ChecksumBytes:]) }

// Payload returns what the record says, in its memory. It is nil for a compressed record, for one of a later
// version, and for one of another database than the first, because Chain.Encode writes no frame.
func (r Record) Payload() Payload {
	p := Payload(r[payloadOffset : len(r)-ChecksumBytes])
	if p[0] == frameMarker {
		if len(p) <= frameBytes || p[1] != logVersion || p[2] != 0 || databaseOf(p) != firstDatabase {
			return nil
		}
		p = p[frameBytes:]
	}
	if len(p) < 1+8 || p.Kind() > lastKind {
		return nil
	}
	return p
}

func databaseOf(frame []byte) uint32 { return binary.LittleEndian.Uint32(frame[databaseOffset:]) }

// Obstacle returns why Payload is nil, as the end of a sentence about the record.
func (r Record) Obstacle() string {
	p := r[payloadOffset : len(r)-ChecksumBytes]
	switch framed := len(p) > frameBytes && p[0] == frameMarker && p[1] == logVersion; {
	case framed && p[2] != 0:
		return "is compressed, and aiondb-ha reads only what a server has written without WAL compression"
	case framed && databaseOf(p) != firstDatabase:
		return fmt.Sprintf("belongs to database %d, and this aiondb-ha keeps only database %d", databaseOf(p), firstDatabase)
	}
	return "is of a later AionDB than this aiondb-ha knows"
}

// Chain checks that records follow each other. A server ends its log at the first one that does not.
type Chain struct{ lsn, size uint64 }

// Add takes the next record. An LSN counts either records or bytes.
func (c *Chain) Add(r Record) error {
	if lsn := r.LSN(); c.size > 0 && lsn != c.lsn+1 && lsn != c.lsn+c.size {
		return fmt.Errorf("%w: LSN %d follows LSN %d", ErrDamaged, lsn, c.lsn)
	}
	c.lsn, c.size = r.LSN(), uint64(len(r))
	return nil
}

// ChainAt returns a Chain whose next record has an LSN.
func ChainAt(lsn uint64) Chain { return Chain{lsn: lsn - 1, size: 1} }

// LSN returns the LSN of the last record.
func (c *Chain) LSN() uint64 { return c.lsn }

// Encode appends the next record of the chain to b. The mode is that of the segment's header.
func (c *Chain) Encode(b []byte, mode byte, p Payload) []byte {
	if mode == modeBytes {
		c.lsn += max(c.size, 1)
	} else {
		c.lsn++
	}
	start := len(b)
	c.size = uint64(payloadOffset + len(p) + ChecksumBytes)
	b = binary.LittleEndian.AppendUint32(b, uint32(c.size-lengthBytes)) //nolint:gosec // at most MaxRecordBytes
	b = append(binary.LittleEndian.AppendUint64(b, c.lsn), p...)
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b[start+lengthBytes:], castagnoli))
}

// Scanner reads records from a part of a file. The zero value needs a Reset.
type Scanner struct {
	in   *bufio.Reader
	left int64
}

// scanBytes is the size of a Scanner's buffer.
const scanBytes = 128 << 10

// Reset makes the Scanner read the bytes of a file from one offset up to another.
func (s *Scanner) Reset(file io.ReaderAt, from, to int64) {
	if s.in == nil {
		s.in = bufio.NewReaderSize(nil, scanBytes)
	}
	s.left = max(to-from, 0)
	s.in.Reset(io.NewSectionReader(file, from, s.left))
}

// Left returns the number of bytes after the last record that Next has returned.
func (s *Scanner) Left() int64 { return s.left }

// Next returns the next record, which is valid until the next call; nil if no whole record is left.
func (s *Scanner) Next() (Record, error) {
	if s.left < lengthBytes {
		return nil, nil
	}
	head, err := s.in.Peek(lengthBytes)
	if err != nil {
		return nil, err
	}
	size := lengthBytes + int64(binary.LittleEndian.Uint32(head))
	var r Record
	switch {
	case size < minRecordBytes || size > MaxRecordBytes:
		return nil, fmt.Errorf("%w: a record of %d bytes, want %d to %d", ErrDamaged, size, minRecordBytes, MaxRecordBytes)
	case size > s.left:
		return nil, nil
	case size > scanBytes:
		r = make(Record, size)
		_, err = io.ReadFull(s.in, r)
	default:
		r, err = s.in.Peek(int(size))
		_, _ = s.in.Discard(len(r)) // cannot fail for buffered bytes
	}
	if err != nil {
		return nil, err
	}
	end := size - ChecksumBytes
	if crc32.Checksum(r[lengthBytes:end], castagnoli) != binary.LittleEndian.Uint32(r[end:]) {
		return nil, fmt.Errorf("%w: a record has a wrong checksum", ErrDamaged)
	}
	s.left -= size
	return r, nil
}
