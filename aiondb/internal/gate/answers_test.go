package gate

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"slices"
	"testing"
)

const (
	ready         = "Z\x00\x00\x00\x05I"
	inTransaction = "Z\x00\x00\x00\x05T"
)

func TestAnswers(t *testing.T) {
	for stream, want := range map[string]string{
		rollbackTag + ready:         "0 true",
		rollbackTag + inTransaction: "1 false",
		ready + "D":                 "0 false",
		"D\x00\x00\x00\x0a" + ready: "0 false", // a row that looks like the end
	} {
		var a answers
		if n := a.scan([]byte(stream)); fmt.Sprint(n, a.idle) != want {
			t.Errorf("%q: %d %v, want %s", stream, n, a.idle, want)
		}
	}
}

// The result does not depend on how the network divides a stream.
func FuzzAnswers(f *testing.F) {
	f.Add([]byte(rollbackTag+inTransaction+ready), uint8(2))
	f.Fuzz(func(t *testing.T, stream []byte, size uint8) {
		var whole, divided answers
		n := whole.scan(stream)
		for chunk := range slices.Chunk(stream, int(size)+1) {
			n -= divided.scan(chunk)
		}
		if n != 0 || whole != divided {
			t.Fatalf("%+v, but %+v", whole, divided)
		}
	})
}

// scripted is a client that has sent some bytes.
type scripted struct {
	net.Conn
	sent io.Reader
}

func (s scripted) Read(b []byte) (int, error) { return s.sent.Read(b) }
func (scripted) Write(b []byte) (int, error)  { return len(b), nil }

// Only a cancel request gets past a gate that requires TLS without it.
func FuzzStartup(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x08\x04\xd2\x16\x30\x00\x00\x00\x10\x00\x03\x00\x00user\x00u\x00\x00"))
	f.Fuzz(func(t *testing.T, sent []byte) {
		s := session{gate: New(Config{RequireTLS: true, ReservedUser: "node"}), client: scripted{sent: bytes.NewReader(sent)}}
		if first, cancels, err := s.negotiate(); err == nil && !cancels {
			t.Fatalf("passed on: %q", first)
		}
	})
}
