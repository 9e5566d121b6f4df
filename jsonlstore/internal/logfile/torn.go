package logfile

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// explained reports whether an interrupted write explains an invalid line: the line
// is incomplete, or one of its sectors was never written.
func (s *Scanner) explained(line Line, text []byte) (bool, error) {
	if !line.Terminated && !line.TooLong && stopsShort(bytes.TrimLeft(text, " ")) {
		return true, nil
	}
	if !line.TooLong && line.Skipped == 0 {
		return hasBlankSector(bytes.NewReader(text), -line.Offset, line.Offset, line.Offset+int64(len(text)))
	}
	return hasBlankSector(s.R, 0, line.Offset, line.End)
}

// stopsShort reports whether text is the start of a JSON object, which more text
// could complete.
func stopsShort(text []byte) bool {
	if len(text) == 0 || text[0] != '{' {
		return false
	}
	var object json.RawMessage
	err := json.NewDecoder(bytes.NewReader(text)).Decode(&object)
	return errors.Is(err, io.ErrUnexpectedEOF)
}

// hasBlankSector reports whether the part of any sector in [from, to) was never
// written. Offset o of the file is at o+shift in r.
func hasBlankSector(r io.ReaderAt, shift, from, to int64) (bool, error) {
	in := bufio.NewReaderSize(io.NewSectionReader(r, from+shift, to-from), int(min(to-from, fileutil.ReadChunk)))
	var buf [vfs.SectorSize]byte
	for from < to {
		next := min(to, (from/vfs.SectorSize+1)*vfs.SectorSize)
		part := buf[:next-from]
		if _, err := io.ReadFull(in, part); err != nil {
			return false, err
		}
		if len(TrimUnwritten(part)) == 0 {
			return true, nil
		}
		from = next
	}
	return false, nil
}

// TrimUnwritten removes the bytes at the end that were never written: zeros if the
// file was extended, or preallocated spaces.
func TrimUnwritten(text []byte) []byte { return bytes.TrimRight(text, "\x00 ") }
