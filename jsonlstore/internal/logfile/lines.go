package logfile

import (
	"bytes"
	"io"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
)

// Line is a line of a file with its position.
type Line struct {
	Text       []byte // without the newline; valid until the next call; nil if TooLong
	Number     int    // from 1
	Offset     int64  // of the first byte
	Skipped    int64  // spaces at its front that are not in text
	End        int64  // after the newline, or the end of the file
	Terminated bool   // ends in a newline
	TooLong    bool   // longer than the limit; text is nil
}

// lineReader splits a file into lines. It keeps one line in memory, but not the
// text of a line that is too long, and not preallocated spaces.
type lineReader struct {
	r       io.ReaderAt
	size    int64
	maxLine int

	buf    []byte // bytes that were read but not returned yet
	bufOff int64  // offset of buf[0]
	start  []byte // the array behind buf, for reuse
	number int
}

func NewLineReader(r io.ReaderAt, size int64, maxLine int) *lineReader {
	return &lineReader{r: r, size: size, maxLine: maxLine,
		start: make([]byte, min(fileutil.ReadChunk, int(min(size, fileutil.ReadChunk))+1))}
}

// Next returns the next line, or io.EOF after the last one. It does not read data
// that was appended after the lineReader was created.
func (lr *lineReader) Next() (Line, error) {
	lr.number++
	line := Line{Number: lr.number, Offset: lr.bufOff}
	searched := 0
	for {
		if i := bytes.IndexByte(lr.buf[searched:], '\n'); i >= 0 {
			n := searched + i
			if !line.TooLong {
				line.Text = lr.buf[:n]
			}
			line.Terminated = true
			lr.advance(n + 1)
			line.End = lr.bufOff
			return line, nil
		}
		if IsRoom(lr.buf) && !line.TooLong {
			line.Skipped += int64(len(lr.buf))
			lr.advance(len(lr.buf))
		}
		searched = len(lr.buf)
		if searched > lr.maxLine {
			line.TooLong = true
			lr.advance(searched)
			searched = 0
		}
		switch n, err := lr.fill(); {
		case err != nil:
			return line, err
		case n > 0:
			continue
		}
		// This is the end of the file.
		if lr.bufOff == line.Offset && len(lr.buf) == 0 {
			lr.number--
			return line, io.EOF
		}
		if !line.TooLong {
			line.Text = lr.buf
		}
		lr.advance(len(lr.buf))
		line.End = lr.bufOff
		return line, nil
	}
}

func (lr *lineReader) advance(n int) {
	lr.buf = lr.buf[n:]
	lr.bufOff += int64(n)
}

// fill reads more bytes into buf and returns their number; 0 at the end of the file.
func (lr *lineReader) fill() (int, error) {
	at := lr.bufOff + int64(len(lr.buf))
	want := min(lr.size-at, fileutil.ReadChunk)
	if want <= 0 {
		return 0, nil
	}
	need := len(lr.buf) + int(want)
	if need > cap(lr.buf) {
		if need > len(lr.start) {
			limit := min(int64(lr.maxLine+fileutil.ReadChunk), lr.size-lr.bufOff) // no line needs more
			lr.start = make([]byte, max(need, int(min(int64(2*len(lr.start)), limit))))
		}
		n := copy(lr.start, lr.buf)
		lr.buf = lr.start[:n]
	}
	n, err := lr.r.ReadAt(lr.buf[len(lr.buf):need], at)
	lr.buf = lr.buf[:len(lr.buf)+n]
	if n > 0 {
		err = nil // the next read returns it again
	}
	if err == io.EOF { // truncated by a running node
		lr.size = at
		err = nil
	}
	return n, err
}

// LineAt returns the number of the line at offset, or 0 after a read error. It
// reads the file up to there, so use it only for error messages.
func LineAt(r io.ReaderAt, offset int64) int {
	number := 1
	buf := make([]byte, 64<<10)
	for at := int64(0); at < offset; {
		n, err := r.ReadAt(buf[:min(int64(len(buf)), offset-at)], at)
		if n == 0 && err != nil {
			return 0
		}
		number += bytes.Count(buf[:n], []byte{'\n'})
		at += int64(n)
	}
	return number
}
