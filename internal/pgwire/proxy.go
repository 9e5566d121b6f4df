package pgwire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

const (
	// maxStartup is the longest first message that PostgreSQL accepts.
	maxStartup = 10000
	// maxGreeting limits what a server may send until it is ready for a query.
	maxGreeting = 64 << 10
	// maxTapped is how much of each message a Tap reports.
	maxTapped = 512
	// headSize is the size of the type and the length of any message after the first.
	headSize = 5
)

// ErrPassword means that the server wants more than the operating system user.
var ErrPassword = errors.New("the server asks for a password: pg_hba.conf must have a line with the " +
	"method peer for this user")

// Code returns the SQLSTATE of an error, or "" if the server has not reported it.
func Code(err error) string {
	if reported := (*Error)(nil); errors.As(err, &reported) {
		return reported.Code
	}
	return ""
}

// Unauthorized reports whether the server has refused to authenticate a client.
func Unauthorized(err error) bool {
	return errors.Is(err, ErrPassword) || strings.HasPrefix(Code(err), "28")
}

// Startup is the first message of a client.
type Startup struct {
	version uint32
	pairs   []string // names and values in turn
}

// NewStartup returns the first message of a client. pairs has names and values in turn.
func NewStartup(pairs ...string) Startup { return Startup{version: protocolVersion}.With(pairs...) }

// ReadStartup reads the first message of a client that asks for a session without encryption.
func ReadStartup(r io.Reader) (Startup, error) {
	var head [8]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return Startup{}, err
	}
	size, s := int(binary.BigEndian.Uint32(head[:])), Startup{version: binary.BigEndian.Uint32(head[4:])}
	if size <= len(head) || size > maxStartup || s.version>>16 != protocolVersion>>16 {
		return s, fmt.Errorf("a first message of %d bytes with the version %#x", size, s.version)
	}
	body := make([]byte, size-len(head))
	if _, err := io.ReadFull(r, body); err != nil {
		return s, err
	}
	for rest := string(body); rest != "\x00"; {
		fields := strings.SplitN(rest, "\x00", 3)
		if len(fields) < 3 || fields[0] == "" {
			return s, errors.New("a first message with an incomplete parameter")
		}
		s, rest = s.With(fields[0], fields[1]), fields[2]
	}
	return s, nil
}

// Get returns the value of a parameter, or "".
func (s Startup) Get(name string) string {
	for pair := range slices.Chunk(s.pairs, 2) {
		if pair[0] == name {
			return pair[1]
		}
	}
	return ""
}

// With returns the message with other or more parameters: names and values in turn.
func (s Startup) With(pairs ...string) Startup {
	s.pairs = slices.Clone(s.pairs)
next:
	for pair := range slices.Chunk(pairs, 2) {
		for old := range slices.Chunk(s.pairs, 2) {
			if old[0] == pair[0] {
				old[1] = pair[1]
				continue next
			}
		}
		s.pairs = append(s.pairs, pair...)
	}
	return s
}

// Bytes returns the encoded message.
func (s Startup) Bytes() []byte {
	body := binary.BigEndian.AppendUint32(nil, s.version)
	for _, text := range s.pairs {
		body = append(append(body, text...), 0)
	}
	return Message(0, append(body, 0))[1:]
}

// Message encodes any message but the first.
func Message(kind byte, body []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{kind}, uint32(len(body)+4)), body...) //nolint:gosec // short
}

// Login starts a session for a client, and returns what the server has sent until it was ready.
func Login(server io.ReadWriter, s Startup) (greeting []byte, err error) {
	if _, err := server.Write(s.Bytes()); err != nil {
		return nil, err
	}
	ready := false
	tap := Tap{Seen: func(kind byte, body []byte) {
		switch {
		case kind == 'Z':
			ready = true
		case kind == 'E':
			err = ParseError(body)
		case kind == 'R' && string(body) != "\x00\x00\x00\x00":
			err = ErrPassword
		}
	}}
	for part := make([]byte, 4096); !ready && err == nil; {
		n, failed := server.Read(part)
		if n == 0 && failed != nil {
			return nil, failed
		}
		if greeting = append(greeting, part[:n]...); len(greeting) > maxGreeting {
			return nil, fmt.Errorf("the server sent over %d bytes before it was ready", maxGreeting)
		}
		_, _ = tap.Write(part[:n])
	}
	return greeting, err
}

// Ping asks a server whether it offers TLS. Any answer shows that its postmaster starts processes. That
// needs no role, no lock and no free connection, and the server logs no error.
func Ping(server io.ReadWriter) error {
	if _, err := io.WriteString(server, "\x00\x00\x00\x08\x04\xd2\x16\x2f"); err != nil {
		return err
	}
	_, err := io.ReadFull(server, make([]byte, 1))
	return err
}

// Tap finds the messages in a stream that is written to it in pieces of any size.
type Tap struct {
	// Seen receives each message when it is complete. body is only its beginning, and valid during the call.
	Seen func(kind byte, body []byte)

	message []byte
	left    int // of the body
}

// Write implements io.Writer. It never fails.
func (t *Tap) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		rest = rest[t.Next(rest):]
	}
	return len(p), nil
}

// Next is Write up to the end of the present message. It returns how many bytes it has taken.
func (t *Tap) Next(p []byte) (taken int) {
	if missing := headSize - len(t.message); missing > 0 {
		taken = min(missing, len(p))
		if t.message = append(t.message, p[:taken]...); taken < missing {
			return taken
		}
		t.left = max(int(binary.BigEndian.Uint32(t.message[1:]))-4, 0)
	}
	n := min(t.left, len(p)-taken)
	t.message = append(t.message, p[taken:][:min(n, headSize+maxTapped-len(t.message))]...)
	if t.left -= n; t.left == 0 {
		t.Seen(t.message[0], t.message[headSize:])
		t.message = t.message[:0]
	}
	return taken + n
}

// ParseRow decodes the body of a message with a row. NULL is an empty text.
func ParseRow(body []byte) ([]string, error) { return parseRow(body) }

// ParseError decodes the body of an error message.
func ParseError(body []byte) *Error { return parseError(body) }
