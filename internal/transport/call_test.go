package transport

import (
	"context"
	"io"
	"net"
	"testing"
	"time"
)

// A handshake that takes longer than its caller waits is not wasted.
func TestLateConnectionServesTheNextCall(t *testing.T) {
	noLeaks(t)
	id, book := identity(t, "a"), &phonebook{}
	m, _ := answerer(t, id, book, "127.0.0.1:0", ack)
	link, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	book.set(2, link.Addr().String())
	s := caller(t, id, book)

	hasty, giveUp := context.WithCancel(t.Context())
	failed := make(chan error)
	go func() {
		_, err := s.Call(hasty, 2, ballot)
		failed <- err
	}()
	near, err := link.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer near.Close()
	_ = link.Close() // there is no second connection
	giveUp()
	_ = wantKind(t, <-failed, ErrNotSent)

	far, err := net.Dial("tcp", m.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()
	go func() { _, _ = io.Copy(far, near) }()
	go func() { _, _ = io.Copy(near, far) }()
	eventually(t, "an answer on the first connection", func() bool {
		_, err := s.Call(within(t, time.Minute), 2, ballot)
		return err == nil
	})
}
