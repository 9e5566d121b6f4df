package stream

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

// moving is a relay in the middle of a move. The test plays the receiver and the primary's node.
type moving struct {
	*Relay
	t     *testing.T
	usher net.Conn // has got the order, and has not answered
	ended chan error
}

const directStream = MemberPrefix + "node2_start_node2"

func startMove(t *testing.T, changes ...func(*Service)) moving {
	if err := CanWatch(); err != nil {
		t.Skip(err)
	}
	primary := sender(t)
	var r *Relay
	r = newRelay(t, func() ([]int, error) { // this process must never pass for a stray
		if r.controls(os.Getpid()) && r.Progress().Epoch == 3 && r.Follows(3, at(primary), true) {
			return []int{os.Getpid()}, nil
		}
		return nil, nil
	})
	for _, change := range changes {
		change(r.service)
	}
	r.Follow(3, at(primary), true)
	down := receiver(t, r)
	greet(t, down, primary)
	route := func(host, _, name string) []string { return []string{"host", host, "to", name} }
	if _, _, err := r.beginMove(3); err == nil {
		t.Fatal("a move begins from a stream that may not have had its seat")
	}
	r.mu.Lock()
	for s := range r.streams {
		s.advanced = true
	}
	r.mu.Unlock()
	m := moving{Relay: r, t: t, ended: make(chan error, 1)}
	go func() { m.ended <- r.Move(t.Context(), 2, 3, route) }()
	m.usher = accept(t, primary)
	if _, err := pgwire.ReadStartup(m.usher); err != nil {
		t.Fatal(err)
	}
	go func() { io.Copy(io.Discard, down); down.Close() }()
	return m
}

func (m moving) leadsToPrimary() bool {
	text, _ := os.ReadFile(m.service.Path)
	return strings.Contains(string(text), directStream)
}

// seat answers the order, and returns the move when the service file has changed.
func (m moving) seat() *move {
	m.mu.Lock()
	move := m.moving
	m.mu.Unlock()
	m.usher.Write(pgwire.Message(seatMessage, []byte(directStream)))
	if <-move.armed; !m.leadsToPrimary() {
		m.t.Fatal("the service file has not changed")
	}
	return move
}

var directHello = pgwire.NewStartup("application_name", directStream, "replication", "true")

func TestNoStreamBeginsDuringAMove(t *testing.T) {
	m := startMove(t)
	if m.leadsToPrimary() {
		t.Error("the service file leads to the primary before that has given the seat")
	}
	if _, ok := m.register(3, m.primary, true, m.usher); ok {
		t.Error("a relayed stream begins during a move")
	}
	m.usher.Write(fatal(seatRefused, "not now"))
	if err := <-m.ended; err == nil || err.Error() != "not now" || !m.Progress().Working || m.leadsToPrimary() {
		t.Errorf("after a refusal: %v, %+v", err, m.Progress())
	}
}

func TestNoReceiverIsRedirectedAfterAFence(t *testing.T) {
	m := startMove(t)
	move := m.seat()
	down, _ := net.Pipe()
	m.service.mu.Lock() // so that the move cannot end
	m.mu.Lock()
	m.conns[down] = client{receives: true}
	m.mu.Unlock()
	fenced := make(chan error)
	go func() { fenced <- m.Raise(t.Context(), 4) }()
	<-move.change.Done()
	if m.admitDirect(down, directHello, receiverProcess{}) != nil {
		t.Error("a receiver is admitted after the fence")
		clear(m.streams)
	}
	ended, cancel := context.WithCancel(t.Context())
	if cancel(); m.awaitMove(ended) == nil {
		t.Error("the fence does not wait for the move")
	}
	m.service.mu.Unlock()
	if err := <-fenced; err != nil || m.leadsToPrimary() {
		t.Errorf("the fence ends with %v, or the service file still leads to the primary", err)
	}
	if <-m.ended == nil {
		t.Error("the move has succeeded")
	}
}

// A later receiver would reach the primary without the relay if the socket were gone.
func TestNoReceiverIsRedirectedWhileTheFileLeadsOn(t *testing.T) {
	m := startMove(t)
	m.seat()
	// Not even root can replace or remove a directory that has contents.
	if err := errors.Join(os.Remove(m.service.Path), os.MkdirAll(filepath.Join(m.service.Path, "x"), 0o700)); err != nil {
		t.Fatal(err)
	}
	down := receiver(t, m.Relay)
	down.Write(directHello.Bytes())
	answer := make([]byte, messageHead+len("SFATAL VFATAL C12345"))
	if io.ReadFull(down, answer); !bytes.HasPrefix(tryAgain, answer) {
		t.Fatalf("the receiver gets %q", answer)
	}
	if m.Raise(t.Context(), 4) == nil {
		t.Error("the fence has returned, although nobody knows where the service file leads")
	}
	if <-m.ended; os.RemoveAll(m.service.Path) != nil || m.Raise(t.Context(), 4) != nil {
		t.Error("the fence fails although the file is gone")
	}
}

func TestMoveLeadsToASocketThatOnlyTheOwnerCanUse(t *testing.T) {
	for _, owner := range []bool{true, false} {
		m := startMove(t, func(s *Service) {
			if !owner {
				s.Owner.UID++
			}
		})
		m.seat()
		text, _ := os.ReadFile(m.service.Path)
		os.Remove(socketOf(m.service))
		host := regexp.MustCompile("host=(.*)").FindStringSubmatch(string(text))[1]
		down, err := net.Dial("unix", pgwire.SocketPath(host, lastingPort))
		if err != nil {
			t.Fatal(err)
		}
		down.Write(directHello.With("application_name", MemberPrefix+"other").Bytes())
		if answer, _ := io.ReadAll(down); bytes.Equal(answer, tryAgain) != owner {
			t.Errorf("the owner: %t; the answer is %q", owner, answer)
		}
		down.Close()
		m.Raise(t.Context(), 4)
		<-m.ended
	}
}

func TestOnlyNewWALFeedsADirectStream(t *testing.T) {
	r, s := &Relay{}, &stream{direct: &directFlow{}}
	for _, c := range []struct {
		event string
		beat  Beat
		feeds bool
	}{
		{"the receiver logs in", Beat{Primary: 900}, false},
		{"it reports what it had", Beat{Primary: 900, Written: 800, Flushed: 800}, false},
		{"it gets the start of the file", Beat{Primary: 900, Written: 100, Flushed: 800}, false},
		{"and more of it", Beat{Primary: 900, Written: 200, Flushed: 800}, false},
		{"the same, had the primary been idle", Beat{Primary: 800, Written: 300, Flushed: 800}, true},
		{"it writes new WAL", Beat{Primary: 900, Written: 850, Flushed: 800}, true},
		{"it flushes that", Beat{Primary: 900, Written: 850, Flushed: 850}, true},
		{"nothing arrives", Beat{Primary: 900, Written: 850, Flushed: 850}, false},
		{"the sender has gone", Beat{Primary: 900}, false},
	} {
		s.fed = time.Time{}
		if r.beat(s, c.beat); s.fed.IsZero() == c.feeds || s.direct.behind.IsZero() != c.feeds {
			t.Errorf("%s: fed at %v, and behind since %v", c.event, s.fed, s.direct.behind)
		}
	}
}
