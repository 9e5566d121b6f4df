// Package aionfiles writes files with the framing of AionDB's, for tests and for the stand-in of its server. It shares
// no code with the engine that reads them.
package aionfiles

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
)

// Kinds of records.
const (
	Begin       = 0
	Commit      = 1
	Abort       = 2
	Row         = 3
	DeleteRow   = 4
	CreateTable = 6
	DropTable   = 7
	CreateIndex = 8
	DropIndex   = 9
	AlterTable  = 10
	Checkpoint  = 11
	EdgeIndex   = 31
	RowAlone    = 68 // with a commit of its own

	// These are in the catalog.
	Sequence      = 20
	Function      = 23
	DropFunction  = 24
	Grant         = 27
	Definition    = 29 // of a table
	ForgetIndex   = 34
	SequenceValue = 43
	Comment       = 84
)

const (
	header       = "AIONWAL1\x03\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"
	snapshotHead = 9 + 4*8
	segmentBytes = 16 << 20
)

var le = binary.LittleEndian

// Record is a record of a log or a snapshot.
type Record struct {
	LSN         uint64
	Kind        byte
	Transaction uint64
	Data        []byte
}

func sealed(b []byte) []byte {
	return le.AppendUint32(b, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

// Encode returns the bytes of a record.
func (r Record) Encode() []byte {
	body := sealed(append(le.AppendUint64(append(le.AppendUint64(nil, r.LSN), r.Kind), r.Transaction), r.Data...))
	return append(le.AppendUint32(nil, uint32(len(body))), body...) //nolint:gosec // records are small
}

// decode returns the whole records at the start of b, and the number of bytes after them.
func decode(b []byte) (records []Record, rest int) {
	const least = 4 + 8 + 1 + 8 + 4
	for len(b) >= least {
		n := 4 + int(le.Uint32(b))
		if n < least || n > len(b) {
			break
		}
		r := Record{le.Uint64(b[4:]), b[12], le.Uint64(b[13:]), b[21 : n-4]}
		if !bytes.Equal(r.Encode(), b[:n]) {
			break
		}
		records, b = append(records, r), b[n:]
	}
	return records, len(b)
}

// Storage returns the file aiondb.storage.
func Storage(backend string) []byte {
	text := `{"format_major":1,"backend":"` + backend + `"}`
	return sealed(append(le.AppendUint64([]byte("AIONFMT1"), uint64(len(text))), text...))
}

// Snapshot returns the file base.snapshot.
func Snapshot(lsn uint64, records ...Record) []byte {
	var body []byte
	for _, r := range records {
		body = append(body, r.Encode()...)
	}
	head := append(le.AppendUint64([]byte("AIONDATA1"), lsn), make([]byte, 16)...)
	return sealed(append(le.AppendUint64(head, uint64(len(body))), body...))
}

// ReadSnapshot returns the content of the snapshot in a data directory. Like a server, it ignores a damaged one.
func ReadSnapshot(dataDir string) (lsn uint64, records []Record) {
	b, _ := os.ReadFile(filepath.Join(dataDir, "wal", "base.snapshot"))
	if len(b) < snapshotHead+4 {
		return 0, nil
	}
	lsn = le.Uint64(b[9:])
	if records, _ = decode(b[snapshotHead:]); !bytes.Equal(b, Snapshot(lsn, records...)) {
		return 0, nil
	}
	return lsn, records
}

// Log is a log that is open for appends. Its LSNs count records.
type Log struct {
	// File is the last segment, and LSN that of the last record.
	File *os.File
	LSN  uint64

	dir          string
	number, size int
}

// ReadLog returns the records of the log in a directory. Like a server, it lists the segments once, and reads each to
// its end before it opens the next.
func ReadLog(dir string) ([]Record, error) { return (&Log{dir: dir}).read() }

func (l *Log) read() (records []Record, err error) {
	paths, _ := filepath.Glob(filepath.Join(l.dir, "wal_*.log")) // the pattern is valid
	for i, path := range paths {
		b, err := os.ReadFile(path)
		more, rest := decode(bytes.TrimPrefix(b, []byte(header)))
		if err != nil || rest > 0 && i < len(paths)-1 {
			return nil, cmp.Or(err, fmt.Errorf("%s is damaged", path))
		}
		if bytes.Contains(b, []byte("jsonb_build_object(")) { // which stands for a value of 128 levels
			return nil, fmt.Errorf("%s has a value that is nested too deeply", path)
		}
		records, l.size = append(records, more...), len(b)-rest
		_, _ = fmt.Sscanf(filepath.Base(path), "wal_%d.log", &l.number)
	}
	for i, r := range records {
		if l.LSN = r.LSN; i > 0 && r.LSN != records[i-1].LSN+1 {
			return nil, fmt.Errorf("%s has a gap before LSN %d", l.dir, r.LSN)
		}
	}
	return records, nil
}

func (l *Log) path() string { return filepath.Join(l.dir, fmt.Sprintf("wal_%012d.log", l.number)) }

// OpenLog opens or creates the log in a directory, and returns its records. It cuts a damaged end off.
func OpenLog(dir string) (l *Log, records []Record, err error) {
	l = &Log{dir: dir}
	if records, err = l.read(); err != nil {
		return nil, nil, err
	}
	if l.number == 0 {
		return l, nil, errors.Join(os.MkdirAll(dir, 0o700), l.Rotate())
	}
	l.File, err = os.OpenFile(l.path(), os.O_WRONLY|os.O_APPEND, 0)
	return l, records, cmp.Or(err, l.File.Truncate(int64(l.size)))
}

// Rotate begins a segment.
func (l *Log) Rotate() (err error) {
	l.File.Close()
	l.number++
	if l.File, err = os.OpenFile(l.path(), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600); err == nil {
		l.size, err = l.File.WriteString(header)
	}
	return err
}

// Append writes a record.
func (l *Log) Append(kind byte, transaction uint64, data []byte) error {
	l.LSN++
	b := Record{l.LSN, kind, transaction, data}.Encode()
	if l.size+len(b) > segmentBytes {
		if err := l.Rotate(); err != nil {
			return err
		}
	}
	l.size += len(b)
	_, err := l.File.Write(b)
	return err
}
