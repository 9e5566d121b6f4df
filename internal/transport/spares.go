package transport

import (
	"errors"
	"os"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// sparesPerPeer is how many connections a new leader needs for each node: one for entries and one for heartbeats.
const sparesPerPeer = 2

// spare is a connection for Raft that has not been used yet. Followers send each other nothing, so each of their
// connections would otherwise cost an election two round trips.
type spare struct {
	conn  *peerConn  // nil during the dial
	ended chan error // gets the result of a Read, which only the end of the connection or claim ends
}

// claim returns the connection, or nil if it is closed.
func (s *spare) claim() *peerConn {
	_ = s.conn.SetReadDeadline(time.Unix(1, 0))
	if err := <-s.ended; !errors.Is(err, os.ErrDeadlineExceeded) || s.conn.SetReadDeadline(time.Time{}) != nil {
		_ = s.conn.Close()
		return nil
	}
	return s.conn
}

// DialSpares opens connections to a node in the background, until some are ready for later calls.
func (t *RaftTransport) DialSpares(node protocol.NodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for !t.closed && len(t.spares[node]) < sparesPerPeer {
		s := &spare{ended: make(chan error, 1)}
		t.spares[node] = append(t.spares[node], s)
		t.wg.Go(func() { t.keepSpare(node, s) })
	}
}

// keepSpare dials a spare, and forgets it when its connection ends.
func (t *RaftTransport) keepSpare(node protocol.NodeID, s *spare) {
	defer func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.spares[node] = slices.DeleteFunc(t.spares[node], func(other *spare) bool { return other == s })
	}()
	conn, err := t.mux.DialNode(t.life, node, t.config.Lookup(node), ALPNRaft)
	if err != nil {
		return // the next call of DialSpares tries again
	}
	t.mu.Lock()
	s.conn = conn.(*peerConn)
	closed := t.closed
	t.mu.Unlock()
	if !closed {
		_, err = conn.Read(make([]byte, 1))
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		_ = conn.Close()
	}
	s.ended <- err
}

// CloseSpares closes the spare connections to a node. Call it when that node may have vanished without closing them,
// because a call on such a connection waits for its whole timeout.
func (t *RaftTransport) CloseSpares(node protocol.NodeID) {
	for s := t.takeSpare(node); s != nil; s = t.takeSpare(node) {
		_ = s.conn.Close()
	}
}

// takeSpare removes a spare whose dial has ended, and returns nil if there is none.
func (t *RaftTransport) takeSpare(node protocol.NodeID) *spare {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := slices.IndexFunc(t.spares[node], func(s *spare) bool { return s.conn != nil })
	if at < 0 {
		return nil
	}
	s := t.spares[node][at]
	t.spares[node] = slices.Delete(t.spares[node], at, at+1)
	return s
}

// useSpare returns an open spare connection to one of the addresses of a node, nil if there is none.
func (t *RaftTransport) useSpare(node protocol.NodeID, addrs []string) *peerConn {
	for s := t.takeSpare(node); s != nil; s = t.takeSpare(node) {
		if !slices.Contains(addrs, s.conn.dialed) || s.conn.id != t.mux.Identity() { // as in peer.take
			_ = s.conn.Close()
		} else if conn := s.claim(); conn != nil {
			return conn
		}
	}
	return nil
}
