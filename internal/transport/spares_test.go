package transport

import (
	"errors"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

func (t *RaftTransport) readySpares() (ready int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.spares[2] {
		if s.conn != nil {
			ready++
		}
	}
	return ready
}

// A vote takes a connection that was opened before. Spare connections end on demand, with their identity, when nobody
// asks for them, and with the other node.
func TestVoteNeedsNoDial(t *testing.T) {
	noLeaks(t)
	id, book := identity(t, "right"), &phonebook{}
	config := RaftConfig{Advertise: "here:1", Lookup: book.lookup, Logger: hclog.NewNullLogger(), MaxPool: 1,
		Timeout: patience}
	port := open(t, id, nil)
	book.set(2, port.Addr().String())
	near, far := NewRaftTransport(open(t, id, nil), config), NewRaftTransport(port, config)
	defer near.Close()
	defer far.Close()
	fill := func(handshakes uint64) {
		t.Helper()
		eventually(t, "the spare connections", func() bool {
			near.DialSpares(2)
			return near.readySpares() == sparesPerPeer && port.Stats().Accepted == handshakes
		})
	}
	fill(sparesPerPeer)
	go func() {
		rpc := <-far.Consumer()
		rpc.Respond(&raft.RequestVoteResponse{Granted: true}, nil)
	}()
	var answer raft.RequestVoteResponse
	if err := near.RequestVote("2", "", &raft.RequestVoteRequest{}, &answer); err != nil || !answer.Granted {
		t.Fatalf("%+v, %v", answer, err)
	}
	if dials := port.Stats().Accepted - sparesPerPeer; dials != 0 {
		t.Fatalf("the vote has needed %d dials", dials)
	}
	fill(sparesPerPeer + 1)

	near.CloseSpares(2)
	eventually(t, "only the connection of the vote is open", func() bool { return near.mux.Stats().Open == 1 })
	fill(2*sparesPerPeer + 1)
	near.mux.Renew(identity(t, "right"))
	fill(3*sparesPerPeer + 1)

	near.spareIdle = time.Nanosecond
	near.DialSpares(2)
	eventually(t, "the end of spare connections that nobody asks for", func() bool { return near.mux.Stats().Open == 1 })
	near.spareIdle = patience
	fill(4*sparesPerPeer + 1)
	if err := far.Close(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the end of the spare connections", func() bool { return near.readySpares() == 0 })
}

// Raft's deadlines grow with the distance, but one in the past still ends a call at once.
func TestDeadlinesHaveSlack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := net.Pipe()
		defer a.Close()
		defer b.Close()
		c := &pacedConn{Conn: a, delivered: func() uint64 { return 0 },
			slack: func() time.Duration { return time.Second }}
		for ahead, want := range map[time.Duration]time.Duration{time.Second: 2 * time.Second, -1: 0} {
			for _, call := range []func([]byte) (int, error){c.Read, c.Write} {
				began := time.Now()
				_ = c.SetDeadline(began.Add(ahead))
				_, err := call(make([]byte, 1))
				if !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(began) != want {
					t.Errorf("%v after %v, want the deadline after %v", err, time.Since(began), want)
				}
			}
		}
	})
}
