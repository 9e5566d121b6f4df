package gossip

import (
	"net"
	"time"

	"github.com/hashicorp/memberlist"
)

// gate is a transport that delivers nothing until it is opened. memberlist starts
// to listen before it has added the local node to its own list. If it receives an
// old state of this node at that moment, it refutes it with a higher incarnation
// than the one with which it then adds the node. The node would stay dead in its
// own list and soon be removed from it: other nodes would no longer hear of it, and
// Leave would panic.
type gate struct {
	memberlist.NodeAwareTransport
	opened chan struct{}
}

// newGate returns a closed gate for t.
func newGate(t memberlist.Transport) *gate {
	aware, ok := t.(memberlist.NodeAwareTransport)
	if !ok {
		aware = nameless{t}
	}
	return &gate{NodeAwareTransport: aware, opened: make(chan struct{})}
}

// open delivers what has arrived and will arrive. Call it exactly once, even if
// memberlist could not be created, because its listeners wait for it.
func (g *gate) open() { close(g.opened) }

// PacketCh waits until the gate is open. memberlist calls it in its listeners, for
// every packet.
func (g *gate) PacketCh() <-chan *memberlist.Packet {
	<-g.opened
	return g.NodeAwareTransport.PacketCh()
}

// StreamCh waits until the gate is open.
func (g *gate) StreamCh() <-chan net.Conn {
	<-g.opened
	return g.NodeAwareTransport.StreamCh()
}

// Shutdown leaves the transport open, because it outlives a restart of memberlist.
func (g *gate) Shutdown() error { return nil }

// nameless is a transport that ignores the names of nodes.
type nameless struct{ memberlist.Transport }

func (t nameless) WriteToAddress(b []byte, addr memberlist.Address) (time.Time, error) {
	return t.WriteTo(b, addr.Addr)
}

func (t nameless) DialAddressTimeout(addr memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return t.DialTimeout(addr.Addr, timeout)
}
