package proxy

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

const (
	// headerBytes is the size of the type and the length that begin a message.
	headerBytes = 5
	// bufferBytes is the size of each of the four buffers of a session. Larger messages pass in pieces.
	bufferBytes = 8 << 10
)

// errMalformed means that a peer does not speak PostgreSQL's protocol.
var errMalformed = errors.New("malformed message")

// isEOF reports whether a peer has ended its half of a connection, between two messages or within one.
func isEOF(err error) bool { return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) }

// peekHeader returns the type of the next message, and its size with the header. It consumes nothing.
func peekHeader(r *bufio.Reader) (kind byte, size int, err error) {
	header, err := r.Peek(headerBytes)
	if err != nil {
		return 0, 0, err
	}
	length := binary.BigEndian.Uint32(header[1:])
	if length < 4 || length >= math.MaxInt32 {
		return 0, 0, fmt.Errorf("%w: its length is %d", errMalformed, length)
	}
	return header[0], int(length) + 1, nil
}

// pass copies size bytes. It flushes w before it waits for r, because the reader of w may have to act first.
func pass(w *bufio.Writer, r *bufio.Reader, size int) error {
	for size > 0 {
		if r.Buffered() == 0 {
			if err := w.Flush(); err != nil {
				return err
			}
			if _, err := r.Peek(1); err != nil {
				return err
			}
		}
		piece, _ := r.Peek(min(size, r.Buffered())) // it is buffered
		if _, err := w.Write(piece); err != nil {
			return err
		}
		n, _ := r.Discard(len(piece))
		size -= n
	}
	return nil
}

// readMessage appends the next size bytes to buf.
func readMessage(buf []byte, r io.Reader, size int) ([]byte, error) {
	buf = append(buf, make([]byte, size)...)
	_, err := io.ReadFull(r, buf[len(buf)-size:])
	return buf, err
}

// encode appends messages to buf.
func encode(buf []byte, messages ...pgproto3.Message) []byte {
	for _, m := range messages {
		if longer, err := m.Encode(buf); err == nil { // it fails only above 1 GB, far beyond the proxy's limits
			buf = longer
		}
	}
	return buf
}

// parseReport reads an ErrorResponse or a NoticeResponse without its header. The body may be cut off.
func parseReport(body []byte) *sqlError {
	var report sqlError
	for len(body) > 1 {
		field := body[0]
		var value []byte
		value, body, _ = bytes.Cut(body[1:], []byte{0})
		switch field {
		case 'S', 'V': // V is not translated, and comes second
			report.fatal = string(value) == "FATAL" || string(value) == "PANIC"
		case 'C':
			report.code = string(value)
		case 'M':
			report.message = string(value)
		case 'R':
			report.routine = string(value)
		}
	}
	return &report
}

// hasMessage reports whether the next message is completely in the buffer.
func hasMessage(r *bufio.Reader) bool {
	if r.Buffered() < headerBytes {
		return false
	}
	_, size, err := peekHeader(r)
	return err == nil && size <= r.Buffered()
}

// request is the start of a message of the client.
type request struct {
	kind      byte
	statement []byte // the name in a Parse or Bind, or in a Describe or Close of a statement; otherwise nil
	text      []byte // of a Parse or Query
	cut       bool   // the text is longer
	effects

	heldSince time.Time // when it began to wait for the gate; zero: it has not
}

// parseRequest reads the body of a message, which may be cut off.
func parseRequest(kind byte, body []byte) request {
	r, end := request{kind: kind}, []byte{0}
	first, rest, ended := bytes.Cut(body, end)
	switch kind {
	case 'Q':
		r.text = first
	case 'P':
		r.statement = first
		r.text, _, ended = bytes.Cut(rest, end)
	case 'B':
		r.statement, _, _ = bytes.Cut(rest, end)
	case 'D', 'C':
		if len(first) > 0 && first[0] == 'S' {
			r.statement = first[1:]
		}
	}
	r.cut, r.effects = !ended, effectsOf(r.text)
	return r
}

// isUnnamed reports whether the request has a type, and means the unnamed statement.
func (r *request) isUnnamed(kind byte) bool {
	return r.kind == kind && r.statement != nil && len(r.statement) == 0
}
