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
	"github.com/aiondb/aiondb-ha/protocol"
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

func TestRefusalForAnotherMoveIsRecognized(t *testing.T) {
	u := &Usher{host: Host{Offer: func(protocol.NodeID, protocol.Epoch) (string, error) { return directStream, nil }}}
	if _, err := u.offer(NodeName(2), "3"); err != nil {
		t.Fatal(err)
	}
	u.moved = time.Now().Add(time.Hour)
	node, usher := net.Pipe()
	go u.serveSeat(t.Context(), usher, pgwire.NewStartup("application_name", NodeName(3), epochParameter, "3"), nil)
	if _, err := readSeat(node); !errors.Is(err, ErrNotItsTurn) {
		t.Errorf("got %v", err)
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

func TestAskLeave(t *testing.T) {
	var refusal error
	u := &Usher{host: Host{Serves: func(protocol.Epoch) error { return refusal },
		MayLeave: func(context.Context, protocol.NodeID, bool) error { return nil }}}
	askWith := func(answer func(io.Writer, pgwire.Startup)) error {
		node, usher := net.Pipe()
		go func() {
			hello, _ := pgwire.ReadStartup(usher)
			answer(usher, hello)
		}()
		return AskLeave(t.Context(), node, 2, 3)
	}
	if err := askWith(func(w io.Writer, _ pgwire.Startup) { AnswerOrder(w, errors.New("unknown order")) }); err != nil {
		t.Errorf("a primary of an earlier release: %v", err)
	}
	serve := func(w io.Writer, hello pgwire.Startup) { u.serveLeave(t.Context(), w, hello) }
	refusal = errors.New("not now")
	err := askWith(serve)
	if _, expected := u.Expected(2); err == nil || expected {
		t.Errorf("a refusal ends with %v, and the node is expected: %t", err, expected)
	}
	refusal = nil
	err = askWith(serve)
	u.expectRelay(NodeName(2), directStream)
	if name, expected := u.Expected(2); err != nil || name != "" || !expected {
		t.Errorf("a leave ends with %v, and %q is expected: %t", err, name, expected)
	}
	u.expectRelay(NodeName(2), "")
	if name, _ := u.Expected(2); name != MemberName(2) {
		t.Errorf("after the next login, %q is expected", name)
	}
}

func TestAskSpare(t *testing.T) {
	u := &Usher{host: Host{Serves: func(protocol.Epoch) error { return nil }}}
	ask := func(answer func(context.Context, io.Writer, pgwire.Startup)) error {
		node, usher := net.Pipe()
		go func() {
			hello, _ := pgwire.ReadStartup(usher)
			answer(t.Context(), usher, hello)
		}()
		return AskSpare(t.Context(), node, 2, 3)
	}
	old := func(_ context.Context, w io.Writer, _ pgwire.Startup) { AnswerOrder(w, errors.New("unknown order")) }
	if err := ask(old); !errors.Is(err, ErrCannotTell) {
		t.Errorf("a primary of an earlier release: %v", err)
	}
	for name, mayLeave := range map[string]func(context.Context, protocol.NodeID, bool) error{
		"commits need it": func(context.Context, protocol.NodeID, bool) error { return errors.New("no") },
		"another node leaves meanwhile": func(ctx context.Context, _ protocol.NodeID, ifSpare bool) error {
			if !ifSpare {
				return nil
			}
			return u.grantLeave(ctx, NodeName(3), "3", false)
		},
	} {
		u.host.MayLeave = mayLeave
		err := ask(u.serveLeave)
		if _, expected := u.Expected(2); err == nil || errors.Is(err, ErrCannotTell) || expected {
			t.Errorf("%s: the answer is %v, and the node is expected: %t", name, err, expected)
		}
	}
	u.host.MayLeave = func(context.Context, protocol.NodeID, bool) error { return nil }
	err := ask(u.serveLeave)
	if _, expected := u.Expected(2); err != nil || !expected {
		t.Errorf("the answer is %v, and the node is expected: %t", err, expected)
	}
}
