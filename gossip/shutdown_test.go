package gossip_test

import (
	"io"
	"net"
	"testing"
	"testing/synctest"

	"github.com/aiondb/aiondb-ha/gossip"
	"github.com/aiondb/aiondb-ha/protocol"
	"github.com/hashicorp/memberlist"
)

// lateTransport has a packet and a connection left at its shutdown, and waits for a reader as NetTransport does.
type lateTransport struct {
	memberlist.Transport
	packets chan *memberlist.Packet
	streams chan net.Conn
}

func (l lateTransport) PacketCh() <-chan *memberlist.Packet { return l.packets }
func (l lateTransport) StreamCh() <-chan net.Conn           { return l.streams }

func (l lateTransport) Shutdown() error {
	synctest.Wait() // memberlist has stopped reading
	near, far := net.Pipe()
	l.packets <- new(memberlist.Packet)
	l.streams <- near
	_, err := io.ReadAll(far)
	return err
}

func TestCloseTakesWhatArrivesLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const addr = "10.0.0.1:7600"
		g, err := gossip.Start(gossip.Config{Local: 1, Advertise: addr, Keys: [][]byte{testKey},
			Transport: lateTransport{newMemNet().listen(addr), make(chan *memberlist.Packet), make(chan net.Conn)},
			Heartbeat: func() protocol.Heartbeat { return protocol.Heartbeat{NodeID: 1} }})
		if err == nil {
			err = g.Close()
		}
		if err != nil {
			t.Fatal(err)
		}
	})
}
