package transport

import (
	"container/list"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"time"
)

// Limits for open connections of unknown clients and of misbehaving nodes. The
// three stages are counted separately, so that many connections in one stage do not
// affect the others.
const (
	// maxCallers bounds the connections without a knock: all unknown clients, and
	// nodes until their first packet arrives.
	maxCallers = 512
	// maxCallersPerSource bounds them for one IP address.
	maxCallersPerSource = 256
	// callerPatience is how long a client may be silent before it is the first one
	// to be closed when a place is needed. A node needs much less.
	callerPatience = 250 * time.Millisecond
	// maxHandshakes bounds the connections between the knock and the end of the
	// handshake. Only they cost public-key cryptography.
	maxHandshakes = 128
	// maxHandshakesPerSource bounds them for one IP address.
	maxHandshakesPerSource = 64
	// maxConns bounds the authenticated connections. A node needs about ten per
	// peer.
	maxConns = 1024
	// maxConnsPerSource bounds them for one IP address. A whole cluster on one
	// machine fits.
	maxConnsPerSource = 512
)

// stage is the progress of a connection.
type stage int

const (
	calling  stage = iota // before the knock
	shaking               // in the TLS handshake
	admitted              // authenticated
	stages
)

// gate counts connections by stage and source. It has an entry only for sources
// with open connections, so the limits above bound its size. It is safe for
// concurrent use.
type gate struct {
	mu      sync.Mutex
	total   [stages]int
	sources map[netip.Addr]*sourceCount
	callers list.List // of *visitor in the first stage, oldest first
}

type sourceCount struct {
	count   [stages]int
	callers list.List // as in gate
}

// visitor is an accepted connection.
type visitor struct {
	source netip.Addr
	conn   net.Conn
	since  time.Time
	stage  stage
	turned bool          // closed to make room for another
	at, in *list.Element // its elements in gate.callers and sourceCount.callers
}

// call registers a new connection. If its source or all sources together have
// reached their limit, it also returns a connection without a knock that the caller
// must close. That is the oldest one if it has been silent for callerPatience,
// otherwise a random one. Nodes knock with their first packet, so this rarely
// affects them.
func (g *gate) call(conn net.Conn, source netip.Addr, now time.Time) (v, out *visitor) {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.sources[source]
	if s == nil {
		s = &sourceCount{}
		if g.sources == nil {
			g.sources = make(map[netip.Addr]*sourceCount)
		}
		g.sources[source] = s
	}
	switch {
	case s.callers.Len() >= maxCallersPerSource:
		out = choose(&s.callers, now)
	case g.callers.Len() >= maxCallers:
		out = choose(&g.callers, now)
	}
	v = &visitor{source: source, conn: conn, since: now}
	v.at, v.in = g.callers.PushBack(v), s.callers.PushBack(v)
	g.total[calling]++
	s.count[calling]++
	if out != nil {
		out.turned = true
		g.take(out)
	}
	return v, out
}

// choose returns the visitor to close. callers is not empty and sorted, oldest
// first.
func choose(callers *list.List, now time.Time) *visitor {
	e := callers.Front()
	if oldest := e.Value.(*visitor); now.Sub(oldest.since) >= callerPatience {
		return oldest
	}
	for range rand.IntN(callers.Len()) { //nolint:gosec // G404: the choice need not be unpredictable
		e = e.Next()
	}
	return e.Value.(*visitor)
}

// take removes a visitor from the count of its stage.
func (g *gate) take(v *visitor) {
	s := g.sources[v.source]
	g.total[v.stage]--
	s.count[v.stage]--
	if v.stage == calling {
		g.callers.Remove(v.at)
		s.callers.Remove(v.in)
	}
	if s.count == [stages]int{} {
		delete(g.sources, v.source)
	}
}

// advance moves a visitor to the next stage. It returns false if that stage is full
// or the visitor was closed to make room.
func (g *gate) advance(v *visitor) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	next, limit, perSource := shaking, maxHandshakes, maxHandshakesPerSource
	if v.stage == shaking {
		next, limit, perSource = admitted, maxConns, maxConnsPerSource
	}
	s := g.sources[v.source]
	if v.turned || g.total[next] >= limit || s.count[next] >= perSource {
		return false
	}
	// Count it there first, because take deletes sources without connections.
	g.total[next]++
	s.count[next]++
	g.take(v)
	v.stage = next
	return true
}

// leave removes a visitor in any stage. Call it once.
func (g *gate) leave(v *visitor) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !v.turned {
		g.take(v)
	}
}

// turnedOut reports whether the visitor was closed to make room for another.
func (g *gate) turnedOut(v *visitor) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return v.turned
}

// sourceOf returns the IP address of addr without zone and port, the zero Addr if
// it has none.
func sourceOf(addr net.Addr) netip.Addr {
	switch a := addr.(type) {
	case *net.TCPAddr:
		return a.AddrPort().Addr().Unmap().WithZone("")
	case *net.UDPAddr:
		return a.AddrPort().Addr().Unmap().WithZone("")
	}
	return netip.Addr{}
}
