package transport

import (
	"errors"
	"net"
	"os"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// minProgressBytes is how much must get through to renew a deadline. Less would let a trickle of small
	// messages hide a frozen peer, whose kernel still takes them.
	minProgressBytes = 8 << 10
	// paceChunkBytes is how much is written under one deadline.
	paceChunkBytes = 64 << 10
	// looksPerDeadline is how often a Read that waits looks whether the peer still takes what was written.
	looksPerDeadline = 4
)

// Paced returns the connection with deadlines that follow progress. A deadline that was set d ahead passes only
// when next to nothing has got through for d. So a large message takes as long as a slow link needs, and a dead
// peer is noticed as early as without one.
func (c *peerConn) Paced() net.Conn { return c.paced(nil) }

func (c *peerConn) paced(slack func() time.Duration) net.Conn {
	delivered := func() uint64 { return deliveredBytes(c.NetConn()) }
	return &pacedPeerConn{&pacedConn{Conn: c, delivered: delivered, slack: slack}, c.node}
}

// pacedPeerConn is a pacedConn that names its peer, as a peerConn does.
type pacedPeerConn struct {
	*pacedConn
	node protocol.NodeID
}

// PeerNode returns the node that the peer's certificate names, NoNode if nodes have no certificates.
func (c *pacedPeerConn) PeerNode() protocol.NodeID { return c.node }

// pacedConn renews the deadlines of a connection while bytes get through.
type pacedConn struct {
	net.Conn
	delivered func() uint64        // bytes that the peer's kernel has acknowledged; constant if that is unknown
	slack     func() time.Duration // added to each deadline that lies ahead; nil: none

	mu          sync.Mutex
	read, write renewable
	moved       int // bytes since the deadlines were last renewed
}

// renewable is a deadline that progress moves.
type renewable struct {
	end    time.Time     // zero: there is no deadline
	window time.Duration // how far ahead it was set; a deadline in the past is not renewed
}

func (c *pacedConn) until(end time.Time) renewable {
	if end.IsZero() {
		return renewable{}
	}
	if c.slack != nil && time.Until(end) > 0 {
		end = end.Add(c.slack())
	}
	return renewable{end, time.Until(end)}
}

// SetDeadline implements net.Conn.
func (c *pacedConn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// SetReadDeadline implements net.Conn.
func (c *pacedConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.read = c.until(t)
	return c.armRead()
}

// SetWriteDeadline implements net.Conn.
func (c *pacedConn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.write, c.moved = c.until(t), 0
	return c.Conn.SetWriteDeadline(c.write.end)
}

// armRead makes a Read return for its next look, or at its deadline. The caller holds mu.
func (c *pacedConn) armRead() error {
	wake := c.read.end
	if look := time.Now().Add(c.read.window / looksPerDeadline); c.read.window > 0 && look.Before(wake) {
		wake = look
	}
	return c.Conn.SetReadDeadline(wake)
}

// progress counts bytes that have got through, and renews both deadlines when they are enough.
func (c *pacedConn) progress(bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.moved += bytes; c.moved < minProgressBytes {
		return
	}
	c.moved = 0
	if c.read.window > 0 {
		c.read.end = time.Now().Add(c.read.window)
	}
	if c.write.window > 0 {
		c.write.end = time.Now().Add(c.write.window)
		_ = c.Conn.SetWriteDeadline(c.write.end) // it fails only on a closed connection
	}
}

// waitsOn reports whether the deadline of a Read has not passed, and arms its next look.
func (c *pacedConn) waitsOn() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return (c.read.end.IsZero() || time.Now().Before(c.read.end)) && c.armRead() == nil
}

// Read implements net.Conn. While it waits for an answer, the request may still lie in the buffer of this kernel.
func (c *pacedConn) Read(p []byte) (int, error) {
	var before uint64
	for looked := false; ; looked = true {
		n, err := c.Conn.Read(p)
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			c.progress(n)
			return n, err
		}
		if n > 0 {
			return n, nil // the next Read meets the deadline again
		}
		if now := c.delivered(); !looked {
			before = now
		} else if now >= before+minProgressBytes {
			before = now
			c.progress(minProgressBytes)
		}
		if !c.waitsOn() {
			return 0, err
		}
	}
}

// Write implements net.Conn.
func (c *pacedConn) Write(p []byte) (written int, err error) {
	for written < len(p) && err == nil {
		var n int
		n, err = c.Conn.Write(p[written:min(len(p), written+paceChunkBytes)])
		if written += n; n == paceChunkBytes { // the kernel takes a small message without sending it
			c.progress(n)
		}
	}
	return written, err
}
