package tail

import (
	"bytes"
	"hash/crc32"
	"io"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
)

// mark is the position and the checksum of an entry.
type mark struct {
	index    uint64
	from, to int64 // its bytes without spaces and newline
	end      int64 // end of its line
	sum      uint32
	path     string // path of its part
}

// markOf returns the mark of the entry in a line.
func markOf(path string, index uint64, line logfile.Line, end int64) mark {
	text := trimTail(line.Text)
	from := line.Offset + line.Skipped + int64(len(line.Text)-len(bytes.TrimLeft(line.Text, UnwrittenOrBlank)))
	m := mark{path: path, index: index, from: from, to: from + int64(len(text)), end: end}
	head, tail := m.ends()
	m.sum = crc32.Update(crc32.Checksum(text[:head], codec.Castagnoli), codec.Castagnoli, text[int64(len(text))-tail:])
	return m
}

// markedBytes is how many bytes at the start and at the end of an entry are
// compared. The start contains its index and term, the end its checksum.
const markedBytes = 512

// ends returns how many bytes at the start and at the end m.sum covers.
func (m mark) ends() (head, tail int64) {
	head = min(m.to-m.from, markedBytes)
	return head, min(m.to-m.from-head, markedBytes)
}

// stands reports whether an entry is still in its place.
func stands(file io.ReaderAt, m mark) bool {
	var buf [2 * markedBytes]byte
	head, tail := m.ends()
	// Ignore the error: bytes that cannot be read do not match.
	n, _ := file.ReadAt(buf[:head], m.from)
	k, _ := file.ReadAt(buf[head:head+tail], m.to-tail)
	return int64(n) == head && int64(k) == tail && crc32.Checksum(buf[:head+tail], codec.Castagnoli) == m.sum
}

// UnwrittenOrBlank are the characters that may surround an entry: white space, and
// zeros where nothing was written.
const UnwrittenOrBlank = " \t\r\n\x00"

func trimTail(text []byte) []byte { return bytes.Trim(text, UnwrittenOrBlank) }
