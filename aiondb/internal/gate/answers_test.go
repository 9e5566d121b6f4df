package gate

import (
	"bytes"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
)

// expecting returns answers with open requests of some types.
func expecting(kinds string) *answers {
	a := &answers{status: 'I'}
	for _, kind := range []byte(kinds) {
		a.expect(&request{kind: kind})
	}
	return a
}

// messages encodes words such as "Z:I", which have a type and a body.
func messages(words string) (stream []byte) {
	for word := range strings.FieldsSeq(words) {
		body := strings.ReplaceAll(word[min(2, len(word)):], "|", "\x00")
		stream = append(append(stream, word[0], 0, 0, 0, byte(4+len(body))), body...)
	}
	return stream
}

func TestAnswersEndTheirRequests(t *testing.T) {
	for _, c := range []struct {
		requests, answers string
		open              int
	}{
		{"QQ", "T D:Z C:SELECT| Z:I", 1},
		{"PBDES", "1 2 T D C:SELECT|", 1},
		{"PBESPB", "1 E:S|C42601| Z:I", 2},
		{"PBE", "E:S|C42601|", 0},
		{"QPBES", "E:S|C22012| Z:E E:S|C25P02| Z:E E:S|C25P02| Z:E", 2}, // AionDB answers each of them
		{"QDES", "E:S|C22012| Z:E E:S|C25P02|", 1},                      // but skips after a Describe
		{"ESS", "G E:S|C08P01| Z:I", 0},                                 // COPY has taken the first Sync
		{"", "N A E:S|C08P01| Z:I", 0},
	} {
		a, stream := expecting(c.requests), messages(c.answers)
		if out, err := a.filter(nil, stream); err != nil || !bytes.Equal(out, stream) || len(a.open) != c.open {
			t.Errorf("%s after %s: %d requests are open, want %d: %q, %v", c.answers, c.requests, len(a.open), c.open, out, err)
		}
	}
}

func TestUnexpectedRollbackEndsTheSession(t *testing.T) {
	if _, err := expecting("Q").filter(nil, messages("C:ROLLBACK| Z:T")); err == nil {
		t.Error("a rollback that the gate has not seen coming is passed on")
	}
}

// The result does not depend on how the network divides a stream.
func FuzzAnswers(f *testing.F) {
	f.Add("PBESQ", messages("1 2 E:S|C25P02| Z:E C:COMMIT| Z:I"), uint8(2))
	f.Fuzz(func(t *testing.T, requests string, stream []byte, size uint8) {
		whole, divided := expecting(requests), expecting(requests)
		want, err := whole.filter(nil, stream)
		var got []byte
		for chunk := range slices.Chunk(stream, int(size)+1) {
			got, _ = divided.filter(got, chunk)
		}
		if err == nil && (!bytes.Equal(got, want) || len(whole.open) != len(divided.open) || whole.idle() != divided.idle()) {
			t.Fatalf("%q, but %q", want, got)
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
