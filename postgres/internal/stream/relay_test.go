package stream

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

func newRelay(t *testing.T, receivers Receivers) *Relay {
	t.Helper()
	dir, err := os.MkdirTemp("", "") // the path of t.TempDir can be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	service := &Service{Path: filepath.Join(dir, "s"), Relay: []string{"to", "relay"}}
	service.Owner.UID = uint32(os.Geteuid())
	r, err := OpenRelay(socketOf(service), service, Upstream{Dial: plainly}, receivers)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	return r
}

func socketOf(s *Service) string { return pgwire.SocketPath(filepath.Dir(s.Path), lastingPort) }

// receiver connects to a relay as the WAL receiver of a server does.
func receiver(t *testing.T, r *Relay) *net.UnixConn {
	t.Helper()
	conn, err := net.Dial("unix", socketOf(r.service))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn.(*net.UnixConn)
}

// sender listens as a primary does.
func sender(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func at(l net.Listener) Peer { return Peer{1, l.Addr().String()} }

func plainly(ctx context.Context, p Peer) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", p.Address)
}

func accept(t *testing.T, l net.Listener) net.Conn {
	t.Helper()
	conn, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func transfer(t *testing.T, to io.Writer, from io.Reader, text string) {
	t.Helper()
	if _, err := io.WriteString(to, text); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, len(text))
	if _, err := io.ReadFull(from, got); err != nil || string(got) != text {
		t.Fatalf("%q arrived, %v; want %q", got, err, text)
	}
}

// hello is the shortest first message of a receiver.
const hello = "\x00\x00\x00\x1a\x00\x03\x00\x00replication\x00true\x00\x00"

// greet sends hello, and returns the connection on which it has arrived.
func greet(t *testing.T, down net.Conn, primary net.Listener) net.Conn {
	t.Helper()
	io.WriteString(down, hello)
	up := accept(t, primary)
	transfer(t, io.Discard, up, hello)
	return up
}

func TestRelayFence(t *testing.T) {
	r := newRelay(t, func() ([]int, error) { return nil, nil })
	old, next := sender(t), sender(t)

	down := receiver(t, r) // before there is a primary
	if !r.Follow(3, at(old), true) {
		t.Fatal("cannot follow the first primary")
	}
	up := greet(t, down, old)
	transfer(t, up, down, "records")

	// The fence waits for the receiver, which flushes what it has and then closes.
	hurry, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if err := r.Raise(hurry, 5); err == nil {
		t.Fatal("the fence does not wait until the receiver has closed its connection")
	}
	if n, err := down.Read(make([]byte, 1)); err != io.EOF {
		t.Fatalf("the receiver reads %d bytes, %v; want the end of the stream", n, err)
	}
	if err := down.Close(); err != nil {
		t.Fatal(err)
	}
	if err := r.Raise(t.Context(), 5); err != nil {
		t.Fatal(err)
	}
	if r.Progress().Open {
		t.Error("there is still a stream after the fence")
	}

	if r.Follow(4, at(next), true) {
		t.Error("a fenced epoch can be followed")
	}
	down = receiver(t, r)
	if !r.Follow(5, at(next), true) {
		t.Fatal("cannot follow the next primary")
	}
	greet(t, down, next)
}

func TestReceiverThatEndsDuringAnElectionReachesNoPrimary(t *testing.T) {
	r := newRelay(t, func() ([]int, error) { return nil, nil })
	primary, ended := sender(t), receiver(t, r)
	io.WriteString(ended, hello)
	ended.CloseWrite()
	r.Follow(3, at(primary), true)
	io.Copy(io.Discard, ended) // until the relay is done with it

	next := receiver(t, r)
	transfer(t, next, greet(t, next, primary), "Q\x00\x00\x00\x06ab") // on the primary's first connection
}

// TestRelayRenames checks that a primary does not count a server that needs it to start.
func TestRelayRenames(t *testing.T) {
	r := newRelay(t, func() ([]int, error) { return nil, nil })
	primary := sender(t)
	r.Follow(3, at(primary), false)
	down := receiver(t, r)
	const (
		version = "\x00\x03\x00\x00user\x00u\x00application_name\x00"
		rest    = "\x00replication\x00true\x00\x00"
		startup = "\x00\x00\x00\x38" + version + "node1" + rest
		more    = "Q\x00\x00\x00\x06ab"
		renamed = "\x00\x00\x00\x3e" + version + "node1_joins" + rest
	)
	if _, err := io.WriteString(down, startup+more); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, len(renamed+more))
	if _, err := io.ReadFull(accept(t, primary), got); err != nil || string(got) != renamed+more {
		t.Errorf("%q arrives, %v; want %q", got, err, renamed+more)
	}

	down = receiver(t, r)
	if _, err := io.WriteString(down, "\x00\x00\x00\x0c\x00\x03\x00\x00\x00\x00\x00\x00"); err != nil {
		t.Fatal(err)
	}
	if n, err := down.Read(got); n > 0 || err == nil {
		t.Errorf("a receiver with a broken first message gets %d bytes, %v", n, err)
	}
}

// TestRelaySkipsReplies checks that a primary hears of WAL when it is flushed, not when it is written, and that
// every other message arrives.
func TestRelaySkipsReplies(t *testing.T) {
	reply := func(written, flushed, replayed byte, asks byte) string {
		end := func(at byte) string { return "\x00\x00\x00\x00\x00\x00\x00" + string([]byte{at}) }
		return "d\x00\x00\x00\x26r" + end(written) + end(flushed) + end(replayed) + end(7) + string([]byte{asks})
	}
	other := "d\x00\x00\x00\x26h" + strings.Repeat("x", 33)
	var sent, want string
	for _, m := range []struct {
		text   string
		passes bool
	}{
		{"p\x00\x00\x00\x04", true}, {reply(1, 1, 0, 0), true},
		{reply(2, 1, 0, 0), false}, {reply(2, 1, 0, 0), true}, {reply(2, 2, 0, 0), true}, {reply(2, 2, 2, 0), true},
		{reply(3, 2, 2, 1), true}, {reply(4, 2, 2, 0), false}, {other, true}, {reply(5, 4, 2, 0), true},
	} {
		if sent += m.text; m.passes {
			want += m.text
		}
	}
	for _, in := range []io.Reader{strings.NewReader(sent), iotest.OneByteReader(strings.NewReader(sent))} {
		var got strings.Builder
		if err := copyReplies(&got, in, nil, func() bool { return false }); err != io.EOF || got.String() != want {
			t.Errorf("%v, got\n%q, want\n%q", err, got.String(), want)
		}
	}
	var got strings.Builder
	copyReplies(&got, strings.NewReader(reply(1, 1, 1, 0)+reply(1, 1, 1, 0)), nil, func() bool { return true })
	if got.String() != reply(1, 1, 1, 0)+reply(1, 1, 1, 1) {
		t.Errorf("a quiet primary is not asked for a sign of life: %q", got.String())
	}
	if err := copyReplies(io.Discard, strings.NewReader("d\x00\x00\x00\x03"), nil, nil); err == io.EOF {
		t.Error("a message without room for its own length is accepted")
	}
}

// Only a name that is safe in the service file passes for a seat. Whatever else an usher sends is an error.
func FuzzSeat(f *testing.F) {
	f.Add(pgwire.Message(seatMessage, []byte(NewNames(true).Direct(2))))
	f.Add(pgwire.Message(seatMessage, []byte(MemberName(2)+"\nhost=elsewhere")))
	f.Add(fatal(seatRefused, "not now"))
	f.Add([]byte("R\xff\xff\xff\xff"))
	f.Fuzz(func(t *testing.T, answer []byte) {
		name, err := readSeat(bytes.NewReader(answer))
		if (err == nil) != strings.HasPrefix(name, MemberPrefix) || len(name) > maxName || strings.ContainsAny(name, "\n =") {
			t.Errorf("%q, %v", name, err)
		}
	})
}

func TestSeatOfAnEarlierRelease(t *testing.T) {
	var unknownOrder bytes.Buffer
	AnswerOrder(&unknownOrder, errors.New("this node does not know the order"))
	for _, answer := range [][]byte{unknownOrder.Bytes(), pgwire.Message('R', make([]byte, 4))} {
		if _, err := readSeat(bytes.NewReader(answer)); !errors.Is(err, ErrNoTurns) {
			t.Errorf("%q: %v", answer, err)
		}
	}
}

func TestReceiverOwesNothingAtTheEndOfATimeline(t *testing.T) {
	const login = "<Z >IDENTIFY_SYSTEM <Z"
	const timeline = login + " >START_REPLICATION <W <c >c <Z"
	for messages, parked := range map[string]bool{
		login:                                 false,
		login + " >START_REPLICATION <Z":      true, // it had all of that timeline
		login + " >START_REPLICATION <E <Z":   false,
		timeline:                              true,
		timeline + " >TIMELINE_HISTORY <Z":    true,
		timeline + " >START_REPLICATION <W":   false,
		timeline + " >TIMELINE_HISTORY <Z <.": false, // the stream has ended
	} {
		s, at := &stream{}, time.Now().Add(-time.Hour)
		for _, m := range strings.Fields(messages) {
			switch at = at.Add(time.Second); {
			case m == "<.":
				s.ended = at
			case m[0] == '<':
				s.fromPrimary(m[1], nil)
				s.fed = at
			case len(m) == 2:
				s.fromReceiver(m[1], nil)
				s.heard = at
			default:
				s.fromReceiver('Q', []byte(m[1:]))
				s.heard = at
			}
		}
		if p := (&Relay{streams: streams{s: {}}}).Progress(); p.Parked != parked || (p.Silent == 0) != parked {
			t.Errorf("after %s: %+v", messages, p)
		}
	}
}
