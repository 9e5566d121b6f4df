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
	ended chan error // gets the result of a Read, which lasts until the end of the connection or a deadline
}

// claim ends the watch over the connection, and reports whether that is open.
func (s *spare) claim() bool {
	_ = s.conn.SetReadDeadline(time.Unix(1, 0))
	if err := <-s.ended; !errors.Is(err, os.ErrDeadlineExceeded) || s.conn.SetReadDeadline(time.Time{}) != nil {
		_ = s.conn.Close()
		return false
	}
	return true
}

// DialSpares opens connections to a node in the background, until some are ready for later calls. It replaces those
// that no call would use. They end if DialSpares is not called for spareIdle, as after the removal of the node.
func (t *RaftTransport) DialSpares(node protocol.NodeID) {
	addrs := t.config.Lookup(node)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.spares[node] = slices.DeleteFunc(t.spares[node], func(s *spare) bool {
		return s.conn != nil && (!t.checkSpare(s, addrs) || s.conn.SetReadDeadline(time.Now().Add(t.spareIdle)) != nil)
	})
	for !t.closed && len(t.spares[node]) < sparesPerPeer {
		s := &spare{ended: make(chan error, 1)}
		t.spares[node] = append(t.spares[node], s)
		t.wg.Go(func() { t.keepSpare(node, addrs, s) })
	}
}

// checkSpare closes a spare and returns false if its node has moved or the identity has changed; see peer.take.
func (t *RaftTransport) checkSpare(s *spare, addrs []string) bool {
	if slices.Contains(addrs, s.conn.dialed) && s.conn.id == t.mux.Identity() {
		return true
	}
	_ = s.conn.Close()
	return false
}

// keepSpare dials a spare and watches it. After a failure, the next call of DialSpares tries again.
func (t *RaftTransport) keepSpare(node protocol.NodeID, addrs []string, s *spare) {
	conn, err := t.mux.DialNode(t.life, node, addrs, ALPNRaft)
	if err == nil {
		_ = conn.SetReadDeadline(time.Now().Add(t.spareIdle))
		t.mu.Lock()
		s.conn = conn.(*peerConn)
		closed := t.closed
		t.mu.Unlock()
		if !closed {
			_, err = conn.Read(make([]byte, 1))
		}
	}
	s.ended <- err
	t.mu.Lock()
	defer t.mu.Unlock()
	if at := slices.Index(t.spares[node], s); at >= 0 { // otherwise whoever has removed it closes it
		if t.spares[node] = slices.Delete(t.spares[node], at, at+1); s.conn != nil {
			_ = s.conn.Close()
		}
	}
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
		if t.checkSpare(s, addrs) && s.claim() {
			return s.conn
		}
	}
	return nil
}
