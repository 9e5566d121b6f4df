package mirror

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// place is a position between two records of a server's log.
type place struct {
	number   uint64
	offset   int64
	checksum [format.ChecksumBytes]byte // of the record before offset
	chain    format.Chain
}

// end is where a log ended at some moment. That may be inside a record.
type end struct {
	number uint64
	size   int64
}

// openSegment is a segment with a known header.
type openSegment struct {
	*os.File
	number    uint64
	mode      byte
	successor string // path of the next segment
}

// source reads the logs that a server writes or has written.
type source struct {
	dir     directory
	opened  [format.Logs]*openSegment
	records format.Scanner
}

// Close closes the files.
func (s *source) Close() {
	for _, seg := range s.opened {
		if seg != nil {
			seg.Close()
		}
	}
	clear(s.opened[:])
}

// open returns a segment, which stays open until another one of the same log is opened.
func (s *source) open(l format.Log, number uint64) (*openSegment, error) {
	old := s.opened[l]
	if old != nil && old.number == number {
		return old, nil
	}
	file, err := os.Open(s.dir.path(l.Segment(number)))
	if err != nil {
		return nil, err
	}
	mode, err := format.ReadHeader(file)
	if err != nil {
		file.Close()
		return nil, fmt.Errorf("read the header of %s: %w", file.Name(), err)
	}
	if old != nil {
		old.Close()
	}
	s.opened[l] = &openSegment{file, number, mode, s.dir.path(l.Segment(number + 1))}
	return s.opened[l], nil
}

// end returns where a log ends now. It fails if the record before from is gone: after a failed append a server
// truncates its log, and goes on.
func (s *source) end(l format.Log, from place) (end, error) {
	seg, err := s.open(l, from.number)
	if err != nil {
		return end{}, err
	}
	var last [format.ChecksumBytes + 1]byte
	n, err := seg.ReadAt(last[:], from.offset-format.ChecksumBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return end{}, err
	}
	if n < format.ChecksumBytes || from.offset > format.HeaderBytes && !bytes.HasPrefix(last[:], from.checksum[:]) {
		return end{}, fmt.Errorf("%s is %w: the server has removed a record that was mirrored", seg.Name(), format.ErrDamaged)
	}
	e := end{from.number, from.offset}
	if n == len(last) {
		if e.size, err = seg.Seek(0, io.SeekEnd); err != nil {
			return end{}, err
		}
	}
	for path := seg.successor; ; path = s.dir.path(l.Segment(e.number + 1)) {
		info, err := os.Stat(path)
		if errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() < format.HeaderBytes {
			return e, nil
		}
		if err != nil {
			return end{}, err
		}
		e = end{e.number + 1, info.Size()}
	}
}

// read calls visit for each whole record from a place up to an end. It advances the place before each call.
func (s *source) read(l format.Log, at *place, to end, visit func(mode byte, r format.Record) error) error {
	for {
		seg, err := s.open(l, at.number)
		if err != nil {
			return err
		}
		size, sealed := to.size, at.number < to.number
		if sealed {
			if size, err = seg.Seek(0, io.SeekEnd); err != nil {
				return err
			}
		}
		if err := s.readSegment(seg, at, size, visit); err != nil || !sealed {
			return err
		}
		if at.offset != size {
			return fmt.Errorf("%s is %w: it ends inside a record", seg.Name(), format.ErrDamaged)
		}
		at.number, at.offset = at.number+1, format.HeaderBytes
	}
}

func (s *source) readSegment(seg *openSegment, at *place, size int64, visit func(byte, format.Record) error) error {
	s.records.Reset(seg, at.offset, size)
	for {
		r, err := s.records.Next()
		if r != nil {
			err = at.chain.Add(r)
		}
		if err != nil {
			return fmt.Errorf("read %s at byte %d: %w", seg.Name(), at.offset, err)
		}
		if r == nil {
			return nil
		}
		at.offset, at.checksum = at.offset+int64(len(r)), r.Checksum()
		if err := visit(seg.mode, r); err != nil {
			return err
		}
	}
}
