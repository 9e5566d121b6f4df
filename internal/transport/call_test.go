package transport

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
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

// Most attempts only knock. They fail wherever a connection would not get through, and are no rejected connections.
func TestDialKnocksBetweenHandshakes(t *testing.T) {
	noLeaks(t)
	id, book := identity(t, "a"), &phonebook{}
	m, _ := answerer(t, id, book, "127.0.0.1:0", ack)
	s := caller(t, id, book)
	dial := func() error { return s.Dial(within(t, time.Minute), 2) }
	expect := func(dials int, handshakes uint64) {
		t.Helper()
		for range dials {
			if err := dial(); err != nil {
				t.Fatal(err)
			}
		}
		if got := m.Stats(); got.Accepted != handshakes {
			t.Fatalf("%d handshakes, want %d", got.Accepted, handshakes)
		}
	}
	expect(warmCalls+knocksPerHandshake, warmCalls)
	expect(1, warmCalls+1)
	eventually(t, "the knocks are closed", func() bool {
		return m.Stats().Open == warmCalls+1 && s.mux.Stats().Open == warmCalls+1
	})
	if rejected := m.Stats().Rejected; rejected != 0 {
		t.Errorf("%d connections count as rejected", rejected)
	}

	otherNode, closed := open(t, id, nil), open(t, id, nil)
	otherNode.setNode(3)
	_ = closed.Close()
	for i, wrong := range []*Mux{otherNode, open(t, identity(t, "b"), nil), closed} {
		book.set(2, wrong.Addr().String())
		if dial() == nil {
			t.Errorf("the knock at the wrong port %d has succeeded", i)
		}
		book.set(2, m.Addr().String())
		expect(1, warmCalls+2+uint64(i)) // only a handshake ends a failure
	}
}

// The calls of a ballot find open connections and need no handshake.
func TestDialKeepsConnectionsForCalls(t *testing.T) {
	noLeaks(t)
	var arrived sync.WaitGroup
	arrived.Add(warmCalls)
	id, book := identity(t, "a"), &phonebook{}
	m, _ := answerer(t, id, book, "127.0.0.1:0", func(ctx context.Context, from protocol.NodeID,
		request protocol.Message) (protocol.Message, error) {
		arrived.Done()
		arrived.Wait()
		return ack(ctx, from, request)
	})
	s := caller(t, id, book)
	for range warmCalls {
		if err := s.Dial(within(t, patience), 2); err != nil {
			t.Fatal(err)
		}
	}
	if s.mux.Meter.Trip(2) == 0 {
		t.Error("the handshakes have not told the distance")
	}
	var calls sync.WaitGroup
	for range warmCalls {
		calls.Go(func() {
			if _, err := s.Call(within(t, patience), 2, ballot); err != nil {
				t.Error(err)
			}
		})
	}
	if calls.Wait(); m.Stats().Accepted != warmCalls {
		t.Errorf("%d handshakes for %d calls", m.Stats().Accepted, warmCalls)
	}
}
