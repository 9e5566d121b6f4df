package gossip_test

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
)

// memNet is a reliable network in memory that works with a virtual clock and can be
// partitioned.
type memNet struct {
	mu    sync.Mutex
	nodes map[string]*memTransport // by IP:port
	cut   func(from, to string) bool
	trip  atomic.Int64 // of a packet and its answer, ns
}

// newTestNet must be called before the nodes of the test are started. Virtual time
// stops when the test has returned, but memberlist's goroutines end up to one probe
// interval after Close. So the test lets virtual time pass at its end.
func newTestNet(t *testing.T) *memNet {
	t.Cleanup(func() { time.Sleep(10 * time.Second) })
	return newMemNet()
}

func newMemNet() *memNet {
	return &memNet{nodes: map[string]*memTransport{}, cut: func(string, string) bool { return false }}
}

// setCut sets which directions are cut from now on.
func (n *memNet) setCut(cut func(from, to string) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut = cut
}

// listen returns a new transport for an address. The previous one no longer
// receives anything.
func (n *memNet) listen(addr string) *memTransport {
	n.mu.Lock()
	defer n.mu.Unlock()
	t := &memTransport{net: n, addr: addr, packets: make(chan *memberlist.Packet, 64), streams: make(chan net.Conn, 16)}
	n.nodes[addr] = t
	return t
}

func (n *memNet) reach(from *memTransport, to string) *memTransport {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.nodes[from.addr] != from || n.cut(from.addr, to) {
		return nil
	}
	return n.nodes[to]
}

type memTransport struct {
	net     *memNet
	addr    string
	packets chan *memberlist.Packet
	streams chan net.Conn
}

// kill disconnects the transport without informing other nodes.
func (t *memTransport) kill() {
	t.net.mu.Lock()
	defer t.net.mu.Unlock()
	if t.net.nodes[t.addr] == t {
		delete(t.net.nodes, t.addr)
	}
}

func (t *memTransport) Shutdown() error { t.kill(); return nil }

func (t *memTransport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	return net.ParseIP(ip).To4(), port, nil
}

func (t *memTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }
func (t *memTransport) StreamCh() <-chan net.Conn           { return t.streams }

func (t *memTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	if to := t.net.reach(t, addr); to != nil {
		from, _ := net.ResolveUDPAddr("udp", t.addr)
		packet := &memberlist.Packet{Buf: append([]byte(nil), b...), From: from}
		deliver := func() {
			packet.Timestamp = time.Now()
			select {
			case to.packets <- packet:
			default:
			}
		}
		if trip := t.net.roundTrip(); trip > 0 {
			time.AfterFunc(trip/2, deliver)
		} else {
			deliver()
		}
	}
	return time.Now(), nil
}

func (n *memNet) roundTrip() time.Duration { return time.Duration(n.trip.Load()) }

// DialTimeout takes the round trips of the dial, and that of the exchange which follows.
func (t *memTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	if takes := 3 * t.net.roundTrip(); takes > 0 {
		if time.Sleep(min(takes, timeout)); takes > timeout {
			return nil, errors.New("timeout")
		}
	}
	to := t.net.reach(t, addr)
	if to == nil {
		return nil, errors.New("nobody there")
	}
	near, far := net.Pipe()
	select {
	case to.streams <- far:
		return near, nil
	default:
		return nil, errors.New("queue full")
	}
}
