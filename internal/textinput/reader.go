package textinput

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
)

// MaxLineBytes bounds a line of NewReader. It is above the longest line of a backup.
const MaxLineBytes = 16 << 20

// NewReader is Unindent for a stream. It keeps one line in memory.
func NewReader(from io.Reader) io.Reader {
	buffered := bufio.NewReaderSize(from, 64<<10)
	front, _ := buffered.Peek(sampleBytes) // the next read meets the error again
	from = buffered
	if e := encodingOf(front); e != nil {
		from = e.NewDecoder().Reader(from)
	}
	lines := bufio.NewScanner(from)
	lines.Buffer(nil, MaxLineBytes)
	searched := 0
	lines.Split(func(data []byte, atEOF bool) (int, []byte, error) {
		end := searched + bytes.IndexAny(data[searched:], "\r\n")
		switch {
		case end >= searched:
			searched = 0
			return end + 1, data[:end], nil
		case atEOF:
			return 0, data, bufio.ErrFinalToken
		}
		searched = len(data)
		return 0, nil, nil
	})
	return &reader{lines: lines}
}

type reader struct {
	lines *bufio.Scanner
	ready bytes.Buffer
}

func (r *reader) Read(p []byte) (int, error) {
	for r.ready.Len() < len(p) && r.lines.Scan() && r.lines.Err() == nil {
		r.ready.Write(appendLine(r.ready.AvailableBuffer(), r.lines.Bytes()))
	}
	switch {
	case r.ready.Len() > 0 || len(p) == 0:
		return r.ready.Read(p)
	case errors.Is(r.lines.Err(), bufio.ErrTooLong):
		return 0, fmt.Errorf("the line is longer than %d bytes", MaxLineBytes)
	}
	return 0, cmp.Or(r.lines.Err(), io.EOF)
}
